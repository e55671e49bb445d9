package deploy

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

const (
	projectFile = "Pulumi.yaml"
	// maxSettingsSize limits the project's and the stack's file, which take far more memory when parsed.
	maxSettingsSize = 512 << 10
)

// Unpacking describes what a restore is about to add to a project. The files come from an archive, and are
// untrusted. Files that the project already has are kept, so the archive's versions of them do not matter.
type Unpacking struct {
	// Root is the project's directory, and Files are the names of the files that [Unpacking.Write] creates.
	Root  string
	Files []string
	// Images and Hosts are those that the stack will be deployed with.
	Images []string
	Hosts  []topology.Host
	// Risks describes the settings in the new files that run third-party code, or reach beyond this machine's
	// Docker engine. They must not be applied unless the archive is known to be genuine.
	Risks []string
	// RunsCommands says that one of the risks is a command on this machine. Not even a signature excuses that,
	// because every administrator of the cluster can sign an archive.
	RunsCommands bool

	contents map[string][]byte
}

// PlanUnpack checks the files of [Stack.Save], and finds those that are missing from the project in dir or
// above it, or else from dir. It changes nothing. hosts, written as in [Choices], replace those of the stack.
func PlanUnpack(
	ctx context.Context, dir, stack string, saved map[string][]byte, hosts []string,
) (*Unpacking, error) {
	if saved[savedState] == nil {
		return nil, errors.New("the archive contains no stack, only definitions and messages: deploy a cluster, " +
			"and restore its queues with --queue")
	}
	files, err := projectFiles(stack, saved)
	if err != nil {
		return nil, fmt.Errorf("the archive is refused: %w", err)
	}
	var archived project.File
	if err := yaml.Unmarshal(files[projectFile], &archived); err != nil {
		return nil, fmt.Errorf("the archive's %s is invalid: %q", projectFile, err.Error())
	}
	u := &Unpacking{contents: map[string][]byte{}}
	effective := archived
	u.Root, err = project.Find(dir)
	if err == nil {
		effective = project.Read(u.Root)
	} else {
		u.Root = dir
	}
	switch {
	case err != nil && !archived.Installed():
		return nil, errors.New("the stack was not deployed from a project of `warren init`. If it was deployed " +
			"from a clone of Warren, run this command in a clone")
	case effective.Name != archived.Name:
		return nil, fmt.Errorf("the archive belongs to the project %q, and %s contains another one: run this "+
			"command in an empty directory", archived.Name, u.Root)
	}
	stackFile := project.StackFile(stack)
	if len(hosts) > 0 {
		files[stackFile], err = withHosts(ctx, files[stackFile], hosts)
		if err != nil {
			return nil, err
		}
	}
	if err := u.findMissing(files); err != nil {
		return nil, err
	}
	if _, isNew := u.contents[projectFile]; isNew {
		if err := u.reviewProject(archived); err != nil {
			return nil, fmt.Errorf("the archive is refused: its %s %w. To use its data anyway, write a project "+
				"named %q yourself, and run this command there", projectFile, err, archived.Name)
		}
	}
	if err := u.reviewStack(ctx, effective, stackFile, files[stackFile], hosts); err != nil {
		return nil, err
	}
	return u, nil
}

// restorableFiles describes the rule of isRestorable.
const restorableFiles = "the stack's own files, and .yaml, .yml, .json and .ez files in the project's " +
	"directory that are not hidden"

// isRestorable reports whether a restore may write a file. That excludes everything that Pulumi, Go, make,
// git or a shell would run.
func isRestorable(name, stack string) bool {
	if name == projectFile || name == project.StackFile(stack) || name == ".gitignore" {
		return true
	}
	for element := range strings.SplitSeq(strings.ToLower(name), "/") { // A file system may ignore case.
		if element == "" || strings.HasPrefix(element, ".") || strings.HasPrefix(element, "pulumi") {
			return false
		}
	}
	return slices.Contains([]string{".yaml", ".yml", ".json", ".ez"}, path.Ext(name))
}

