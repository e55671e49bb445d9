// Package project finds the folder of the Pulumi project and the stacks that it describes, and says in which
// environment Pulumi works on them.
package project

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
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
			return "", fmt.Errorf("no Pulumi.yaml in %s or above: run in the project's folder", dir)
		}
	}
}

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
