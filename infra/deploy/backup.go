package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"warren/internal/project"
	"warren/topology/stackconfig"
)

// These are the names of the entries in which a backup archive stores the stack. Secrets are stored without
// Pulumi's encryption, because the archive is itself encrypted, and the Pulumi passphrase may be lost
// together with the machine.
const (
	// savedProjectDir is the directory that contains the project's files.
	savedProjectDir = "project/"
	// savedStateFile contains Pulumi's state.
	savedStateFile = "state.json"
	// savedSecretsFile contains the values of the secret settings, keyed by their paths in the form that
	// `pulumi config set --path` accepts.
	savedSecretsFile = "secrets.json"
)

// Save returns the files that [PlanUnpack] and [RestoreTarget] need to recreate the stack, keyed by
// relative path. It also returns a description of everything that these files omit.
func (s *Stack) Save(ctx context.Context) (files map[string][]byte, omissions []string, err error) {
	// A backup during an unfinished restore could miss messages that are not in their queues yet.
	if err := s.CheckRestored(); err != nil {
		return nil, nil, err
	}

	files = map[string][]byte{}
	config, _ := stackconfig.Decode(s.settings.warrenSettings()) // The Pulumi program reports invalid settings.
	names := slices.Concat([]string{"Pulumi.yaml", project.StackFile(s.name), ".gitignore"}, config.PluginFiles,
		config.Monitoring.RuleFiles)
	files[savedStateFile],
		err = s.pulumi(ctx, s.root, nil, "stack", "export", "--show-secrets", "--stack", s.reference)
	if err != nil {
		return nil, nil, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	st, err := parseState(files[savedStateFile])
	if err != nil {
		return nil, nil, err
	}

	names = append(names, st.definitionsFiles()...)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		name = filepath.ToSlash(filepath.Clean(name))
		if !isRestorable(name, s.name) {
			omissions = append(omissions,
				fmt.Sprintf("The file %s, because a restore only writes %s.", name, restorableFilesDescription))
			continue
		}
		text, readErr := os.ReadFile(filepath.Join(s.root, name))
		if readErr == nil {
			files[savedProjectDir+name] = text
		} else if name != ".gitignore" {
			omissions = append(omissions, fmt.Sprintf("The file %s, which cannot be read.", name))
		}
	}
	if len(config.Hosts) > 0 {
		omissions = append(omissions, "The keys that you use to connect to the hosts.")
	}

	secrets, err := s.decryptSecrets(ctx, files[savedProjectDir+project.StackFile(s.name)])
	if err != nil {
		return nil, nil, err
	}
	files[savedSecretsFile], err = json.Marshal(secrets)
	return files, omissions, err
}

// definitionsFiles returns the paths of the definitions files that the stack was last deployed with.
func (st state) definitionsFiles() []string {
	var names []string
	for _, outputs := range st.outputs() {
		application, _ := outputs["application"].([]any)
		for _, name := range application {
			names = append(names, filepath.ToSlash(filepath.Clean(fmt.Sprint(name))))
		}
	}
	return names
}

// decryptSecrets returns the plain text of the encrypted values in a stack file, keyed by the paths of
// their settings (see formatConfigPath). file is the content of the stack file.
func (s *Stack) decryptSecrets(ctx context.Context, file []byte) (map[string]string, error) {
	secrets := map[string]string{}
	paths := securePaths(file)
	if len(paths) == 0 {
		return secrets, nil
	}

	var values map[string]struct{ Value, ObjectValue any }
	text, err := s.pulumi(ctx, s.root, nil, "config", "--show-secrets", "--json", "--stack", s.reference)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &values); err != nil {
		return nil, err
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
		secrets[formatConfigPath(path)] = fmt.Sprint(value)
	}
	return secrets, nil
}

// securePaths returns the path of each encrypted value in a stack file. A path consists of map keys and
// list indexes.
func securePaths(content []byte) (paths [][]any) {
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
	_ = yaml.Unmarshal(content, &parsed) // Pulumi reports an invalid file.
	walk(parsed.Config, nil)
	return paths
}

// formatConfigPath formats a path for `pulumi config set --path`.
func formatConfigPath(path []any) string {
	text := fmt.Sprint(path[0])
	for _, step := range path[1:] {
		if key, ok := step.(string); ok {
			step = strconv.Quote(key)
		}
		text += fmt.Sprintf("[%v]", step)
	}
	return text
}