// projectFiles returns the saved files of the project by their paths in it, if all of them are expected.
func projectFiles(stack string, saved map[string][]byte) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, entry := range slices.Sorted(maps.Keys(saved)) {
		name, inProject := strings.CutPrefix(entry, savedProject)
		switch {
		case entry == savedState || entry == savedSecrets:
		case !inProject || !isRestorable(name, stack):
			return nil, fmt.Errorf("it contains the file %q, and a restore only writes %s", name, restorableFiles)
		default:
			files[name] = saved[entry]
		}
	}
	for _, name := range []string{projectFile, project.StackFile(stack)} {
		if len(files[name]) == 0 || len(files[name]) > maxSettingsSize {
			return nil, fmt.Errorf("its %s is missing or too large", name)
		}
	}
	st, err := parseState(saved[savedState])
	if err != nil {
		return nil, fmt.Errorf("its Pulumi state is invalid: %w", err)
	}
	used := append(st.applicationFiles(), ruleFilesIn(files[project.StackFile(stack)])...)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		own := name == projectFile || name == project.StackFile(stack) || name == ".gitignore"
		if !own && topology.PluginName(name) == "" && !slices.Contains(used, name) {
			return nil, fmt.Errorf("it contains the file %q, which the stack does not use", name)
		}
		for parent := path.Dir(name); parent != "."; parent = path.Dir(parent) {
			if _, isFile := files[parent]; isFile {
				return nil, fmt.Errorf("it contains %q both as a file and as a directory", parent)
			}
		}
	}
	return files, nil
}

// ruleFilesIn returns the paths of the Prometheus rule files that the text of a stack's file names.
func ruleFilesIn(file []byte) []string {
	var parsed struct{ Config map[string]yaml.Node }
	if err := yaml.Unmarshal(file, &parsed); err != nil {
		return nil // reviewStack reports it.
	}
	var names []string
	for key, value := range parsed.Config {
		var monitoring struct {
			RuleFiles []string `yaml:"ruleFiles"`
		}
		if strings.HasSuffix(":"+key, ":monitoring") && value.Decode(&monitoring) == nil {
			for _, name := range monitoring.RuleFiles {
				names = append(names, path.Clean(name))
			}
		}
	}
	return names
}

// findMissing chooses the files that the project does not have.
func (u *Unpacking) findMissing(files map[string][]byte) error {
	root, err := os.OpenRoot(u.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if _, err := os.Stat(filepath.Join(u.Root, name)); err == nil { // The user's own links may lead anywhere.
			continue
		}
		_, err := root.Lstat(name)
		if err == nil {
			return fmt.Errorf("%s is a broken symbolic link: remove it", name)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the archive's file %s cannot be written inside the project: %w", name, err)
		}
		u.Files = append(u.Files, name)
		u.contents[name] = files[name]
		if topology.PluginName(name) != "" {
			u.addRisk("It installs the RabbitMQ plugin %q.", name)
		}
	}
	return nil
}

func (u *Unpacking) addRisk(format string, args ...any) {
	u.Risks = append(u.Risks, fmt.Sprintf(format, args...))
}

var (
	projectName = regexp.MustCompile(`^[A-Za-z0-9_.-]*[A-Za-z0-9_-][A-Za-z0-9_.-]*$`)
	// ownBackend matches the state directory that `warren init` chooses, in the home directory of any user.
	ownBackend = regexp.MustCompile(`^file:///(?:.*/)?\.warren/([A-Za-z0-9_.-]+-[a-z0-9]+)$`)
)

// reviewProject checks the archive's Pulumi.yaml, and moves its state directory to this user's home.
func (u *Unpacking) reviewProject(archived project.File) error {
	backend := archived.Backend.URL
	match := ownBackend.FindStringSubmatch(backend)
	if match != nil {
		here := (&url.URL{Scheme: "file", Path: filepath.Join(project.Home(), match[1])}).String()
		u.contents[projectFile] = bytes.ReplaceAll(u.contents[projectFile], []byte(backend), []byte(here))
		backend = here
	}
	var keys map[string]any
	if err := yaml.Unmarshal(u.contents[projectFile], &keys); err != nil {
		return fmt.Errorf("is invalid: %q", err.Error())
	}
	if !projectName.MatchString(archived.Name) {
		return errors.New("has an invalid name")
	}
	expected := map[string]any{
		"name": archived.Name, "runtime": project.Runtime, "backend": map[string]any{"url": backend},
		"plugins": map[string]any{"languages": []any{map[string]any{"name": project.Runtime, "path": ".warren"}}},
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch key {
		case "name", "description", "author", "website", "license", "requiredPulumiVersion":
		case "config", "options":
			u.addRisk("It sets %q in %s.", key, projectFile)
		default:
			if want, known := expected[key]; !known || !reflect.DeepEqual(keys[key], want) {
				return fmt.Errorf("sets %q differently from `warren init`", key)
			}
		}
	}
	if match == nil && backend != "" && backend != os.Getenv("PULUMI_BACKEND_URL") {
		u.addRisk("It stores Pulumi's state in %q.", withoutPassword(backend))
	}
	return nil
}

