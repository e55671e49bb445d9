// Package project locates the Pulumi project and its stacks, and sets up the environment in which Pulumi
// runs.
package project

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Find returns the closest directory that contains Pulumi.yaml, starting at dir and moving up.
func Find(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", fmt.Errorf("looking for Pulumi.yaml: %w", err)
	}
	for current := dir; ; current = filepath.Dir(current) {
		_, err := os.Stat(filepath.Join(current, "Pulumi.yaml"))
		if err == nil {
			return current, nil
		}
		if !errors.Is(err, os.ErrNotExist) {
			return "", fmt.Errorf("looking for Pulumi.yaml: %w", err)
		}
		if current == filepath.Dir(current) {
			return "", fmt.Errorf("no Pulumi.yaml in %s or above: run this command in the project directory, or "+
				"create a project with `warren init`", dir)
		}
	}
}

// Runtime is the Pulumi runtime of a project whose program is built into the warren command.
const Runtime = "warren"

// File contains the fields of Pulumi.yaml that Warren uses.
type File struct {
	Name string
	// Main is the directory of the Pulumi program. In a clone of Warren's repository, it is "infra".
	Main string
	// Runtime is either a name, or a map with a name and options.
	Runtime any
	// Backend.URL is the location of Pulumi's state, if the file sets one.
	Backend struct{ URL string }
}

// Read reads the Pulumi.yaml in a directory. It ignores errors, because Pulumi reports them itself.
func Read(root string) (file File) {
	text, _ := os.ReadFile(filepath.Join(root, "Pulumi.yaml"))
	_ = yaml.Unmarshal(text, &file)
	return file
}

// IsStandalone reports whether the project was created by `warren init`, and therefore works without a
// clone of Warren.
func (f File) IsStandalone() bool { return f.Runtime == Runtime }

// HasCustomProgram reports whether the project contains the user's own Pulumi program instead of Warren's.
// Warren does not deploy such a project.
func (f File) HasCustomProgram() bool {
	return !f.IsStandalone() && f.Main != "infra" && f.Runtime != nil
}

const (
	// filePrefix and fileSuffix surround the stack's name in the name of its configuration file.
	filePrefix = "Pulumi."
	fileSuffix = ".yaml"
)

// StackFile returns the name of a stack's configuration file in the project directory.
func StackFile(stack string) string { return filePrefix + ShortName(stack) + fileSuffix }

// Stacks returns the names of the stacks that have a configuration file in a directory.
func Stacks(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, StackFile("*"))) // Glob only fails for a malformed pattern.
	names := make([]string, len(files))
	for i, file := range files {
		names[i] = strings.TrimSuffix(strings.TrimPrefix(filepath.Base(file), filePrefix), fileSuffix)
	}
	return names
}
