package savedstack

import (
	"bytes"
	"context"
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

	"warren/infra/pulumistate"
	"warren/infra/scaffold"
	"warren/infra/stackfile"
	"warren/internal/atomicfile"
	"warren/internal/english"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

const (
	projectFile = "Pulumi.yaml"
	// maxSettingsSize limits the size of Pulumi.yaml and of the stack file, in bytes. The limit is needed
	// because parsing a YAML file takes many times the file's size in memory.
	maxSettingsSize = 512 << 10
)

// UnpackPlan describes the files that a restore is about to add to a project. The files come from an
// archive, and are untrusted. Files that the project already contains are kept, so the archive's versions
// of them are ignored.
type UnpackPlan struct {
	// Root is the project directory, and Files lists the files that [UnpackPlan.Write] creates.
	Root  string
	Files []string
	// Images and Hosts are the images and hosts that the stack will be deployed with.
	Images []string
	Hosts  []topology.Host
	// Risks describes the settings in the new files that run third-party code, or reach beyond this machine's
	// Docker engine. Each element is a sentence whose subject, "It", is the archive. These settings must not
	// be applied unless the archive is known to be genuine.
	Risks []string
	// runsCommands reports whether one of the risks can run a command on this machine. That needs confirmation
	// even for a signed archive, because every administrator of the cluster can sign an archive.
	runsCommands bool

	// release is the RabbitMQ release that the saved stack ran.
	release string
	// contents maps each name in Files to the content that will be written.
	contents map[string][]byte
}

// PlanUnpack validates saved, the files that [Save] added to an archive, and determines which of them
// are missing from the project. The project is searched for in dir and its parents. If there is none, the
// files go into dir. PlanUnpack changes nothing on disk.
//
// If hosts is not empty, its elements replace the stack's hosts. They have the format of
// [scaffold.Choices.Hosts].
func PlanUnpack(
	ctx context.Context, dir, stack string, saved map[string][]byte, hosts []string,
) (*UnpackPlan, error) {
	if saved[StateFile] == nil {
		return nil, errors.New("the archive contains no stack, only definitions and messages: deploy a cluster, " +
			"and restore its queues with --queue")
	}
	st, err := pulumistate.Parse(saved[StateFile])
	if err != nil {
		return nil, fmt.Errorf("the archive is refused: its Pulumi state is invalid: %w", err)
	}
	files, err := projectFiles(stack, saved, st)
	if err != nil {
		return nil, fmt.Errorf("the archive is refused: %w", err)
	}
	var archivedProject project.File
	if err := yaml.Unmarshal(files[projectFile], &archivedProject); err != nil {
		return nil, fmt.Errorf("the archive's %s is invalid: %q", projectFile, err.Error())
	}

	u := &UnpackPlan{contents: map[string][]byte{}, release: st.LastDeployment().Release()}
	effectiveProject := archivedProject
	u.Root, err = project.Find(dir)
	inProject := err == nil
	if inProject {
		effectiveProject = project.Read(u.Root)
	} else {
		u.Root = dir
	}
	switch {
	case !inProject && !archivedProject.IsStandalone():
		return nil,
			errors.New("the stack was not deployed from a project created by `warren init`. If it was deployed " +
				"from a clone of Warren, run this command in a clone")
	case effectiveProject.Name != archivedProject.Name:
		return nil, fmt.Errorf("the archive belongs to the project %q, but %s contains another one: run this "+
			"command in an empty directory", archivedProject.Name, u.Root)
	}

	stackFile := project.StackFile(stack)
	if len(hosts) > 0 {
		files[stackFile], err = withHosts(ctx, files[stackFile], hosts)
		if err != nil {
			return nil, err
		}
	}
	if err := u.addMissingFiles(files); err != nil {
		return nil, err
	}
	if _, isNew := u.contents[projectFile]; isNew {
		if err := u.reviewProject(archivedProject); err != nil {
			return nil, fmt.Errorf("the archive is refused: its %s %w. To use its data anyway, write a project "+
				"named %q yourself, and run this command there", projectFile, err, archivedProject.Name)
		}
	}
	if err := u.reviewStack(ctx, effectiveProject, stackFile, files[stackFile], hosts); err != nil {
		return nil, err
	}
	return u, nil
}

// restorableFilesDescription describes, for use in messages, the files that isRestorable accepts.
const restorableFilesDescription = "the stack's own files, and .yaml, .yml, .json and .ez files in the " +
	"project's " +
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

// projectFiles returns the saved project files, keyed by their paths in the project. It returns an error if
// the archive contains an unexpected file.
func projectFiles(stack string, saved map[string][]byte, st pulumistate.State) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, entry := range slices.Sorted(maps.Keys(saved)) {
		name, inProject := strings.CutPrefix(entry, savedProjectDir)
		switch {
		case entry == StateFile || entry == SecretsFile:
		case !inProject || !isRestorable(name, stack):
			return nil,
				fmt.Errorf("it contains the file %q, and a restore only writes %s", name, restorableFilesDescription)
		default:
			files[name] = saved[entry]
		}
	}
	for _, name := range []string{projectFile, project.StackFile(stack)} {
		if len(files[name]) == 0 || len(files[name]) > maxSettingsSize {
			return nil, fmt.Errorf("its %s is missing or too large", name)
		}
	}
	usedFiles := append(st.DefinitionsFiles(), ruleFilesIn(files[project.StackFile(stack)])...)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		isStandard := name == projectFile || name == project.StackFile(stack) || name == ".gitignore"
		if !isStandard && topology.PluginName(name) == "" && !slices.Contains(usedFiles, name) {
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

// ruleFilesIn returns the paths of the Prometheus rule files that a stack file refers to.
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

// addMissingFiles adds the files that the project does not contain to the plan.
func (u *UnpackPlan) addMissingFiles(files map[string][]byte) error {
	root, err := os.OpenRoot(u.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		// A file that already exists is kept. os.Stat is used instead of root, because the user's own symbolic
		// links may lead outside the project.
		if _, err := os.Stat(filepath.Join(u.Root, name)); err == nil {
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

func (u *UnpackPlan) addRisk(format string, args ...any) {
	u.Risks = append(u.Risks, fmt.Sprintf(format, args...))
}

var (
	// projectNamePattern matches the valid names of a Pulumi project, except for names that consist only of
	// dots.
	projectNamePattern = regexp.MustCompile(`^[A-Za-z0-9_.-]*[A-Za-z0-9_-][A-Za-z0-9_.-]*$`)
	// defaultBackendPattern matches the state directory that `warren init` chooses, in the home directory of any
	// user.
	defaultBackendPattern = regexp.MustCompile(`^file:///(?:.*/)?\.warren/([A-Za-z0-9_.-]+-[a-z0-9]+)$`)
)

// reviewProject checks the archive's Pulumi.yaml. If that file has the default state directory in some
// user's home, reviewProject rewrites the path to be in this user's home. The error text has no subject,
// because the caller puts the file name in front of it.
func (u *UnpackPlan) reviewProject(archived project.File) error {
	backend := archived.Backend.URL
	match := defaultBackendPattern.FindStringSubmatch(backend)
	if match != nil {
		localBackend := (&url.URL{Scheme: "file", Path: filepath.Join(project.Home(), match[1])}).String()
		u.contents[projectFile] = bytes.ReplaceAll(u.contents[projectFile], []byte(backend), []byte(localBackend))
		backend = localBackend
	}
	var keys map[string]any
	if err := yaml.Unmarshal(u.contents[projectFile], &keys); err != nil {
		return fmt.Errorf("is invalid: %q", err.Error())
	}
	if !projectNamePattern.MatchString(archived.Name) {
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
		u.addRisk("It stores Pulumi's state in %q.", project.WithoutCredentials(backend))
	}
	return nil
}

var (
	// settingKeyPattern matches a key in a stack file, and captures its optional namespace and its name.
	settingKeyPattern = regexp.MustCompile(`^(?:([A-Za-z0-9_.][A-Za-z0-9_.-]*):)?([A-Za-z][A-Za-z0-9]*)$`)
	// builtImagePattern matches the images that images/build creates.
	builtImagePattern = regexp.MustCompile(`^` + topology.ImagePrefix + `[a-z]+:[0-9][0-9.]*$`)
	// riskySettings lists the settings that add code to the containers, write to the host, or make the engine
	// connect to other machines.
	riskySettings = []string{
		"pluginFiles", "files", "advancedConfig", "logDriver", "logOptions", "dataDirectory",
	}
	// reviewedSettings are the settings whose values reviewStack inspects. An encrypted value cannot be
	// inspected, so it counts as a risk.
	reviewedSettings = []string{"image", "haproxyImage", "monitoring", "hosts"}
)

// reviewStack determines the images and hosts of the stack, and the risks of the settings that come from
// the archive's stack file.
func (u *UnpackPlan) reviewStack(
	ctx context.Context, p project.File, stackFile string, archived []byte, hosts []string,
) error {
	text, isNew := u.contents[stackFile]
	if !isNew {
		var err error
		text, err = os.ReadFile(filepath.Join(u.Root, stackFile))
		if err != nil {
			return err
		}
		if len(hosts) > 0 && !reflect.DeepEqual(hostsIn(text), hostsIn(archived)) {
			return fmt.Errorf("%s already exists, with other hosts: enter the new hosts in that file, or remove "+
				"the file", stackFile)
		}
	}
	if _, err := stackfile.WithoutSecretsProvider(text); err != nil {
		return fmt.Errorf("%s is invalid: %q", stackFile, err.Error())
	}
	s, risks, err := parseStackFile(p, text, isNew)
	if err != nil {
		return fmt.Errorf("%s is invalid: %q", stackFile, err.Error())
	}
	u.Images = s.Images(u.release)
	u.Hosts, err = s.Hosts()
	if err != nil {
		return fmt.Errorf("%s is invalid: %w", stackFile, err)
	}
	u.Risks = append(u.Risks, risks...)
	if !isNew {
		return nil
	}
	for _, image := range u.Images {
		if !topology.IsOfficialImage(image) && !builtImagePattern.MatchString(image) {
			u.addRisk("It runs the image %q, which is not an official one.", image)
		}
	}
	for i, host := range u.Hosts {
		var requestedHost topology.Host
		if i < len(hosts) {
			requestedHost, err = scaffold.ParseHost(ctx, hosts[i])
			if err != nil {
				return err
			}
		}
		if host.Engine != requestedHost.Engine || host.Address != requestedHost.Address {
			u.addRisk("It deploys to the engine at %q.", host.Engine)
		}
		if len(host.SSHOptions) > 0 {
			u.runsCommands = true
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

// parseStackFile parses a stack file, and describes its risks other than images and hosts. If the file
// already exists in the project (isNew is false), only its encrypted settings can be risks, because a
// restore takes their values from the archive.
func parseStackFile(
	p project.File, text []byte, isNew bool,
) (s stackfile.Settings, risks []string, err error) {
	var file struct {
		Config map[string]any
		Other  map[string]any `yaml:",inline"`
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		return s, nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(file.Other)) {
		isDefault := key == "encryptionsalt" || key == "secretsprovider" && file.Other[key] == "passphrase"
		if isNew && !isDefault {
			risks = append(risks, fmt.Sprintf("It sets %q in the stack file.", key))
		}
	}

	encrypted := map[any]bool{}
	for _, path := range stackfile.SecurePaths(text) {
		encrypted[path[0]] = true
	}
	s = stackfile.Settings{Project: p.Name, Standalone: p.IsStandalone(), Values: map[string]string{}}
	for _, key := range slices.Sorted(maps.Keys(file.Config)) {
		match := settingKeyPattern.FindStringSubmatch(key)
		var namespace, name string
		if match != nil {
			namespace, name = match[1], match[2]
		}
		if namespace == "" {
			namespace = p.Name
		}
		isWarrenSetting := match != nil && namespace != "docker" && namespace != "pulumi" &&
			(namespace+":" == stackconfig.Namespace || namespace == p.Name)
		_, repeated := s.Values[stackconfig.Namespace+name]
		unreviewable := encrypted[key] && slices.Contains(reviewedSettings, name)
		risky := !isWarrenSetting || repeated || unreviewable || slices.Contains(riskySettings, name)
		if risky && (isNew || encrypted[key]) {
			risks = append(risks, fmt.Sprintf("It sets %q in the stack file.", key))
		}
		if !isWarrenSetting || encrypted[key] {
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
		s.Values[stackconfig.Namespace+name] = value
	}
	return s, risks, nil
}

// Write creates the missing files. It cannot write outside the project, even through a symbolic link.
//
// signed reports whether the archive has a valid signature. If the files have risks that a signature does not
// excuse, or there is no signature, Write changes nothing unless confirmTrust accepts the risks.
func (u *UnpackPlan) Write(signed bool, confirmTrust func(risks []string) error) error {
	if u.runsCommands || len(u.Risks) > 0 && !signed {
		if err := confirmTrust(u.Risks); err != nil {
			return err
		}
	}
	root, err := os.OpenRoot(u.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range u.Files {
		if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
			return err
		}
		// A second run keeps existing files, so it would not repair a partly written file. The files are
		// private, because definitions can contain password hashes, and settings can contain secrets.
		if err := atomicfile.WriteIn(root, name, u.contents[name], 0o600); err != nil {
			return err
		}
	}
	return nil
}

// hostsIn returns the value of warren:hosts in a stack file.
func hostsIn(file []byte) any {
	var parsed struct{ Config map[string]any }
	_ = yaml.Unmarshal(file, &parsed) // An invalid file has no hosts.
	return parsed.Config[stackconfig.Namespace+"hosts"]
}

// withHosts returns a stack file in which the engine and address of each host are replaced.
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
		return nil, fmt.Errorf("cannot read the archive's stack file: %w", err)
	}
	list := field(field(document.Content[0], "config"), stackconfig.Namespace+"hosts").Content
	if len(list) != len(hosts) {
		return nil, fmt.Errorf("the stack had %s, and --host names %d", english.Plural(len(list), "host"),
			len(hosts))
	}
	for i, spec := range hosts {
		host, err := scaffold.ParseHost(ctx, spec)
		if err != nil {
			return nil, err
		}
		field(list[i], "engine").Value = host.Engine
		field(list[i], "address").Value = host.Address
	}
	return stackfile.EncodeYAML(&document)
}
