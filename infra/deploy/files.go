package deploy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"warren/internal/project"
)

// requireFile makes sure that a stack is described.
func requireFile(root, stack string) error {
	_, err := os.Stat(filepath.Join(root, project.StackFile(stack)))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no %s: choose one of %s, or write one", project.StackFile(stack),
			strings.Join(project.Stacks(root), ", "))
	}
	return err
}

// file is the copy of the stack's file that Pulumi works with.
func (s *Stack) file() string { return filepath.Join(s.copies, project.StackFile(s.name)) }

// copy copies the project's file and the stack's, if there is one, for Pulumi to work with.
func (s *Stack) copy() error {
	if err := os.MkdirAll(s.copies, 0o700); err != nil {
		return err
	}
	for _, name := range []string{"Pulumi.yaml", project.StackFile(s.name)} {
		text, err := os.ReadFile(filepath.Join(s.root, name))
		if err != nil && (name == "Pulumi.yaml" || !errors.Is(err, fs.ErrNotExist)) {
			return err
		}
		if err := os.WriteFile(filepath.Join(s.copies, name), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}
