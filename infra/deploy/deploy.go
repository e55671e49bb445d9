// Package deploy previews, deploys and destroys stacks with Pulumi. Every step can be repeated safely.
//
// It adds what Pulumi's program can't do by itself: it provides the images, repairs what a killed run has
// left, and lets the state forget hosts that are lost. What it checks before, it checks by package preflight,
// as the program does.
//
// It also keeps the checkout clean. Pulumi writes the salt of a stack's secrets into Pulumi.<stack>.yaml,
// which is in git. The stack's state has the salt as well, so here Pulumi gets copies of the files to write
// to.
package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"warren/internal/project"
	"warren/internal/release"
	"warren/internal/terminal"
)

// Options say how to work on a stack. The zero value deploys what its file says, on the terminal.
type Options struct {
	// Config are settings for this run only, such as "warren:nodes=5".
	Config []string
	// Yes agrees to the deployment of a protected stack, also if it restarts nodes or deletes their data.
	Yes bool
	// Lost confirms that all containers and volumes of the stack are lost: Up makes a new cluster, and Down
	// forgets the stack.
	Lost bool
	// Upgrade deploys the images that have the stack's tags now, in place of those that its state has.
	Upgrade bool
	// Prune removes what the application's files no longer have, unless it has messages or consumers.
	Prune bool
	// PulumiFlags are further flags of `pulumi preview`, `up` or `destroy`.
	PulumiFlags []string
	// Stdout and Stderr get what Pulumi and this package say. They default to those of the process.
	Stdout, Stderr io.Writer
}

// Stack is a stack of the project, which may exist or not.
type Stack struct {
	name string
	opts Options
	// root is the project's folder, copies the one with copies of its Pulumi.yaml and Pulumi.<stack>.yaml.
	root, copies string
	backend      string
	settings     settings
}

// Activate makes Pulumi work on the project in dir or above it, in this process: see [project.Activate]. For
// a project of [Create], it gets Pulumi first, which it says on progress. It returns the project's folder.
func Activate(
	ctx context.Context, dir string, progress io.Writer,
) (root string, env map[string]string, err error) {
	if root, err = project.Find(dir); err == nil && project.Read(root).Installed() {
		err = cmp.Or(project.GetPulumi(ctx, progress), writeSupport(root))
	}
	if err == nil {
		env, err = project.Activate(ctx, root)
	}
	return root, env, err
}

// Open prepares to work on a stack of the project in dir or above it, which it activates.
func Open(ctx context.Context, dir, name string, opts Options) (*Stack, error) {
	if name == "" || strings.ContainsAny(name, "/ ") {
		return nil, fmt.Errorf("%q is not the name of a stack", name)
	}
	if err := checkFlags(opts.PulumiFlags); err != nil {
		return nil, err
	}
	opts.Stdout = cmp.Or[io.Writer](opts.Stdout, os.Stdout)
	opts.Stderr = cmp.Or[io.Writer](opts.Stderr, os.Stderr)
	if root, err := project.Find(dir); err == nil && project.Read(root).Foreign() {
		return nil, fmt.Errorf("%s has a Pulumi program of your own: deploy and destroy it with pulumi", root)
	}
	root, _, err := Activate(ctx, dir, opts.Stderr)
	if err != nil {
		return nil, err
	}
	s := &Stack{
		name: name, opts: opts, root: root, copies: filepath.Join(root, ".warren", "stacks", name),
		backend: project.Backend(root),
	}
	s.settings, err = readSettings(root, name, opts.Config)
	return s, err
}

// Backend says where the stack's state is.
func (s *Stack) Backend() string {
	return cmp.Or(withoutPassword(s.backend), "the backend that Pulumi is logged in to")
}

// Init makes the stack the selected one, and creates it, empty, unless it exists.
func (s *Stack) Init(ctx context.Context) error {
	if err := s.prepareFiles(); err != nil {
		return err
	}
	_, err := s.selectOrCreate(ctx)
	return err
}

// SetSecret writes an encrypted setting into the stack's file. path is such as `warren:userPasswords["app"]`.
func (s *Stack) SetSecret(ctx context.Context, path, value string) error {
	_, err := s.pulumi(ctx, s.root, strings.NewReader(value), "config", "set", "--secret", "--path", path,
		"--stack", s.name)
	return err
}

// Preview shows what Up would change, or why it would be refused. It changes nothing, but that it creates the
// stack, empty, unless it exists.
func (s *Stack) Preview(ctx context.Context) error {
	if err := s.prepareFiles(); err != nil {
		return err
	}
	_, err := s.export(ctx)
	if errors.Is(err, errNoStack) {
		_, err = s.pulumi(ctx, s.copies, nil, "stack", "init", s.name)
	}
	if err != nil {
		return err
	}
	return s.operate(ctx, "preview")
}

// Up creates or updates the stack, and makes it the selected one. The images must be there, see
// [Stack.Images]. The deployment of a protected stack is shown and asked for first. Where nobody can be
// asked, one that disrupts it is refused.
func (s *Stack) Up(ctx context.Context) error {
	if err := s.CheckRestored(); err != nil {
		return err
	}
	return s.up(ctx)
}

