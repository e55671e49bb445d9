package deploy

import (
	"context"

	"warren/infra/stackfile"
	"warren/internal/engine"
	"warren/internal/project"
)

// StartLogins starts to log in to the ssh:// hosts in the file of the named stack, and returns immediately.
// The project is in dir or in a parent of dir. A command calls this before it first runs Pulumi, which takes
// about as long as a login. Its connections to the engines then share these logins; see engine.Connect.
//
// StartLogins ignores all errors, because the command reports them when it needs the file or the host.
func StartLogins(ctx context.Context, dir, stack string) {
	root, err := project.Find(dir)
	if err != nil {
		return
	}
	settings, err := stackfile.Read(root, stack, nil)
	if err != nil {
		return
	}
	hosts, _ := settings.Hosts()
	for _, host := range hosts {
		go func() { _ = engine.LogIn(ctx, host) }()
	}
}