var (
	settingKey = regexp.MustCompile(`^(?:([A-Za-z0-9_.][A-Za-z0-9_.-]*):)?([A-Za-z][A-Za-z0-9]*)$`)
	// builtImage matches the images that images/build makes.
	builtImage = regexp.MustCompile(`^` + topology.ImagePrefix + `[a-z]+:[0-9][0-9.]*$`)
	// riskySettings put code into the containers, write to the host, or make the engine talk to other machines.
	riskySettings = []string{
		"pluginFiles", "files", "advancedConfig", "logDriver", "logOptions", "dataDirectory",
	}
	// reviewedSettings are those whose values reviewStack has to see, so they must not be encrypted.
	reviewedSettings = []string{"image", "haproxyImage", "monitoring", "hosts"}
)

// reviewStack finds the images and hosts of the stack, and the risks of what the archive sets in its file.
func (u *Unpacking) reviewStack(
	ctx context.Context, p project.File, name string, archived []byte, hosts []string,
) error {
	text, isNew := u.contents[name]
	if !isNew {
		var err error
		text, err = os.ReadFile(filepath.Join(u.Root, name))
		if err != nil {
			return err
		}
		if len(hosts) > 0 && !reflect.DeepEqual(hostsIn(text), hostsIn(archived)) {
			return fmt.Errorf("%s already exists, with other hosts: write the new ones into it, or remove it", name)
		}
	}
	if _, err := withoutSecretsProvider(text); err != nil {
		return fmt.Errorf("%s is invalid: %q", name, err.Error())
	}
	s, risks, err := parseStackFile(p, text, isNew)
	if err != nil {
		return fmt.Errorf("%s is invalid: %q", name, err.Error())
	}
	u.Images = s.images()
	u.Hosts, err = s.hosts()
	if err != nil {
		return fmt.Errorf("%s is invalid: %w", name, err)
	}
	u.Risks = append(u.Risks, risks...)
	if !isNew {
		return nil
	}
	for _, image := range u.Images {
		if !topology.IsOfficialImage(image) && !builtImage.MatchString(image) {
			u.addRisk("It runs the image %q, which is not an official one.", image)
		}
	}
	for i, host := range u.Hosts {
		var chosen topology.Host
		if i < len(hosts) {
			chosen, err = parseHost(ctx, hosts[i])
			if err != nil {
				return err
			}
		}
		if host.Engine != chosen.Engine || host.Address != chosen.Address {
			u.addRisk("It deploys to the engine at %q.", host.Engine)
		}
		if len(host.SSHOptions) > 0 {
			u.RunsCommands = true
			u.addRisk("It runs ssh with the options %q, which can run commands on this machine.", host.SSHOptions)
		}
		if host.DataDirectory != "" {
			u.addRisk("It stores data in the directory %q of a host.", host.DataDirectory)
		}
		if host.CertPath != "" {
			u.addRisk("It logs in to an engine with the certificate in %q.", host.CertPath)
		}
	}
	return nil
}

// withoutSecretsProvider removes the keys from a stack's file that say how its secrets were encrypted. It
// returns the same text if the file has none of them, and fails if removing them would change other settings.
func withoutSecretsProvider(text []byte) ([]byte, error) {
	keys := []string{"encryptionsalt", "encryptedkey", "secretsprovider"}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	var want map[string]any
	if err := document.Decode(&want); err != nil {
		return nil, err
	}
	keysBefore := len(want)
	for _, key := range keys {
		delete(want, key)
	}
	if len(want) == keysBefore {
		return text, nil
	}

	mapping := document.Content[0]
	var kept []*yaml.Node
	for pair := range slices.Chunk(mapping.Content, 2) {
		if !slices.Contains(keys, pair[0].Value) {
			kept = append(kept, pair...)
		}
	}
	mapping.Content = kept
	shortened, err := encodeYAML(&document)
	if err != nil {
		return nil, err
	}
	got := map[string]any{}
	if err := yaml.Unmarshal(shortened, &got); err != nil || !reflect.DeepEqual(want, got) {
		return nil, fmt.Errorf("%s must not be part of an anchor or of a merge key", strings.Join(keys, ", "))
	}
	return shortened, nil
}

