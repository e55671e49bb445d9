// Package deploy previews and deploys stacks with Pulumi, and deletes them. Every step can safely be
// repeated.
//
// It does the work that the Pulumi program cannot do by itself: it provides the images, cleans up after a
// killed run, and decides when a damaged state or a lost host needs an edit by package pulumistate. For its
// checks it uses package preflight, as the program does.
//
// It also keeps the working tree clean. Pulumi writes the salt for a stack's secrets into
// Pulumi.<stack>.yaml, which is under version control. Because the stack's state contains the salt as well,
// this package lets Pulumi write to copies of Pulumi.yaml and of that stack file.
package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"warren/infra/pulumistate"
	"warren/infra/scaffold"
	"warren/infra/stackfile"
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/project"
	"warren/internal/release"
)

// Options configures the operations on a stack. The zero value deploys the settings in the stack file, and
// prints to the terminal.
type Options struct {
	// Config contains settings for this run only, such as "warren:nodes=5".
	Config []string
	// Yes confirms the deployment of a protected stack, even if it restarts nodes or deletes their data.
	Yes bool
	// Confirm asks the operator whether to deploy a protected stack, and returns an error unless the operator
	// agrees. It is nil if nobody can be asked.
	Confirm func(text string) error
	// IsFallback is true if the stack is [project.FallbackStack] only because the user has named and selected
	// none. It is then not created beside other stacks.
	IsFallback bool
	// Lost confirms that all containers and volumes of the stack are lost. Up then creates a new cluster, and
	// Down removes the stack from Pulumi.
	Lost bool
	// Upgrade deploys the images that the image tags in the stack's settings point to now, instead of the
	// images recorded in the stack's state.
	Upgrade bool
	// Prune removes objects that are no longer in the definitions files, unless they have messages or
	// consumers.
	Prune bool
	// ReplaceSecrets replaces the generated secrets and the CA with new ones.
	ReplaceSecrets bool
	// AcceptLoss accepts that the deployment discards messages; see observe.LossError.
	AcceptLoss bool
	// MessagesAtRisk reports whether restarting some node would discard messages. Up then previews the
	// deployment first, because only Pulumi knows which nodes it restarts, and a refusal must come before the
	// first of them. It may be nil.
	MessagesAtRisk func() bool
	// PulumiFlags contains extra flags for `pulumi preview` or `up`. With them, Up shows Pulumi's own output.
	PulumiFlags []string
	// Stdout and Stderr receive the output of Pulumi and of this package. They default to os.Stdout and
	// os.Stderr. They are written concurrently.
	Stdout, Stderr io.Writer
}

// Stack is a stack of the project. It does not have to exist in Pulumi's backend yet.
type Stack struct {
	// reference is the name that Pulumi gets, which may be qualified, as in "acme/warren/dev".
	reference string
	// name is the last part of reference. Files and Docker objects are named after it.
	name string
	opts Options
	// root is the project directory.
	root string
	// workDir contains the copies of Pulumi.yaml and Pulumi.<stack>.yaml that Pulumi may write to.
	workDir string
	// backend is the URL of the backend that stores the state. See [project.Backend].
	backend string
	// usesFallback reports whether backend is the directory that Warren provides for users without a login.
	usesFallback bool
	// settings contains the stack's settings, with the overrides in opts.Config applied.
	settings stackfile.Settings
	// deployed contains the settings of the last successful deployment, once Up or Summarize has read them.
	deployed deployedSettings
	// progress prints to opts.Stderr.
	progress progress.Func
	// hasImages is true once EnsureImages has succeeded.
	hasImages bool
	// restoring is true if the deployments are steps of a restore.
	restoring bool
	// damageFile is the value of topology.DamageVariable while Up is running.
	damageFile string
}

// Activate sets up this process to run Pulumi on the project in dir or in a parent of dir; see
// [project.Activate]. For a project written by [scaffold.Create], it first downloads Pulumi if necessary, and
// reports that to out. It returns the project directory and the environment variables that Pulumi needs.
func Activate(
	ctx context.Context, dir string, out io.Writer,
) (root string, env map[string]string, err error) {
	root, err = project.Find(dir)
	if err != nil {
		return root, nil, err
	}
	if project.Read(root).IsStandalone() {
		if err := project.EnsurePulumi(ctx, out); err != nil {
			return root, nil, err
		}
		if err := scaffold.WriteSupportFiles(root); err != nil {
			return root, nil, err
		}
	}
	env, err = project.Activate(ctx, root)
	return root, env, err
}

