package stackfile

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// SecurePaths returns the path of each encrypted value in a stack file. A path consists of map keys and
// list indexes.
func SecurePaths(content []byte) (paths [][]any) {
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

// FormatConfigPath formats a path for `pulumi config set --path`.
func FormatConfigPath(path []any) string {
	text := fmt.Sprint(path[0])
	for _, step := range path[1:] {
		if key, ok := step.(string); ok {
			step = strconv.Quote(key)
		}
		text += fmt.Sprintf("[%v]", step)
	}
	return text
}

// WithoutSecretsProvider removes the keys that describe how a stack file's secrets were encrypted. It
// returns the same text if the file contains none of them, and fails if removing them would change other
// settings.
func WithoutSecretsProvider(text []byte) ([]byte, error) {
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
	shortened, err := EncodeYAML(&document)
	if err != nil {
		return nil, err
	}
	got := map[string]any{}
	if err := yaml.Unmarshal(shortened, &got); err != nil || !reflect.DeepEqual(want, got) {
		return nil, fmt.Errorf("%s must not be part of an anchor or of a merge key", strings.Join(keys, ", "))
	}
	return shortened, nil
}

// EncodeYAML encodes a stack file with the indentation that Pulumi uses.
func EncodeYAML(document *yaml.Node) ([]byte, error) {
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(document); err != nil {
		return nil, err
	}
	return text.Bytes(), nil
}
