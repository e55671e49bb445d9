package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/client"
	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"
	"go.yaml.in/yaml/v3"

	"warren/infra/preflight"
	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

// What a backup has of a stack. Secrets are in plain text, because the archive is encrypted, and the
// passphrase may be lost with the machine.
const (
	// savedProject is the folder with the project's files.
	savedProject = "project/"
	// savedState is Pulumi's state, and savedSecrets the secret settings by their paths.
	savedState, savedSecrets = "state.json", "secrets.json"
)

// Save returns what [PlanUnpack] and [Stack.Restore] need to make the stack again, by relative paths, and
// says what that lacks.
func (s *Stack) Save(ctx context.Context) (files map[string][]byte, lacks []string, err error) {
	if err := s.CheckRestored(); err != nil { // Some messages may not be in their queues yet.
		return nil, nil, err
	}
	files = map[string][]byte{}
	config, _ := stackconfig.Decode(s.settings.own()) // the program says what is wrong with it
	names := slices.Concat([]string{"Pulumi.yaml", project.StackFile(s.name), ".gitignore"}, config.PluginFiles,
		config.Monitoring.RuleFiles)
	if files[savedState], err = s.pulumi(ctx, s.root, nil, "stack", "export", "--show-secrets", "--stack",
		s.name); err != nil {
		return nil, nil, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	st, err := parseState(files[savedState])
	if err != nil {
		return nil, nil, err
	}
	names = append(names, st.applicationFiles()...)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		name = filepath.ToSlash(filepath.Clean(name))
		if !isRestorable(name, s.name) {
			lacks = append(lacks, fmt.Sprintf("The file %s, because a restore only writes %s.", name, restorableFiles))
			continue
		}
		text, readErr := os.ReadFile(filepath.Join(s.root, name))
		if readErr == nil {
			files[savedProject+name] = text
		} else if name != ".gitignore" {
			lacks = append(lacks, fmt.Sprintf("The file %s, which cannot be read.", name))
		}
	}
	if len(config.Hosts) > 0 {
		lacks = append(lacks, "The keys by which you reach the hosts.")
	}
	secrets, err := s.secrets(ctx, files[savedProject+project.StackFile(s.name)])
	if err != nil {
		return nil, nil, err
	}
	files[savedSecrets], err = json.Marshal(secrets)
	return files, lacks, err
}

// applicationFiles returns the paths of the application's files that the stack was last deployed with.
func (st state) applicationFiles() []string {
	var names []string
	for _, outputs := range st.outputs() {
		application, _ := outputs["application"].([]any)
		for _, name := range application {
			names = append(names, filepath.ToSlash(filepath.Clean(fmt.Sprint(name))))
		}
	}
	return names
}

// secrets returns the values that are encrypted in the text of the stack's file, by their paths.
func (s *Stack) secrets(ctx context.Context, file []byte) (map[string]string, error) {
	found, paths := map[string]string{}, securePaths(file)
	if len(paths) == 0 {
		return found, nil
	}
	var values map[string]struct{ Value, ObjectValue any }
	text, err := s.pulumi(ctx, s.root, nil, "config", "--show-secrets", "--json", "--stack", s.name)
	if err == nil {
		err = json.Unmarshal(text, &values)
	}
	for _, path := range paths {
		key := path[0].(string)
		if !strings.Contains(key, ":") {
			key = s.settings.project + ":" + key
		}
		value := values[key].Value
		if len(path) > 1 {
			value = values[key].ObjectValue
		}
		for _, step := range path[1:] {
			if list, ok := value.([]any); ok {
				value = list[step.(int)]
			} else if inner, ok := value.(map[string]any); ok {
				value = inner[step.(string)]
			}
		}
		found[pathText(path)] = fmt.Sprint(value)
	}
	return found, err
}

