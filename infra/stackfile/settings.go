// Package stackfile reads and edits Pulumi.<stack>.yaml without running Pulumi.
package stackfile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource/config"
	"github.com/pulumi/pulumi/sdk/v3/go/common/workspace"

	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

// Settings contains the few stack settings that matter before the Pulumi program runs. They are read
// individually and are not validated, so that a stack with an invalid file can still be destroyed. The
// program reports any problems.
type Settings struct {
	// Project is the name of the Pulumi project.
	Project string
	// Standalone reports whether the project was created by `warren init`, instead of being a clone of
	// Warren's repository.
	Standalone bool
	// Values contains the unencrypted settings of the stack file, by full keys such as "warren:image".
	Values map[string]string
	// EngineMayBeSetElsewhere reports whether docker:host may be set although it is not in values. That is the
	// case if it is encrypted, or is set in a Pulumi environment or in Pulumi.yaml.
	EngineMayBeSetElsewhere bool
	// IsImageEncrypted reports whether warren:image is set, but is missing from Values because it is encrypted.
	IsImageEncrypted bool
}

// EngineKey is the setting that contains the address of the Docker engine.
const EngineKey = "docker:host"

// Read reads the stack file, which may be missing, and applies overrides as `pulumi up --config
// key=value` does.
func Read(root, stack string, overrides []string) (Settings, error) {
	pulumiProject, err := workspace.LoadProject(filepath.Join(root, "Pulumi.yaml"))
	if err != nil {
		return Settings{}, err
	}
	file, err := workspace.LoadProjectStack(nil, pulumiProject, filepath.Join(root, project.StackFile(stack)))
	if err != nil {
		return Settings{}, err
	}
	_, setInProject := pulumiProject.Config[EngineKey]
	s := Settings{
		Project: pulumiProject.Name.String(), Values: map[string]string{},
		Standalone: pulumiProject.Runtime.Name() == project.Runtime,
		EngineMayBeSetElsewhere: setInProject || file.Environment != nil ||
			file.Config[config.MustParseKey(EngineKey)].Secure(),
	}
	for key, value := range file.Config {
		if value.Secure() {
			s.IsImageEncrypted = s.IsImageEncrypted || key.Name() == "image"
			continue
		}
		s.Values[key.String()], err = value.Value(config.NopDecrypter)
		if err != nil {
			return Settings{}, err
		}
	}
	for _, setting := range overrides {
		key, value, ok := strings.Cut(setting, "=")
		if !ok {
			return Settings{}, fmt.Errorf("--config %s: expected key=value", key)
		}
		if !strings.Contains(key, ":") {
			key = s.Project + ":" + key
		}
		// An override is meant for one run, but Pulumi would store the protection setting in its state, where it
		// would outlast the run.
		if strings.HasSuffix(key, ":protect") {
			return Settings{}, fmt.Errorf("--config %s: write this setting into %s", setting, project.StackFile(stack))
		}
		s.Values[key] = value
	}
	// A setting may also be written in the project's namespace. Copy it to Warren's namespace, which is the
	// only place where get looks.
	for name, key := range stackconfig.Keys(s.Project, s.Values) {
		s.Values[stackconfig.Namespace+name] = s.Values[key]
	}
	return s, nil
}

// DefinitionsFiles returns the value of warren:application in the file of a stack, whose project is in dir or
// one of its parents. It reports false if there is no such setting, or if the project has a Pulumi program of
// its own, which need not use the setting.
func DefinitionsFiles(dir, stack string) (files []string, isSet bool) {
	root, err := project.Find(dir)
	if err != nil || project.Read(root).HasCustomProgram() {
		return nil, false
	}
	s, err := Read(root, stack, nil)
	if err != nil {
		return nil, false
	}
	config, _ := stackconfig.Decode(s.WarrenSettings()) // The Pulumi program reports invalid settings.
	return config.Application, config.Application != nil
}

// Get returns the Warren setting with the given name, such as "image", or "" if it is not set or is
// encrypted.
func (s Settings) Get(name string) string { return s.Values[stackconfig.Namespace+name] }

// WarrenSettings returns Warren's settings, keyed by their names without a namespace. Encrypted settings
// are not included.
func (s Settings) WarrenSettings() map[string]string {
	values := map[string]string{}
	for name, key := range stackconfig.Keys(s.Project, s.Values) {
		values[name] = s.Values[key]
	}
	return values
}

// Protected reports whether the stack is protected. A stack is protected unless its file sets
// warren:protect to false.
func (s Settings) Protected() bool {
	protect, err := strconv.ParseBool(s.Get("protect"))
	return err != nil || protect
}

// Hosts returns the hosts that the stack is spread over.
func (s Settings) Hosts() (hosts []topology.Host, err error) {
	if err := json.Unmarshal([]byte(cmp.Or(s.Get("hosts"), "null")), &hosts); err != nil {
		return nil, fmt.Errorf("warren:hosts: %w", err)
	}
	return hosts, nil
}

// Images returns all images that the stack needs, beginning with that of RabbitMQ. deployed is the release
// that the stack runs; see [topology.ImageFor].
func (s Settings) Images(deployed string) []string {
	c := topology.Config{
		Image: s.Get("image"), Series: s.Get("series"),
		HAProxyImage: s.Get("haproxyImage"), VirtualAddress: s.Get("virtualAddress"),
	}
	m := &c.Monitoring
	_ = json.Unmarshal([]byte(s.Get("monitoring")), m) // The Pulumi program reports an invalid value.
	c.Image = topology.ImageFor(c, deployed)
	c.HAProxyImage = cmp.Or(c.HAProxyImage, topology.OfficialHAProxyImage)
	m.PrometheusImage = cmp.Or(m.PrometheusImage, topology.OfficialPrometheusImage)
	m.AlertmanagerImage = cmp.Or(m.AlertmanagerImage, topology.OfficialAlertmanagerImage)
	return (&topology.Cluster{Config: c}).Images()
}
