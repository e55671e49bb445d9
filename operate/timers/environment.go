package timers

import (
	"context"
	"errors"
	"os"
	"os/user"
	"path/filepath"

	"warren/internal/project"
)

// ErrUnsupportedProject means that the stack is deployed by a custom Pulumi program, or has no project.
var ErrUnsupportedProject = errors.New("timers only work in a project that `warren up` deploys")

// inheritedVariables are the environment variables that are copied into the units. They locate warren's
// tools, Docker engine and state, and normally contain no secrets.
var inheritedVariables = []string{
	"PATH", "HOME", "DOCKER_HOST", "DOCKER_CONFIG", "DOCKER_CERT_PATH", "DOCKER_TLS_VERIFY", "PULUMI_HOME",
	"PULUMI_BACKEND_URL", "PULUMI_CONFIG_PASSPHRASE_FILE", "AWS_PROFILE", "AWS_REGION",
}

// CurrentEnvironment captures the user, project and environment of this process, for use in the units. It
// also returns the names of the variables that the services need, but that contain secrets and so must not
// be written to a unit.
func CurrentEnvironment(ctx context.Context, stack string) (e Environment, secretNames []string, err error) {
	e = Environment{Stack: stack, Variables: map[string]string{}}
	e.Project, err = project.Find(".")
	if err != nil {
		return e, nil, err
	}
	// The names of the units depend on this path, so it must be the same however the project was reached.
	e.Project, err = filepath.EvalSymlinks(e.Project)
	if err != nil {
		return e, nil, err
	}
	if project.Read(e.Project).HasCustomProgram() {
		return e, nil, ErrUnsupportedProject
	}
	e.Program, err = os.Executable()
	if err != nil {
		return e, nil, err
	}
	account, err := user.Current()
	if err != nil {
		return e, nil, err
	}
	e.User = account.Username

	for _, name := range inheritedVariables {
		value := os.Getenv(name)
		if name == project.BackendVariable && project.Read(e.Project).Backend.URL == "" {
			// The services must keep this backend if the user logs in to another one.
			value = project.Backend(ctx, e.Project)
		}
		if project.WithoutCredentials(value) != value {
			secretNames = append(secretNames, name)
		} else if value != "" {
			e.Variables[name] = value
		}
	}
	for _, name := range []string{"PULUMI_CONFIG_PASSPHRASE", "PULUMI_ACCESS_TOKEN", "AWS_SECRET_ACCESS_KEY"} {
		if os.Getenv(name) != "" {
			secretNames = append(secretNames, name)
		}
	}
	return e, secretNames, nil
}
