// Package parallel runs a function for many items at the same time.
package parallel

import (
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"
)

// Each calls do with every element at the same time. It waits for all of them and returns the first error.
func Each[T any](elements []T, do func(T) error) error {
	var group errgroup.Group
	for _, element := range elements {
		group.Go(func() error { return do(element) })
	}
	return group.Wait()
}

// All is [Each], but returns the errors of all elements, in their order.
func All[T any](elements []T, do func(T) error) error {
	failures := make([]error, len(elements))
	var working sync.WaitGroup
	for i, element := range elements {
		working.Go(func() { failures[i] = do(element) })
	}
	working.Wait()
	return errors.Join(failures...)
}