// securePaths returns the keys and indexes that lead to the encrypted values in the text of a stack's file.
func securePaths(file []byte) (paths [][]any) {
	var walk func(value any, path []any)
	walk = func(value any, path []any) {
		switch value := value.(type) {
		case map[string]any:
			if _, secure := value["secure"].(string); secure && len(value) == 1 {
				paths = append(paths, slices.Clone(path))
			}
			for _, key := range slices.Sorted(maps.Keys(value)) {
				walk(value[key], append(path, key))
			}
		case []any:
			for i, element := range value {
				walk(element, append(path, i))
			}
		}
	}
	var parsed struct{ Config map[string]any }
	_ = yaml.Unmarshal(file, &parsed) // Pulumi says what is wrong with it
	walk(parsed.Config, nil)
	return paths
}

// pathText writes a path as `pulumi config set --path` takes it.
func pathText(path []any) string {
	text := fmt.Sprint(path[0])
	for _, step := range path[1:] {
		if key, ok := step.(string); ok {
			step = strconv.Quote(key)
		}
		text += fmt.Sprintf("[%v]", step)
	}
	return text
}

// writeWhole writes a file in one step.
func writeWhole(file string, content []byte) error {
	if err := os.WriteFile(file+".new", content, 0o644); err != nil {
		return errors.Join(err, os.RemoveAll(file+".new"))
	}
	return os.Rename(file+".new", file)
}

// Restoration is an archive that a stack is made from.
type Restoration struct {
	// ID tells the archive from others. Nodes are those whose data it has, and Saved its files of [Stack.Save].
	ID    string
	Nodes []string
	Saved map[string][]byte
	// Fits returns an error if the archive does not fit the cluster that the stack's file describes.
	Fits func(context.Context, *topology.Cluster, engine.Group) error
	// Fill fills the volumes of the cluster's nodes, which it creates with newVolume.
	Fill func(c *topology.Cluster, on engine.Group, newVolume func(topology.Node) error) (Filled, error)
	// Replace are the nodes whose volumes may be deleted.
	Replace []string
}

// Filled describes volumes that a restore has filled.
type Filled struct {
	// DeployBy is the time after which the volumes are filled again, unless a node has been deployed on them.
	DeployBy time.Time `json:"deployBy"`
	// Progress is what the restore needs to know after the deployment, as JSON.
	Progress json.RawMessage `json:"progress,omitempty"`
}

// restoreNote is a file in the project that exists until a restore is finished.
type restoreNote struct {
	// Replace lists the nodes whose volumes the restore is deleting.
	Replace []string `json:"replace,omitempty"`
	// Archive is the ID of the archive. It is set, together with Filled, once the volumes are complete.
	Archive string `json:"archive,omitempty"`
	Filled
}

// canDeploy reports whether an earlier run has filled the volumes from the same archive, and they are usable.
func (note restoreNote) canDeploy(r Restoration, volumes []nodeVolume, now time.Time) bool {
	if note.Archive != r.ID {
		return false
	}
	for _, node := range r.Nodes {
		if !slices.ContainsFunc(volumes, func(v nodeVolume) bool { return v.node == node && v.archive == r.ID }) {
			return false
		}
	}
	deployed := slices.ContainsFunc(volumes, func(v nodeVolume) bool { return v.deployed })
	return deployed || now.Before(note.DeployBy)
}

func (s *Stack) noteFile() string { return filepath.Join(s.copies, "restore.json") }

func (s *Stack) readNote() (note restoreNote, found bool) {
	text, err := os.ReadFile(s.noteFile())
	return note, err == nil && json.Unmarshal(text, &note) == nil
}

func (s *Stack) writeNote(note restoreNote) error {
	text, err := json.Marshal(note)
	if err != nil {
		return err
	}
	return writeWhole(s.noteFile(), text)
}

// SaveRestoreProgress replaces what [Stack.Restore] returns when it is called again.
func (s *Stack) SaveRestoreProgress(progress json.RawMessage) error {
	note, found := s.readNote()
	if !found {
		return fmt.Errorf("%s was removed during the restore", s.noteFile())
	}
	note.Progress = progress
	return s.writeNote(note)
}

// FinishRestore records that a restore is finished, so that the stack can be deployed and backed up again.
func (s *Stack) FinishRestore() error { return os.Remove(s.noteFile()) }

