package project

import (
	"cmp"
	"context"
	"crypto/sha1"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// FallbackStack is the stack that commands use if nothing else determines one.
const FallbackStack = "dev"

// StackVariable is the environment variable that overrides the stack that is selected in Pulumi.
const StackVariable = "PULUMI_STACK"

// DefaultStack returns the stack that a command acts on if none is named: the stack that is selected in
// Pulumi, or else the project's only stack, or else [FallbackStack].
func DefaultStack(ctx context.Context, root string) string {
	if selected := selectedStack(ctx, root); selected != "" {
		return selected
	}
	if stacks := Stacks(root); len(stacks) == 1 {
		return stacks[0]
	}
	return FallbackStack
}

// selectedStack returns the stack that PULUMI_STACK or `pulumi stack select` has selected, or "" if there is
// none. If PULUMI_STACK may refer to another organization or project, its value is returned in full, so that
// it is not mistaken for this project's stack of the same name.
func selectedStack(ctx context.Context, root string) string {
	if name := os.Getenv(StackVariable); name != "" {
		// A self-managed backend has only one organization, which is called "organization".
		return strings.TrimPrefix(name, "organization/"+Read(root).Name+"/")
	}
	name := readSelection(ctx, root)
	return name[strings.LastIndex(name, "/")+1:]
}

// readSelection reads the selected stack from Pulumi's workspace file. Asking Pulumi would make every command
// wait for the backend, even a command that does not need the state.
func readSelection(ctx context.Context, root string) string {
	var env map[string]string
	if !Read(root).HasCustomProgram() {
		env = Env(ctx, root)
	}
	userHome, _ := os.UserHomeDir() // Without a home directory, the file is not found.
	pulumiHome := cmp.Or(env["PULUMI_HOME"], os.Getenv("PULUMI_HOME"), filepath.Join(userHome, ".pulumi"))
	pathHash := sha1.Sum([]byte(filepath.Join(root, "Pulumi.yaml")))
	name := fmt.Sprintf("%s-%x-workspace.json", Read(root).Name, pathHash)
	text, err := os.ReadFile(filepath.Join(pulumiHome, "workspaces", name))
	if err != nil {
		return ""
	}

	// Recent versions of Pulumi store a selection for each backend URL, and older ones store only one.
	var selection struct {
		Stack  string
		Stacks map[string]string
	}
	if err := json.Unmarshal(text, &selection); err != nil {
		return "" // Pulumi reports an invalid file.
	}
	backend := cmp.Or(env["PULUMI_BACKEND_URL"], Backend(root))
	if backend == "" && len(selection.Stacks) == 1 {
		// The project uses the backend that Pulumi is logged in to.
		return slices.Collect(maps.Values(selection.Stacks))[0]
	}
	return cmp.Or(selection.Stacks[backend], selection.Stack)
}
