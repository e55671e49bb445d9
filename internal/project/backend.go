package project

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/workspace"
)

// BackendVariable is the environment variable that overrides the project's backend and Pulumi's login.
const BackendVariable = "PULUMI_BACKEND_URL"

// Backend returns the URL of the backend that stores the project's state. As in Pulumi, this is
// PULUMI_BACKEND_URL, or else the backend in Pulumi.yaml, or else the login. Where Pulumi would ask the user
// to log in, it is Warren's fallback backend, a directory on this machine.
//
// The result is empty if the login cannot be read, which Pulumi reports as soon as it runs.
func Backend(ctx context.Context, root string) string {
	if backend, chosen := chosenBackend(root); chosen {
		return backend
	}
	if os.Getenv("PULUMI_ACCESS_TOKEN") != "" {
		// Pipelines use Pulumi Cloud with only a token, and without `pulumi login`.
		return cmp.Or(os.Getenv("PULUMI_API"), "https://api.pulumi.com")
	}
	return "file://" + fallbackDir(ctx, root)
}

// chosenBackend returns the backend that the user has named. It reads the login with Pulumi's SDK, because
// `pulumi whoami` waits for the backend, and starts to log in if there is no login.
func chosenBackend(root string) (backend string, chosen bool) {
	if backend := cmp.Or(os.Getenv(BackendVariable), Read(root).Backend.URL); backend != "" {
		return backend, true
	}
	login, err := workspace.GetStoredCredentials()
	if err != nil {
		return "", true // An unreadable login must not be mistaken for no login.
	}
	return login.Current, login.Current != ""
}

// fallbackDir returns the directory of the fallback backend.
func fallbackDir(ctx context.Context, root string) string {
	return filepath.Join(dataDir(ctx, root), "state")
}

// UsesFallbackBackend reports whether [Backend] is the directory that Warren provides for users who have no
// login.
func UsesFallbackBackend(ctx context.Context, root string) bool {
	backend := AbsoluteBackend(root, Backend(ctx, root))
	return strings.TrimSuffix(backend, "/") == "file://"+fallbackDir(ctx, root)
}

// DescribeBackend returns a result of [Backend] in a form that can be used in messages.
func DescribeBackend(backend string) string {
	return cmp.Or(WithoutCredentials(backend), "the backend that Pulumi is logged in to")
}

// OtherBackendAdvice explains how to reach a stack that was not deployed with the current backend.
func OtherBackendAdvice(ctx context.Context, root, stack string) string {
	dir := fallbackDir(ctx, root)
	file := filepath.Join(dir, ".pulumi", "stacks", Read(root).Name, ShortName(stack)+".json")
	if exists(file) && !UsesFallbackBackend(ctx, root) {
		return fmt.Sprintf("A stack %s was created here without a Pulumi login. To use it, set %s=%q",
			ShortName(stack), BackendVariable, "file://"+dir)
	}
	remedy := "select its backend with `pulumi login` or " + BackendVariable
	if os.Getenv(BackendVariable) == "" && Read(root).Backend.URL != "" {
		remedy = "set " + BackendVariable // A login would not override Pulumi.yaml.
	}
	return "If the stack was deployed from another directory or with another backend, change to that " +
		"directory, or " + remedy
}

// AbsoluteBackend resolves a URL such as file://./state against the project directory. It returns any other
// URL unchanged.
func AbsoluteBackend(root, backend string) string {
	dir, isFile := BackendDir(backend)
	if !isFile || filepath.IsAbs(dir) {
		return backend
	}
	absolute := "file://" + filepath.Join(root, dir)
	if _, query, found := strings.Cut(backend, "?"); found {
		return absolute + "?" + query
	}
	return absolute
}

// BackendDir returns the directory of a file:// backend. It returns false for any other backend.
func BackendDir(backend string) (dir string, ok bool) {
	address, err := url.Parse(backend)
	if err != nil || address.Scheme != "file" {
		return "", false
	}
	// URLs such as file://~ and file://./state are parsed as having a host.
	dir = filepath.FromSlash(address.Host + address.Path)
	if relative, ok := strings.CutPrefix(dir, "~"); ok {
		userHome, err := os.UserHomeDir()
		return userHome + relative, err == nil
	}
	return dir, true
}
