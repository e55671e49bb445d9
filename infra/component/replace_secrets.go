package component

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/topology"
)

// replacesSecrets reports whether this deployment replaces the secrets and the CA in the state. The request
// is not a setting, because an older stack file could undo a setting.
func replacesSecrets() bool { return os.Getenv(topology.ReplaceSecretsVariable) == "1" }

// checkReplacingSecrets returns an error if the deployment is to replace the secrets, but an old secret would
// remain in use. It must be called before the state forgets the old values.
func (d *deployment) checkReplacingSecrets() error {
	if !replacesSecrets() {
		return nil
	}
	var problems topology.Problems
	for _, setting := range []struct {
		key   string
		isSet bool
	}{
		{"adminPassword", d.args.Secrets.AdminPassword != ""},
		{"statsPassword", d.args.Secrets.StatsPassword != ""},
		{"erlangCookie", d.args.Secrets.ErlangCookie != ""},
		{userPasswordsKey, len(d.args.UserPasswords) > 0},
	} {
		if setting.isSet {
			problems.Add(setting.key, "is set, so it would not be replaced",
				"remove it with `warren pulumi config rm warren:"+setting.key+"`; you can set a new value afterwards")
		}
	}
	errs := []error{problems.Err()}
	if hosts := d.Live.Unreachable; len(hosts) > 0 {
		errs = append(errs, fmt.Errorf("the secrets cannot be replaced while there is no answer from %s: bring "+
			"every host back, or replace it first", english.List(hosts)))
	}
	if slices.ContainsFunc(d.Live.Observed.Nodes, plan.Node.Running) {
		errs = append(errs, fmt.Errorf("the secrets cannot be replaced while nodes are running, because "+
			"nodes with different secrets cannot connect: run `warren stop --all --stack %s` first",
			d.Topology.QualifiedStack()))
	}
	return errors.Join(errs...)
}