// CheckRestored returns an error while a restore of the stack is not finished.
func (s *Stack) CheckRestored() error {
	if _, found := s.readNote(); !found {
		return nil
	}
	return fmt.Errorf("a restore of stack %s is not finished: run `warren restore` again, with the archive. To "+
		"give it up, remove %s", s.name, s.noteFile())
}

// checkHosts returns an error unless all hosts in the stack's file answer.
func (s *Stack) checkHosts(ctx context.Context) error {
	_, away, err := s.reachableHosts(ctx)
	if len(away) > 0 {
		return fmt.Errorf("host %s does not answer. If it is lost, write another machine under its name into "+
			"warren:hosts of %s", strings.Join(away, " and host "), project.StackFile(s.name))
	}
	return err
}

// Reserve keeps other restores from the stack until the result is closed. It fails if one runs, or a
// deployment, or if a host does not answer.
func (s *Stack) Reserve(ctx context.Context) (io.Closer, error) {
	if err := errors.Join(s.prepareFiles(), s.checkContext(), s.checkHosts(ctx), s.unlock(ctx)); err != nil {
		return nil, err
	}
	folder, err := os.Open(s.copies)
	if err == nil && syscall.Flock(int(folder.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == syscall.EWOULDBLOCK {
		err = errors.Join(fmt.Errorf("another restore or recovery of stack %s runs", s.name), folder.Close())
	}
	return folder, err
}

// Restore recreates a reserved stack from an archive, deploys it, and returns [Filled.Progress]. It refuses
// if the engines have data of the stack. Until [Stack.FinishRestore] is called, another call continues where
// this one stopped.
func (s *Stack) Restore(ctx context.Context, r Restoration) (json.RawMessage, error) {
	if err := s.Images(ctx); err != nil {
		return nil, err
	}
	if err := s.restoreData(ctx, r); err != nil {
		return nil, err
	}
	s.opts.Yes = true
	if err := s.up(ctx); err != nil {
		return nil, fmt.Errorf("%w\nThe data are restored, but the cluster is not complete. Fix the cause, and "+
			"run `warren restore` again", err)
	}
	note, _ := s.readNote() // restoreData has written it.
	return note.Progress, nil
}

// restoreData fills the volumes, and replaces the state with one that does not contain them. It does nothing
// if an earlier call has done that.
func (s *Stack) restoreData(ctx context.Context, r Restoration) error {
	config, problems := stackconfig.Decode(s.settings.own())
	if s.settings.installed {
		config = stackconfig.ForProduction(config)
	}
	c, err := stackconfig.New(s.name, config, problems...)
	if err != nil {
		return err
	}
	engines, err := engine.ConnectAll(c, func(name string) string { return s.settings.values["docker:"+name] })
	if err != nil {
		return err
	}
	defer engines.Close()
	volumes, err := s.nodeVolumes(ctx, engines)
	if err != nil {
		return err
	}
	note, resumes := s.readNote()
	if note.canDeploy(r, volumes, time.Now()) {
		return nil
	}
	note = restoreNote{Replace: append(note.Replace, r.Replace...)}
	saved, err := parseState(r.Saved[savedState])
	if err != nil {
		return err
	}
	secrets, err := s.savedSecrets(r.Saved)
	if err != nil {
		return err
	}
	if err := s.checkEmpty(ctx, volumes, note.Replace, resumes); err != nil {
		return err
	}
	if err := r.Fits(ctx, c, engines); err != nil {
		return err
	}
	if err := checkDirectories(ctx, c, engines); err != nil {
		return err
	}
	if err := s.writeNote(note); err != nil {
		return err
	}
	if err := s.clear(ctx, engines, c.Image); err != nil {
		return err
	}
	if err := s.writeNote(restoreNote{}); err != nil {
		return err
	}
	filled, err := r.Fill(c, engines, func(n topology.Node) error {
		_, err := engines.On(n.Host).VolumeCreate(ctx, client.VolumeCreateOptions{
			Name: c.VolumeName(n), Labels: map[string]string{
				topology.LabelStack: s.name, topology.LabelOwner: saved.last().Owner,
				topology.LabelRole: topology.RoleNode, topology.LabelNode: n.Name, topology.LabelArchive: r.ID,
			},
		})
		if err != nil || c.DataDirectoryOf(n) == "" {
			return err
		}
		host := datadir.Host{Docker: engines.On(n.Host), Image: c.Image, Owner: saved.last().Owner}
		request := datadir.Request{Volume: c.VolumeName(n), Directory: c.DataDirectoryOf(n)}
		return host.Place(ctx, request, func(text string) { s.printf("%s\n", text) })
	})
	if err != nil {
		clearErr := s.clear(context.WithoutCancel(ctx), engines, c.Image)
		if clearErr == nil && len(r.Replace) == 0 && !resumes { // Then everything is as it was before.
			clearErr = os.Remove(s.noteFile())
		}
		return errors.Join(err, clearErr)
	}
	if err := s.importIdentity(ctx, saved, secrets); err != nil {
		return err
	}
	return s.writeNote(restoreNote{Archive: r.ID, Filled: filled})
}

// nodeVolume is the volume of a node on the engine at an address.
type nodeVolume struct {
	node, engine string
	// archive is the ID of the archive that the volume was restored from. It is empty otherwise.
	archive string
	// deployed reports that the engine has containers of nodes.
	deployed bool
}

func (s *Stack) nodeVolumes(ctx context.Context, engines engine.Group) (found []nodeVolume, err error) {
	nodes := engine.Labeled(topology.StackLabel(s.name), topology.RoleLabel(topology.RoleNode))
	for _, docker := range engines {
		volumes, err := docker.Volumes(ctx, nodes)
		containers, unlisted := docker.Containers(ctx, nodes)
		if err := cmp.Or(err, unlisted); err != nil {
			return nil, errors.New(preflight.UnreachableProblem(docker, err))
		}
		for _, v := range volumes {
			found = append(found, nodeVolume{
				v.Labels[topology.LabelNode], docker.DaemonHost(), v.Labels[topology.LabelArchive], len(containers) > 0,
			})
		}
	}
	return found, nil
}

// savedSecrets returns the archive's values of the settings that are encrypted in the stack's file.
func (s *Stack) savedSecrets(saved map[string][]byte) (map[string]string, error) {
	var all map[string]string
	file, err := os.ReadFile(filepath.Join(s.root, project.StackFile(s.name)))
	problems, needed := []error{err, json.Unmarshal(saved[savedSecrets], &all)}, map[string]string{}
	for _, path := range securePaths(file) {
		value, known := all[pathText(path)]
		if needed[pathText(path)] = value; !known {
			problems = append(problems, fmt.Errorf("%s has the secret %s, which the archive lacks: remove it, and "+
				"set it again after the restore", project.StackFile(s.name), pathText(path)))
		}
	}
	return needed, errors.Join(problems...)
}

// checkVolumes returns an error if one of some volumes has data to keep. Those of the nodes in replace have
// none, nor those that a restore which is resumed has not finished.
func (s *Stack) checkVolumes(volumes []nodeVolume, replace []string, resumes bool) error {
	for _, v := range volumes {
		switch {
		case slices.Contains(replace, v.node), resumes && v.archive != "" && !v.deployed:
		case len(replace) > 0:
			return fmt.Errorf("%s was taken for lost, and has data on the engine at %s. Nothing was changed: see "+
				"whether the cluster serves again", v.node, v.engine)
		default:
			return fmt.Errorf("stack %s has data on the engine at %s, and nothing was changed. To put messages back "+
				"into it, name their queues by --queue. To replace it, delete it first by `warren down`", s.name,
				v.engine)
		}
	}
	return nil
}

// checkEmpty is checkVolumes that also asks the state, by which the stack may have data elsewhere.
func (s *Stack) checkEmpty(ctx context.Context, volumes []nodeVolume, replace []string, resumes bool) error {
	st, err := s.export(ctx)
	if err != nil && !errors.Is(err, errNoStack) {
		return err
	}
	former := st.last().Hosts
	away := preflight.Unreachable(ctx, former)
	others, err := engine.ConnectHosts(slices.DeleteFunc(former,
		func(h topology.Host) bool { return slices.Contains(away, h.Name) })...)
	if err != nil {
		return err
	}
	defer others.Close()
	elsewhere, err := s.nodeVolumes(ctx, others)
	if err := cmp.Or(err, s.checkVolumes(append(volumes, elsewhere...), replace, resumes)); err != nil {
		return err
	}
	if st.hasVolumes() && !s.opts.Lost && !resumes {
		return fmt.Errorf("the state in %s says that stack %s is deployed, perhaps on another machine. If that "+
			"cluster is lost, add --lost", s.Backend(), s.name)
	}
	return nil
}

// clear removes all that engines have of the stack, including data directories and the containers of a killed
// restore. The engines must have the image.
func (s *Stack) clear(ctx context.Context, engines engine.Group, image string) (err error) {
	for _, docker := range engines {
		volumes, unlisted := docker.Volumes(ctx, engine.OfStack(s.name))
		for _, v := range volumes {
			sandboxes := engine.Labeled(topology.RoleLabel(topology.RoleTemporaryNode))
			users, _ := docker.Containers(ctx, sandboxes.Add("volume", v.Name))
			for _, user := range users {
				_ = docker.Remove(ctx, user.ID) // else the volume can't be removed
			}
			if v.Labels[topology.LabelRole] != topology.RoleNode {
				continue
			}
			host := datadir.Host{Docker: docker, Image: image, Owner: v.Labels[topology.LabelOwner]}
			if err := deleteDirectoriesOf(ctx, host, v.Name); err != nil {
				return err // The volume is the only record of them.
			}
		}
		err = errors.Join(err, unlisted, docker.RemoveStack(ctx, s.name))
	}
	return err
}

// importIdentity gives the stack a new state, under this machine's passphrase, with what can't be made again
// of a saved one. It encrypts secret settings anew.
func (s *Stack) importIdentity(ctx context.Context, saved state, secrets map[string]string) error {
	file := filepath.Join(s.root, project.StackFile(s.name))
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	text, err = withoutSecretsProvider(text)
	if err != nil {
		return fmt.Errorf("%s is invalid: %w", project.StackFile(s.name), err)
	}
	if err := errors.Join(writeWhole(file, text), s.copyFiles(), s.unlock(ctx)); err != nil {
		return err
	}
	_, err = s.pulumi(ctx, s.copies, nil, "stack", "rm", "--force", "--yes", "--preserve-config", "--stack",
		s.name)
	if err != nil && !errors.Is(err, errNoStack) {
		return err
	}
	if err := s.Init(ctx); err != nil {
		return err
	}
	st, err := s.export(ctx)
	if err != nil {
		return err
	}
	st.deployment()["resources"] = saved.identity()
	if err := s.replace(ctx, st); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(secrets)) {
		if err := s.SetSecret(ctx, path, secrets[path]); err != nil {
			return err
		}
	}
	return nil
}

// identity returns the resources that keep a stack's owner, secrets and certificate authority, with their
// parents and their provider. They are as an interrupted first deployment leaves them.
func (st state) identity() (kept []any) {
	for _, r := range st.clone().resources() {
		urn := resource.URN(r.text("urn"))
		// Pulumi downloads and runs plugins according to a provider's URN and inputs, so neither is taken on trust.
		if !urn.IsValid() || string(urn.Type()) != r.text("type") {
			continue
		}
		switch name := urn.Name(); r.text("type") {
		case stackType, topology.ClusterType:
			delete(r, "outputs")
		case "pulumi:providers:pulumi":
			delete(r, "inputs")
			delete(r, "outputs")
		case stashType:
			if name != topology.OwnerResource && name != "secrets" && name != topology.AuthorityResource {
				continue
			}
		default:
			continue
		}
		kept = append(kept, map[string]any(r))
	}
	return kept
}
