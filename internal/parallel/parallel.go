// Package parallel runs a function for many items at the same time.
package parallel

import (
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Each calls do concurrently for every element. It waits for all calls to finish, even if one fails, and
// returns only the error that occurred first. Use [All] to get every error.
func Each[T any](elements []T, do func(T) error) error {
	var group errgroup.Group
	for _, element := range elements {
		group.Go(func() error { return do(element) })
	}
	return group.Wait()
}

// All is like [Each], but joins the errors of all calls, in the order of the elements.
func All[T any](elements []T, do func(T) error) error {
	_, err := Map(elements, func(element T) (struct{}, error) { return struct{}{}, do(element) })
	return err
}

// Map calls get concurrently for every element, and returns the results in the order of the elements. Like
// [All], it joins the errors of all calls.
func Map[T, R any](elements []T, get func(T) (R, error)) ([]R, error) {
	results := make([]R, len(elements))
	errs := make([]error, len(elements))
	var wg sync.WaitGroup
	for i, element := range elements {
		wg.Go(func() { results[i], errs[i] = get(element) })
	}
	wg.Wait()
	return results, errors.Join(errs...)
}
