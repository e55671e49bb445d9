// Package project finds the folder of the Pulumi project and the stacks that it describes, and says in which
// environment Pulumi works on them.
package project

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Find returns the folder with Pulumi.yaml: dir or one above it.
func Find(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", fmt.Errorf("find Pulumi.yaml: %w", err)
	}
	for at := dir; ; at = filepath.Dir(at) {
		if _, err := os.Stat(filepath.Join(at, "Pulumi.yaml")); err == nil {
			return at, nil
		} else if !errors.Is(err, os.ErrNotExist) {
			return "", fmt.Errorf("find Pulumi.yaml: %w", err)
		}
		if at == filepath.Dir(at) {
			return "", fmt.Errorf("no Pulumi.yaml in %s or above: run this in the project's folder, or make one with "+
				"`warren init`", dir)
		}
	}
}

// Runtime is the runtime of a project whose program is in the command warren.
const Runtime = "warren"

// File is what Warren needs of a project's Pulumi.yaml.
type File struct {
	Name string
	// Main is the folder of the program, which is infra in a clone.
	Main string
	// Runtime is a name, or a map with a name and options.
	Runtime any
	Backend struct{ URL string }
}

// Read reads the Pulumi.yaml in a folder. What is wrong with it is for Pulumi to say.
func Read(root string) (file File) {
	text, _ := os.ReadFile(filepath.Join(root, "Pulumi.yaml"))
	_ = yaml.Unmarshal(text, &file)
	return file
}

// Installed reports whether `warren init` has made the project, so that it needs no clone.
func (f File) Installed() bool { return f.Runtime == Runtime }

// Foreign reports whether the project has a program of the user's own, which Warren does not deploy.
func (f File) Foreign() bool { return !f.Installed() && f.Main != "infra" && f.Runtime != nil }

const filePrefix, fileSuffix = "Pulumi.", ".yaml"

// StackFile returns the name of the file with a stack's configuration, which is in the project's folder.
func StackFile(stack string) string { return filePrefix + stack + fileSuffix }

// Stacks returns the names of the stacks that have such a file in a folder.
func Stacks(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, StackFile("*"))) // the pattern is right
	names := make([]string, len(files))
	for i, file := range files {
		names[i] = strings.TrimSuffix(strings.TrimPrefix(filepath.Base(file), filePrefix), fileSuffix)
	}
	return names
}
