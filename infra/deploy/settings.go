package deploy

import (
	"cmp"
	"encoding/json"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource/config"
	"github.com/pulumi/pulumi/sdk/v3/go/common/workspace"

	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

// settings are what a stack's file says, by full key such as "warren:image", without what is encrypted.
type settings map[string]string

// settingsOf reads the settings as `pulumi up` does that is given flags such as --config key=value.
func settingsOf(root, stack string, flags ...string) (settings, error) {
	project, file, err := load(root, stack)
	if err != nil {
		return nil, err
	}
	values := settings{}
	for key, value := range file.Config {
		if value.Secure() {
			continue
		}
		if values[key.String()], err = value.Value(config.NopDecrypter); err != nil {
			return nil, err
		}
	}
	for _, setting := range configFlags(flags) {
		key, value, _ := strings.Cut(setting, "=")
		if !strings.Contains(key, ":") {
			key = project.Name.String() + ":" + key
		}
		values[key] = value
	}
	for key, alias := range stackconfig.Aliases(project.Name.String(), values) {
		values[key] = values[alias]
	}
	return values, nil
}

// load reads the project's file and the stack's, which may be missing.
func load(root, stack string) (*workspace.Project, *workspace.ProjectStack, error) {
	described, err := workspace.LoadProject(filepath.Join(root, "Pulumi.yaml"))
	if err != nil {
		return nil, nil, err
	}
	file, err := workspace.LoadProjectStack(nil, described, filepath.Join(root, project.StackFile(stack)))
	return described, file, err
}

// hidden tells whether a setting may have a value that settingsOf does not read: the stack's file has it
// encrypted or names an environment of Pulumi's, or the project's file has it.
func hidden(root, stack, name string) bool {
	project, file, err := load(root, stack)
	if err != nil {
		return false
	}
	_, ofProject := project.Config[name]
	return file.Config[config.MustParseKey(name)].Secure() || file.Environment != nil || ofProject
}

// configFlags are the settings among the flags of `pulumi up`: key=value.
func configFlags(flags []string) []string {
	var all []string
	for i, flag := range flags {
		setting, found := strings.CutPrefix(flag, "--config=")
		if (flag == "--config" || flag == "-c") && i+1 < len(flags) {
			setting, found = flags[i+1], true
		}
		if found && strings.Contains(setting, "=") {
			all = append(all, setting)
		}
	}
	return all
}

// takeFlag takes a flag that Pulumi does not know out of flags, and tells whether it was there.
func takeFlag(flags []string, own string) (others []string, given bool) {
	others = slices.DeleteFunc(slices.Clone(flags), func(flag string) bool { return flag == own })
	return others, len(others) < len(flags)
}

// monitoringFlag gives a stack a Prometheus for one deployment.
const monitoringFlag = "--monitoring"

// Flags returns flags of `pulumi up`, given these or --monitoring. That leaves settings alone that turn
// monitoring on: a flag of Pulumi's replaces them all.
func Flags(root, stack string, flags []string) ([]string, error) {
	others, given := takeFlag(flags, monitoringFlag)
	if !given {
		return flags, nil
	}
	settings, err := settingsOf(root, stack, others...)
	if err != nil {
		return nil, err
	}
	if on, err := strconv.ParseBool(cmp.Or(settings["warren:monitoring"], "false")); err == nil && !on {
		others = append(others, "--config", "warren:monitoring=true")
	}
	return others, nil // what is wrong with the setting is for the program to tell
}

// Images returns the images that a stack of the project in root needs and that images/build makes, by the
// names that it takes: "rabbitmq:4.3". Images of others are theirs to provide. Flags are those of `pulumi
// up`.
func Images(root, stack string, flags ...string) ([]string, error) {
	if err := requireFile(root, stack); err != nil {
		return nil, err
	}
	settings, err := settingsOf(root, stack, flags...)
	if err != nil {
		return nil, err
	}
	var own []string
	for _, image := range settings.images() {
		if name, ok := strings.CutPrefix(image, topology.ImagePrefix); ok {
			own = append(own, name)
		}
	}
	return own, nil
}

// images are all images that the stack needs.
func (s settings) images() []string {
	images := []string{
		cmp.Or(s["warren:image"], topology.DefaultImage),
		cmp.Or(s["warren:haproxyImage"], topology.DefaultHAProxyImage),
	}
	if s["warren:virtualAddress"] != "" {
		images = append(images, topology.KeepalivedImage)
	}
	var monitoring stackconfig.MonitoringConfig // what is wrong with it is for the program to tell
	if json.Unmarshal([]byte(s["warren:monitoring"]), &monitoring) == nil && monitoring.Enabled &&
		monitoring.Remote == "" {
		images = append(images, cmp.Or(monitoring.PrometheusImage, topology.DefaultPrometheusImage),
			cmp.Or(monitoring.AlertmanagerImage, topology.DefaultAlertmanagerImage), monitoring.GrafanaImage)
	}
	return slices.DeleteFunc(images, func(image string) bool { return image == "" })
}
