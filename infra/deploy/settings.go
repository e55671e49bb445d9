package deploy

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

// settings contains the few stack settings that matter before the Pulumi program runs. They are read
// individually and are not validated, so that a stack with an invalid file can still be destroyed. The
// program reports any problems.
type settings struct {
	// project is the name of the Pulumi project.
	project string
	// standalone reports whether the project was created by `warren init`, instead of being a clone of
	// Warren's repository.
	standalone bool
	// values contains the unencrypted settings of the stack file, by full keys such as "warren:image".
	values map[string]string
	// engineMayBeSetElsewhere reports whether docker:host may be set although it is not in values. That is the
	// case if it is encrypted, or is set in a Pulumi environment or in Pulumi.yaml.
	engineMayBeSetElsewhere bool
}

// engineKey is the setting that contains the address of the Docker engine.
const engineKey = "docker:host"

// readSettings reads the stack file, which may be missing, and applies overrides as `pulumi up --config
// key=value` does.
func readSettings(root, stack string, overrides []string) (settings, error) {
	pulumiProject, err := workspace.LoadProject(filepath.Join(root, "Pulumi.yaml"))
	if err != nil {
		return settings{}, err
	}
	file, err := workspace.LoadProjectStack(nil, pulumiProject, filepath.Join(root, project.StackFile(stack)))
	if err != nil {
		return settings{}, err
	}
	_, setInProject := pulumiProject.Config[engineKey]
	s := settings{
		project: pulumiProject.Name.String(), values: map[string]string{},
		standalone: pulumiProject.Runtime.Name() == project.Runtime,
		engineMayBeSetElsewhere: setInProject || file.Environment != nil ||
			file.Config[config.MustParseKey(engineKey)].Secure(),
	}
	for key, value := range file.Config {
		if value.Secure() {
			continue
		}
		s.values[key.String()], err = value.Value(config.NopDecrypter)
		if err != nil {
			return settings{}, err
		}
	}
	for _, setting := range overrides {
		key, value, ok := strings.Cut(setting, "=")
		if !ok {
			return settings{}, fmt.Errorf("--config %s: expected key=value", key)
		}
		if !strings.Contains(key, ":") {
			key = s.project + ":" + key
		}
		// An override is meant for one run, but Pulumi would store the protection setting in its state, where it
		// would outlast the run.
		if strings.HasSuffix(key, ":protect") {
			return settings{}, fmt.Errorf("--config %s: write this setting into %s", setting, project.StackFile(stack))
		}
		s.values[key] = value
	}
	// A setting may also be written in the project's namespace. Copy it to Warren's namespace, which is the
	// only place where get looks.
	for name, key := range stackconfig.Keys(s.project, s.values) {
		s.values[stackconfig.Namespace+name] = s.values[key]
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
	s, err := readSettings(root, stack, nil)
	if err != nil {
		return nil, false
	}
	config, _ := stackconfig.Decode(s.warrenSettings()) // The Pulumi program reports invalid settings.
	return config.Application, config.Application != nil
}

// get returns the Warren setting with the given name, such as "image", or "" if it is not set or is
// encrypted.
func (s settings) get(name string) string { return s.values[stackconfig.Namespace+name] }

// warrenSettings returns Warren's settings, keyed by their names without a namespace. Encrypted settings
// are not included.
func (s settings) warrenSettings() map[string]string {
	values := map[string]string{}
	for name, key := range stackconfig.Keys(s.project, s.values) {
		values[name] = s.values[key]
	}
	return values
}

// checkTLSDefault returns an error if the default of warren:tls would turn away the clients of the cluster
// in a saved state.
func (s settings) checkTLSDefault(saved state) error {
	config, _ := stackconfig.Decode(s.warrenSettings()) // The Pulumi program reports invalid settings.
	return stackconfig.CheckTLSDefault(config, saved.lastDeployment().TLS)
}

// protected reports whether the stack is protected. A stack is protected unless its file sets
// warren:protect to false.
func (s settings) protected() bool {
	protect, err := strconv.ParseBool(s.get("protect"))
	return err != nil || protect
}

// hosts returns the hosts that the stack is spread over.
func (s settings) hosts() (hosts []topology.Host, err error) {
	if err := json.Unmarshal([]byte(cmp.Or(s.get("hosts"), "null")), &hosts); err != nil {
		return nil, fmt.Errorf("warren:hosts: %w", err)
	}
	return hosts, nil
}

// images returns all images that the stack needs.
func (s settings) images() []string {
	c := topology.Config{
		Image: s.get("image"), HAProxyImage: s.get("haproxyImage"), VirtualAddress: s.get("virtualAddress"),
	}
	m := &c.Monitoring
	_ = json.Unmarshal([]byte(s.get("monitoring")), m) // The Pulumi program reports an invalid value.
	c.Image = cmp.Or(c.Image, topology.OfficialImage)
	c.HAProxyImage = cmp.Or(c.HAProxyImage, topology.OfficialHAProxyImage)
	m.PrometheusImage = cmp.Or(m.PrometheusImage, topology.OfficialPrometheusImage)
	m.AlertmanagerImage = cmp.Or(m.AlertmanagerImage, topology.OfficialAlertmanagerImage)
	return (&topology.Cluster{Config: c}).Images()
}
