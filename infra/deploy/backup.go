package deploy

import (
	"context"
	"encoding/json"
	"errors"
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