// Open activates the project in dir or in a parent of dir, and returns a stack. reference is the name of the
// stack, which may be qualified with an organization, or with an organization and a project.
func Open(ctx context.Context, dir, reference string, opts Options) (*Stack, error) {
	if err := project.CheckReference(reference); err != nil {
		return nil, err
	}
	if err := checkFlags(opts.PulumiFlags); err != nil {
		return nil, err
	}
	opts.Config = inWarrenNamespace(opts.Config)
	opts.Stdout = cmp.Or[io.Writer](opts.Stdout, os.Stdout)
	opts.Stderr = cmp.Or[io.Writer](opts.Stderr, os.Stderr)
	if root, err := project.Find(dir); err == nil && project.Read(root).HasCustomProgram() {
		return nil, fmt.Errorf("%s contains a Pulumi program of your own: deploy and destroy it with pulumi", root)
	}
	root, _, err := Activate(ctx, dir, opts.Stderr)
	if err != nil {
		return nil, err
	}
	if parts := strings.Split(reference, "/"); len(parts) == 3 && parts[1] != project.Read(root).Name {
		return nil, fmt.Errorf("stack %s belongs to the project %s, but %s contains the project %s: run this "+
			"command in the directory of the stack's project", reference, parts[1], root, project.Read(root).Name)
	}
	name := project.ShortName(reference)
	s := &Stack{
		reference:    reference,
		name:         name,
		opts:         opts,
		root:         root,
		workDir:      filepath.Join(root, ".warren", "stacks", name),
		backend:      project.Backend(ctx, root),
		usesFallback: project.UsesFallbackBackend(ctx, root),
		progress:     progress.To(opts.Stderr),
	}
	s.settings, err = stackfile.Read(root, name, opts.Config)
	return s, err
}

// Backend describes where the stack's state is stored, for use in messages.
func (s *Stack) Backend() string { return project.DescribeBackend(s.backend) }

// otherStacks returns the names of the project's other stacks in the backend.
func (s *Stack) otherStacks(ctx context.Context) ([]string, error) {
	output, err := s.pulumi(ctx, s.root, nil, "stack", "ls", "--json")
	if err != nil {
		return nil, err
	}
	var stacks []struct{ Name string }
	if err := json.Unmarshal(output, &stacks); err != nil {
		return nil, fmt.Errorf("reading Pulumi's list of stacks: %w", err)
	}
	var others []string
	for _, stack := range stacks {
		if project.ShortName(stack.Name) != s.name {
			others = append(others, stack.Name)
		}
	}
	return others, nil
}

// Init selects the stack in Pulumi. If the stack does not exist, Init creates it without resources.
func (s *Stack) Init(ctx context.Context) error {
	if err := s.PrepareFiles(); err != nil {
		return err
	}
	if err := s.selectStack(ctx); !errors.Is(err, ErrNoStack) {
		return err
	}
	if err := s.create(ctx); err != nil {
		return err
	}
	return s.selectStack(ctx)
}

// SetSecret writes an encrypted setting to the stack file. path identifies the setting, as in
// `warren:userPasswords["app"]`.
func (s *Stack) SetSecret(ctx context.Context, path, value string) error {
	_, err := s.pulumi(ctx, s.root, strings.NewReader(value), "config", "set", "--secret", "--path", path,
		"--stack", s.reference)
	return err
}

