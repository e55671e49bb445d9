package deploy

import (
	"warren/infra/stackfile"
	"warren/internal/progress"
)

// Name returns the short name of the stack.
func (s *Stack) Name() string { return s.name }

// Reference returns the name under which Pulumi knows the stack, which may be qualified.
func (s *Stack) Reference() string { return s.reference }

// Root returns the project directory.
func (s *Stack) Root() string { return s.root }

// WorkDir returns the directory in which Warren keeps its files for the stack.
func (s *Stack) WorkDir() string { return s.workDir }

// Settings returns the stack's settings, with the overrides in [Options.Config] applied.
func (s *Stack) Settings() stackfile.Settings { return s.settings }

// Progress returns the function that prints to [Options.Stderr].
func (s *Stack) Progress() progress.Func { return s.progress }

// IsLost reports whether [Options.Lost] is set.
func (s *Stack) IsLost() bool { return s.opts.Lost }