// up is [Stack.Up] for a restore, which may deploy the stack before it is finished.
func (s *Stack) up(ctx context.Context) (err error) {
	if err := errors.Join(s.prepareFiles(), s.checkContext()); err != nil {
		return err
	}
	if err := s.unlock(ctx); err != nil {
		return err
	}
	// To start Pulumi takes longer than what it does here, so that both questions are asked at once.
	var st state
	var unreadable error
	var exported sync.WaitGroup
	exported.Go(func() { st, unreadable = s.export(ctx) })
	created, err := s.selectOrCreate(ctx)
	exported.Wait()
	if err != nil {
		return err
	}
	if !created { // else no run has left anything
		if err := cmp.Or(unreadable, release.Check(s.name, st.last().Version)); err != nil {
			return err
		}
		if err := s.checkMachine(ctx, st, "up"); err != nil {
			return err
		}
		if err := s.forgetLostHosts(ctx, st); err != nil {
			return err
		}
		if err := s.repair(ctx, st); err != nil {
			return err
		}
	}
	switch {
	case s.opts.Yes || !s.settings.protected():
	case terminal.Is(os.Stdin) && terminal.Is(s.opts.Stdout):
		return s.operate(ctx, "up")
	case len(st.ofType(containerType)) > 0:
		if err := s.refuseDisruptions(ctx); err != nil {
			return err
		}
	}
	return s.operate(ctx, "up", unasked...)
}

// Down destroys a stack that is not protected, and removes it from Pulumi, but keeps its file. It leaves what
// is on hosts that do not answer, and says how to remove it.
func (s *Stack) Down(ctx context.Context) error {
	_, err := s.pulumi(ctx, s.root, nil, "stack", "select", "--stack", s.name)
	if errors.Is(err, errNoStack) {
		s.printf("There is no stack %s in %s.\n", s.name, s.backend)
		return nil
	}
	if err := errors.Join(err, s.checkContext()); err != nil {
		return err
	}
	if err := errors.Join(s.copyFiles(), s.unlock(ctx)); err != nil {
		return err
	}
	st, err := s.export(ctx)
	if err != nil {
		return err
	}
	if err := release.Check(s.name, st.last().Version); err != nil {
		return err
	}
	if err := s.checkMachine(ctx, st, "down"); err != nil {
		return err
	}
	if st, err = s.unprotect(ctx, st); err != nil {
		return err
	}
	directories, err := s.noteDirectories(st)
	if err != nil {
		return err
	}
	advice, err := s.forgetUnreachableHosts(ctx, st)
	if err != nil {
		return err
	}
	defer s.printf("%s", advice) // after all that Pulumi says
	if err := s.repair(ctx, st); err != nil {
		return err
	}
	flags := unasked
	if len(s.opts.PulumiFlags) == 0 {
		// This selects every resource. Without it, Pulumi ends with the advice to remove the stack.
		flags = append(slices.Clip(flags), "--target", "**")
	}
	if err := s.operate(ctx, "destroy", flags...); err != nil {
		return err
	}
	if err := s.deleteDirectories(ctx, directories); err != nil {
		return err
	}
	if _, err := s.pulumi(ctx, s.copies, nil, "stack", "rm", "--yes", s.name); err != nil {
		return err
	}
	s.printf("Stack %s is deleted. Its file %s was kept.\n", s.name, project.StackFile(s.name))
	return os.RemoveAll(s.copies)
}

// selectOrCreate makes the stack the selected one, and reports whether it has created it.
func (s *Stack) selectOrCreate(ctx context.Context) (created bool, err error) {
	selectStack := func() error {
		_, err := s.pulumi(ctx, s.root, nil, "stack", "select", "--stack", s.name)
		return err
	}
	if err := selectStack(); !errors.Is(err, errNoStack) {
		return false, err
	}
	if _, err := s.pulumi(ctx, s.copies, nil, "stack", "init", s.name); err != nil {
		return false, err
	}
	return true, selectStack()
}

// checkFile returns an error if the project has no file for the stack.
func (s *Stack) checkFile() error {
	_, err := os.Stat(filepath.Join(s.root, project.StackFile(s.name)))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no %s: choose one of %s, or run `warren init %s`", project.StackFile(s.name),
			strings.Join(project.Stacks(s.root), ", "), s.name)
	}
	return err
}

// prepareFiles is copyFiles for a stack that must have a file.
func (s *Stack) prepareFiles() error {
	if err := s.checkFile(); err != nil {
		return err
	}
	return s.copyFiles()
}

// copyFiles copies the project's file and the stack's, if there is one, for Pulumi to work with.
func (s *Stack) copyFiles() error {
	if err := os.MkdirAll(s.copies, 0o700); err != nil {
		return err
	}
	for _, name := range []string{"Pulumi.yaml", project.StackFile(s.name)} {
		text, err := os.ReadFile(filepath.Join(s.root, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.WriteFile(filepath.Join(s.copies, name), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (s *Stack) printf(format string, args ...any) { fmt.Fprintf(s.opts.Stderr, format, args...) }