// Up provides the stack's images, and creates or updates the stack. For a protected stack, Up shows the
// changes and asks for confirmation. Without a terminal, it refuses a deployment that would disrupt a
// protected stack. If the cluster is not whole, Up lets Pulumi finish, and then returns an error.
func (s *Stack) Up(ctx context.Context) error {
	if err := s.CheckRestored(); err != nil {
		return err
	}
	file, err := os.CreateTemp("", "warren-damage-")
	if err != nil {
		return err
	}
	s.damageFile = file.Name()
	defer func() {
		s.damageFile = ""
		_ = errors.Join(file.Close(), os.Remove(file.Name())) // A leftover temporary file is harmless.
	}()

	upErr := s.up(ctx)
	damage, err := io.ReadAll(file)
	if len(damage) > 0 {
		err = fmt.Errorf("%s\nThen run `warren up` again", damage)
	}
	return errors.Join(upErr, err)
}

// up is [Stack.Up] without the check for an unfinished restore, so that a restore can deploy the stack.
func (s *Stack) up(ctx context.Context) error {
	if err := s.PrepareFiles(); err != nil {
		return err
	}
	if err := s.CheckDockerContext(); err != nil {
		return err
	}
	if err := s.RemoveStaleLocks(ctx); err != nil {
		return err
	}

	st, created, err := s.prepareStateAndImages(ctx)
	if err != nil {
		return err
	}

	// A stack that was just created has nothing to check or repair.
	if !created {
		if err := release.Check(s.name, st.LastDeployment().Version); err != nil {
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

	hasCluster := len(st.OfType(pulumistate.ContainerType)) > 0 || st.LastDeployment().Deployed
	if s.settings.Protected() && !s.opts.Yes && (hasCluster || s.opts.Confirm != nil) {
		return s.deployProtected(ctx)
	}
	if created || s.opts.AcceptLoss || s.opts.MessagesAtRisk == nil || !s.opts.MessagesAtRisk() {
		return s.deploy(ctx, nil)
	}
	s.progress.Printf("Checking whether the deployment would discard messages.")
	summary, err := s.showSummary(ctx)
	if err != nil {
		return err
	}
	return s.deploy(ctx, &summary)
}

// prepareStateAndImages provides the stack's images, finds or creates the stack, and exports its state. The
// state is empty if the stack had to be created. The steps run concurrently, because they mostly wait for
// Pulumi to start and for the hosts to respond.
func (s *Stack) prepareStateAndImages(ctx context.Context) (st pulumistate.State, created bool, err error) {
	start := time.Now()
	var imagesErr, exportErr error
	var steps sync.WaitGroup
	export := sync.OnceValues(func() (pulumistate.State, error) { return s.ExportState(ctx) })
	steps.Go(func() { imagesErr = s.ensureStackImages(ctx, export) })
	steps.Go(func() { st, exportErr = export() })
	steps.Go(func() { s.deployed = s.readDeployedSettings(ctx) })
	findErr := s.findStack(ctx)
	steps.Wait()
	switch {
	case imagesErr != nil:
		return nil, false, imagesErr
	case errors.Is(findErr, ErrNoStack):
		// The Pulumi program would refuse too, but only after a stack has been created in the wrong backend. It
		// also reports any unreachable engines.
		if _, err := s.checkNoOtherState(ctx, ""); err != nil {
			return nil, false, err
		}
		return nil, true, s.create(ctx)
	case findErr != nil:
		return nil, false, findErr
	}

	// Building or copying images can take minutes, during which another deployment may have changed the state.
	const maxStateAge = 5 * time.Second
	if time.Since(start) > maxStateAge {
		st, exportErr = s.ExportState(ctx)
	}
	return st, false, exportErr
}

// selectStack selects the stack in Pulumi. It returns ErrNoStack if the stack does not exist.
func (s *Stack) selectStack(ctx context.Context) error {
	_, err := s.pulumi(ctx, s.root, nil, "stack", "select", "--stack", s.reference)
	return err
}

// findStack returns ErrNoStack if the stack does not exist. If it is the default stack, findStack also
// selects it, so that plain Pulumi commands have the same default. It does not select any other stack,
// because a command with --stack must not redirect the commands that follow it.
func (s *Stack) findStack(ctx context.Context) error {
	if s.reference == project.DefaultStack(ctx, s.root) && os.Getenv(project.StackVariable) == "" {
		return s.selectStack(ctx)
	}
	_, err := s.pulumi(ctx, s.root, nil, "stack", "--show-name", "--stack", s.reference)
	return err
}

// create creates the stack without resources. Like findStack, it selects the stack if it is the default.
func (s *Stack) create(ctx context.Context) error {
	if err := s.checkNotCreatedByAccident(ctx); err != nil {
		return err
	}
	if _, err := s.pulumi(ctx, s.workDir, nil, "stack", "init", s.reference); err != nil {
		return err
	}
	return s.findStack(ctx)
}

// checkNotCreatedByAccident returns an error if the user has not chosen this stack, and may well mean another
// stack in the backend. It does not choose that stack, which may be in production.
func (s *Stack) checkNotCreatedByAccident(ctx context.Context) error {
	if !s.opts.IsFallback {
		return nil
	}
	others, err := s.otherStacks(ctx)
	if err != nil || len(others) == 0 {
		return err
	}
	return fmt.Errorf("no stack is selected, and nothing was changed. The backend has %s, but no stack %s. Add "+
		"`--stack %s`, or `--stack %[2]s` to create %[2]s. With make, write STACK=%[3]s. To select a stack for "+
		"all commands, run `warren pulumi stack select %[3]s`", english.List(others), s.name, others[0])
}

// checkStackFileExists returns an error if the project has no file for the stack.
func (s *Stack) checkStackFileExists() error {
	_, err := os.Stat(filepath.Join(s.root, project.StackFile(s.name)))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no %s: choose one of %s, or run `warren init %s`", project.StackFile(s.name),
			strings.Join(project.Stacks(s.root), ", "), s.name)
	}
	return err
}

