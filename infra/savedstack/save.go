// Package savedstack converts between a stack and the entries that describe it in an archive: the project's
// files, the Pulumi state and the secret settings.
package savedstack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"warren/infra/deploy"
	"warren/infra/pulumistate"
	"warren/infra/stackfile"
	"warren/internal/project"
	"warren/topology/stackconfig"
)

// These are the names of the entries in which a backup archive stores the stack. Secrets are stored without
// Pulumi's encryption, because the archive is itself encrypted, and the Pulumi passphrase may be lost
// together with the machine.
const (
	// savedProjectDir is the directory that contains the project's files.
	savedProjectDir = "project/"
	// StateFile contains Pulumi's state.
	StateFile = "state.json"
	// SecretsFile contains the values of the secret settings, keyed by their paths in the form that
	// `pulumi config set --path` accepts.
	SecretsFile = "secrets.json"
)

// Save returns the files that [PlanUnpack] and package restore need to recreate the stack, keyed by
// relative path. It also returns a description of everything that these files omit.
func Save(ctx context.Context, s *deploy.Stack) (files map[string][]byte, omissions []string, err error) {
	// A backup during an unfinished restore could miss messages that are not in their queues yet.
	if err := s.CheckRestored(); err != nil {
		return nil, nil, err
	}

	files = map[string][]byte{}
	// The Pulumi program reports invalid settings.
	config, _ := stackconfig.Decode(s.Settings().WarrenSettings())
	names := slices.Concat([]string{"Pulumi.yaml", project.StackFile(s.Name()), ".gitignore"},
		config.PluginFiles,
		config.Monitoring.RuleFiles)
	files[StateFile], err = s.ExportWithSecrets(ctx)
	if err != nil {
		return nil, nil, err
	}
	st, err := pulumistate.Parse(files[StateFile])
	if err != nil {
		return nil, nil, err
	}

	names = append(names, st.DefinitionsFiles()...)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		name = filepath.ToSlash(filepath.Clean(name))
		if !isRestorable(name, s.Name()) {
			omissions = append(omissions,
				fmt.Sprintf("The file %s, because a restore only writes %s.", name, restorableFilesDescription))
			continue
		}
		text, readErr := os.ReadFile(filepath.Join(s.Root(), name))
		if readErr == nil {
			files[savedProjectDir+name] = text
		} else if name != ".gitignore" {
			omissions = append(omissions, fmt.Sprintf("The file %s, which cannot be read.", name))
		}
	}
	if len(config.Hosts) > 0 {
		omissions = append(omissions, "The keys that you use to connect to the hosts.")
	}

	secrets, err := s.DecryptSecrets(ctx, files[savedProjectDir+project.StackFile(s.Name())])
	if err != nil {
		return nil, nil, err
	}
	files[SecretsFile], err = json.Marshal(secrets)
	return files, omissions, err
}

// Secrets returns the archive's values for the settings that are encrypted in the stack file.
func Secrets(s *deploy.Stack, stackFiles map[string][]byte) (map[string]string, error) {
	file, err := os.ReadFile(filepath.Join(s.Root(), project.StackFile(s.Name())))
	if err != nil {
		return nil, err
	}
	var saved map[string]string
	if err := json.Unmarshal(stackFiles[SecretsFile], &saved); err != nil {
		return nil, fmt.Errorf("reading the archive's secrets: %w", err)
	}

	needed := map[string]string{}
	var problems []error
	for _, path := range stackfile.SecurePaths(file) {
		key := stackfile.FormatConfigPath(path)
		value, found := saved[key]
		if !found {
			problems = append(problems, fmt.Errorf("%s contains the secret %s, which is missing from the archive: "+
				"remove it, and set it again after the restore", project.StackFile(s.Name()), key))
		}
		needed[key] = value
	}
	return needed, errors.Join(problems...)
}
