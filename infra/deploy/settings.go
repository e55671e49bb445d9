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

// settings are the few of a stack's settings that count before the program runs. They are read one by one:
// a stack whose file has mistakes can be destroyed, and the program says what is wrong.
type settings struct {
	// project is the name of the Pulumi project.
	project string
	// installed reports that `warren init` has made it.
	installed bool
	// values are what the stack's file says, by full key such as "warren:image", without what is encrypted.
	values map[string]string
	// engineHidden reports that docker:host may have a value that is not among these: it is encrypted, in an
	// environment of Pulumi's, or in the project's file.
	engineHidden bool
}

const engineKey = "docker:host"

// readSettings reads the stack's file, which may be missing, as `pulumi up --config key=value` does.
func readSettings(root, stack string, overrides []string) (settings, error) {
	described, err := workspace.LoadProject(filepath.Join(root, "Pulumi.yaml"))
	if err != nil {
		return settings{}, err
	}
	file, err := workspace.LoadProjectStack(nil, described, filepath.Join(root, project.StackFile(stack)))
	if err != nil {
		return settings{}, err
	}
	_, ofProject := described.Config[engineKey]
	s := settings{
		project: described.Name.String(), values: map[string]string{},
		installed:    described.Runtime.Name() == project.Runtime,
		engineHidden: ofProject || file.Environment != nil || file.Config[config.MustParseKey(engineKey)].Secure(),
	}
	for key, value := range file.Config {
		if value.Secure() {
			continue
		}
		if s.values[key.String()], err = value.Value(config.NopDecrypter); err != nil {
			return settings{}, err
		}
	}
	for _, setting := range overrides {
		key, value, ok := strings.Cut(setting, "=")
		if !ok {
			return settings{}, fmt.Errorf("--config %s: write key=value", key)
		}
		if !strings.Contains(key, ":") {
			key = s.project + ":" + key
		}
		if strings.HasSuffix(key, ":protect") { // Pulumi's state would keep it beyond this run
			return settings{}, fmt.Errorf("--config %s: write this setting into %s", setting, project.StackFile(stack))
		}
		s.values[key] = value
	}
	for name, key := range stackconfig.Keys(s.project, s.values) {
		s.values[stackconfig.Namespace+name] = s.values[key]
	}
	return s, nil
}

func (s settings) get(name string) string { return s.values[stackconfig.Namespace+name] }

// own returns Warren's settings by their names. Those that are only read from their encrypted form are
// missing.
func (s settings) own() map[string]string {
	own := map[string]string{}
	for name, key := range stackconfig.Keys(s.project, s.values) {
		own[name] = s.values[key]
	}
	return own
}

// protected reports whether the stack is protected. Only a file that says so lets it go unprotected.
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
	_ = json.Unmarshal([]byte(s.get("monitoring")), m) // the program says what is wrong with it
	if s.installed {
		c = stackconfig.ForProduction(c)
	}
	c.Image = cmp.Or(c.Image, topology.DefaultImage)
	c.HAProxyImage = cmp.Or(c.HAProxyImage, topology.DefaultHAProxyImage)
	m.PrometheusImage = cmp.Or(m.PrometheusImage, topology.DefaultPrometheusImage)
	m.AlertmanagerImage = cmp.Or(m.AlertmanagerImage, topology.DefaultAlertmanagerImage)
	return (&topology.Cluster{Config: c}).Images()
}