// PrepareFiles checks that the stack file exists, and then calls CopyFiles.
func (s *Stack) PrepareFiles() error {
	if err := s.checkStackFileExists(); err != nil {
		return err
	}
	return s.CopyFiles()
}

// saltLine matches the line of a stack file that ties the file to a passphrase.
var saltLine = regexp.MustCompile(`(?m)^encryptionsalt: .*\n?`)

// RemoveForeignSalt removes the salt of another backend from a stack's file, because Pulumi would reject the
// passphrase. It is for commands that let Pulumi use that file instead of a copy. The other backend has the
// salt in its state. The file is left alone if it has encrypted values, which need the salt.
func RemoveForeignSalt(ctx context.Context, root, reference string, out io.Writer) error {
	name := project.StackFile(project.ShortName(reference))
	text, _ := os.ReadFile(filepath.Join(root, name)) // Pulumi reports a file that it needs and cannot read.
	line := saltLine.Find(text)
	if line == nil || len(stackfile.SecurePaths(text)) > 0 || !project.UsesFallbackBackend(ctx, root) {
		return nil
	}
	s := &Stack{
		reference: reference, name: project.ShortName(reference), root: root, workDir: root,
		backend: project.Backend(ctx, root),
	}
	st, err := s.ExportState(ctx)
	if err != nil {
		return nil //nolint:nilerr // Pulumi reports the error if the command needs the stack.
	}
	salt := st.Deployment().Object("secrets_providers").Object("state").Text("salt")
	if salt == "" || strings.Contains(string(line), salt) {
		return nil
	}
	fmt.Fprintf(out, "Removing the encryptionsalt from %s, because it belongs to another backend, and the "+
		"file has no encrypted values.\n", name)
	return os.WriteFile(filepath.Join(root, name), saltLine.ReplaceAll(text, nil), 0o600)
}

// CopyFiles copies Pulumi.yaml and the stack file into s.workDir. A missing file is copied as an empty
// file.
func (s *Stack) CopyFiles() error {
	if err := os.MkdirAll(s.workDir, 0o700); err != nil {
		return err
	}
	for _, name := range []string{"Pulumi.yaml", project.StackFile(s.name)} {
		text, err := os.ReadFile(filepath.Join(s.root, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		// All backends share the stack file, so `pulumi stack init` may have left the salt of another backend's
		// passphrase in it. Unless the file has secrets, the salt in the state is sufficient.
		if s.usesFallback && len(stackfile.SecurePaths(text)) == 0 {
			text = saltLine.ReplaceAll(text, nil)
		}
		if err := os.WriteFile(filepath.Join(s.workDir, name), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}
