package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/project"
	"warren/topology"
)

// applicationFiles are the files of a stack's application, found in the project's folder or else the working
// one.
func applicationFiles(outputs topology.Outputs) []string {
	folder, err := project.Find(".")
	if err != nil {
		folder = "."
	}
	var files []string
	for _, file := range outputs.Application {
		files = append(files, filepath.Join(folder, file))
	}
	return files
}

// checkPrune refuses to prune with files that are not all of the stack's: what the others declare would go.
func checkPrune(files, ofStack []string) error {
	named := map[string]bool{}
	for _, file := range files {
		if path, err := filepath.Abs(file); err == nil {
			named[path] = true
		}
	}
	for _, file := range ofStack {
		if path, err := filepath.Abs(file); err != nil || !named[path] {
			return fmt.Errorf("--prune would remove what %s declares: name that file too, or leave out --prune",
				shortestPath(file))
		}
	}
	return nil
}

// readApplication reads an application for the cluster whose state it is given.
func readApplication(state *live.State, files []string) (*definitions.Application, error) {
	var sources []definitions.Source
	for _, file := range files {
		text, err := readFile(file)
		if err != nil {
			return nil, fmt.Errorf("read the application: %w", err)
		}
		sources = append(sources, definitions.Source{Name: shortestPath(file), Text: text})
	}
	target, err := state.Target()
	if err != nil {
		return nil, err
	}
	return definitions.Parse(target, sources...)
}

// missingQueue is a queue that the files describe and the cluster does not have; nil if there is none.
func missingQueue(state *live.State, id definitions.ID, files []string) (*definitions.Item, error) {
	if _, there := state.Actual.Find(id); there {
		return nil, nil
	}
	app, err := readApplication(state, files)
	if err != nil {
		return nil, fmt.Errorf("find out what %s is to be: %w", id, err)
	}
	if queue, written := app.Find(id); written {
		return &queue, nil
	}
	return nil, nil
}

// readFile reads a file, or standard input for "-".
func readFile(name string) ([]byte, error) {
	if name == "-" {
		return io.ReadAll(os.Stdin)
	}
	return os.ReadFile(name)
}

// shortestPath is a file's name as somebody in the working directory would write it.
func shortestPath(file string) string {
	here, err := os.Getwd()
	if err != nil {
		return file
	}
	absolute, err := filepath.Abs(file)
	if err != nil {
		return file
	}
	relative, err := filepath.Rel(here, absolute)
	if err != nil || len(relative) > len(file) {
		return file
	}
	return relative
}
