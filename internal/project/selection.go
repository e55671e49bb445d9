package project

import (
	"cmp"
	"context"
	"crypto/sha1"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/workspace"
)

// FallbackStack is the stack that commands use if nothing else determines one.
const FallbackStack = "dev"

// StackVariable is the environment variable that overrides the stack that is selected in Pulumi.
const StackVariable = "PULUMI_STACK"

// ShortName returns a stack's name without its organization and project, such as "dev" for "acme/warren/dev".
// Files and Docker objects are named after it.
func ShortName(stack string) string { return stack[strings.LastIndex(stack, "/")+1:] }

// DefaultStack returns the stack that a command acts on if none is named: the stack that is selected in
// Pulumi, or else the project's only stack, or else [FallbackStack]. The name may be qualified.
func DefaultStack(ctx context.Context, root string) string {
	return cmp.Or(ChosenStack(ctx, root), FallbackStack)
}

// ChosenStack is like [DefaultStack], but returns "" instead of falling back.
func ChosenStack(ctx context.Context, root string) string {
	if selected := cmp.Or(os.Getenv(StackVariable), readSelection(ctx, root)); selected != "" {
		return selected
	}
	if stacks := Stacks(root); len(stacks) == 1 {
		return stacks[0]
	}
	return ""
}

// readSelection reads the selected stack from Pulumi's workspace file. Asking Pulumi would make every command
// wait for the backend, even a command that does not need the state.
func readSelection(ctx context.Context, root string) string {
	pulumiHome, err := workspace.GetPulumiHomeDir()
	if err != nil {
		return "" // Pulumi reports that it has no home directory.
	}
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
	selected := cmp.Or(selection.Stacks[Backend(ctx, root)], selection.Stack)
	// A self-managed backend has only one organization, so this prefix would only make messages longer.
	return strings.TrimPrefix(selected, "organization/"+Read(root).Name+"/")
}