func encodeYAML(document *yaml.Node) ([]byte, error) {
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(document); err != nil {
		return nil, err
	}
	return text.Bytes(), nil
}

// parseStackFile reads the text of a stack's file, and describes its risks other than images and hosts. In
// a file that is not new, only the encrypted values come from the archive.
func parseStackFile(p project.File, text []byte, isNew bool) (s settings, risks []string, err error) {
	var file struct {
		Config map[string]any
		Other  map[string]any `yaml:",inline"`
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		return s, nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(file.Other)) {
		usual := key == "encryptionsalt" || key == "secretsprovider" && file.Other[key] == "passphrase"
		if isNew && !usual {
			risks = append(risks, fmt.Sprintf("It sets %q in the stack's file.", key))
		}
	}
	encrypted := map[any]bool{}
	for _, path := range securePaths(text) {
		encrypted[path[0]] = true
	}
	s = settings{project: p.Name, installed: p.Installed(), values: map[string]string{}}
	for _, key := range slices.Sorted(maps.Keys(file.Config)) {
		match := settingKey.FindStringSubmatch(key)
		namespace, name := "", ""
		if match != nil {
			namespace, name = match[1], match[2]
		}
		if namespace == "" {
			namespace = p.Name
		}
		own := match != nil && namespace != "docker" && namespace != "pulumi" &&
			(namespace+":" == stackconfig.Namespace || namespace == p.Name)
		_, repeated := s.values[stackconfig.Namespace+name]
		hidden := encrypted[key] && slices.Contains(reviewedSettings, name)
		risky := !own || repeated || hidden || slices.Contains(riskySettings, name)
		if risky && (isNew || encrypted[key]) {
			risks = append(risks, fmt.Sprintf("It sets %q in the stack's file.", key))
		}
		if !own || encrypted[key] {
			continue
		}
		value, isText := file.Config[key].(string)
		if !isText {
			encoded, err := json.Marshal(file.Config[key])
			if err != nil {
				return s, nil, err
			}
			value = string(encoded)
		}
		s.values[stackconfig.Namespace+name] = value
	}
	return s, risks, nil
}

// Write creates the missing files. It cannot write outside the project, even through a symbolic link.
func (u *Unpacking) Write() error {
	root, err := os.OpenRoot(u.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range u.Files {
		if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
			return err
		}
		// A file gets its name only when it is complete, because a second run would keep it.
		temporary := name + "." + rand.Text() + ".partial"
		if err := root.WriteFile(temporary, u.contents[name], 0o644); err != nil {
			return errors.Join(err, root.RemoveAll(temporary))
		}
		if err := root.Rename(temporary, name); err != nil {
			return err
		}
	}
	return nil
}

func hostsIn(file []byte) any {
	var parsed struct{ Config map[string]any }
	_ = yaml.Unmarshal(file, &parsed) // then it has none
	return parsed.Config[stackconfig.Namespace+"hosts"]
}

// withHosts returns the text of a stack's file with other engines and addresses for its hosts.
func withHosts(ctx context.Context, file []byte, hosts []string) ([]byte, error) {
	field := func(mapping *yaml.Node, key string) *yaml.Node {
		for i := 0; i+1 < len(mapping.Content); i += 2 {
			if mapping.Content[i].Value == key {
				return mapping.Content[i+1]
			}
		}
		return &yaml.Node{}
	}
	var document yaml.Node
	if err := yaml.Unmarshal(file, &document); err != nil || len(document.Content) == 0 {
		return nil, fmt.Errorf("the archive's file of the stack can't be read: %w", err)
	}
	list := field(field(document.Content[0], "config"), stackconfig.Namespace+"hosts").Content
	if len(list) != len(hosts) {
		return nil, fmt.Errorf("the stack had %s, and --host names %d", topology.Plural(len(list), "host"),
			len(hosts))
	}
	for i, written := range hosts {
		host, err := parseHost(ctx, written)
		if err != nil {
			return nil, err
		}
		field(list[i], "engine").Value, field(list[i], "address").Value = host.Engine, host.Address
	}
	return encodeYAML(&document)
}
