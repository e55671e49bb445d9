package main

import (
	"fmt"
	"os"
	"path/filepath"

	"warren/definitions"
	"warren/definitions/live"
)

// readApplication reads definitions files and validates them for the cluster with the given state. An
// "application" is the set of users, queues, policies and other definitions in those files.
func readApplication(state *live.State, files []string) (*definitions.Application, error) {
	var sources []definitions.Source
	for _, file := range files {
		text, err := readFile(file)
		if err != nil {
			return nil, fmt.Errorf("reading the definitions file: %w", err)
		}
		sources = append(sources, definitions.Source{Name: shortestPath(file), Text: text})
	}
	target, err := state.Target()
	if err != nil {
		return nil, err
	}
	return definitions.Parse(target, sources...)
}

// readFile reads a definitions file, or standard input for "-".
func readFile(name string) ([]byte, error) {
	if name == "-" {
		return definitions.ReadAll(os.Stdin)
	}
	return definitions.ReadFile(name)
}

// shortestPath returns the path of file relative to the working directory, unless that would be longer.
func shortestPath(file string) string {
	workingDir, err := os.Getwd()
	if err != nil {
		return file
	}
	absolute, err := filepath.Abs(file)
	if err != nil {
		return file
	}
	relative, err := filepath.Rel(workingDir, absolute)
	if err != nil || len(relative) > len(file) {
		return file
	}
	return relative
}
