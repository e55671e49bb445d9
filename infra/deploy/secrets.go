package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"warren/infra/stackfile"
)

// DecryptSecrets returns the plain text of the encrypted values in a stack file, keyed by the paths of
// their settings (see stackfile.FormatConfigPath). file is the content of the stack file.
func (s *Stack) DecryptSecrets(ctx context.Context, file []byte) (map[string]string, error) {
	secrets := map[string]string{}
	paths := stackfile.SecurePaths(file)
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
			key = s.settings.Project + ":" + key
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
		secrets[stackfile.FormatConfigPath(path)] = fmt.Sprint(value)
	}
	return secrets, nil
}

// ErrOtherKey means that the secrets in the stack file were encrypted with another key than the state.
var ErrOtherKey = errors.New("the stack file was encrypted with another key")

// CheckSecretSettings returns an error if Pulumi cannot decrypt the secrets in the stack file.
func (s *Stack) CheckSecretSettings(ctx context.Context) error {
	_, err := s.pulumi(ctx, s.workDir, nil, "config", "--show-secrets", "--stack", s.reference)
	if err != nil && strings.Contains(err.Error(), "message authentication failed") {
		return ErrOtherKey
	}
	return err
}
