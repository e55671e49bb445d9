package main

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/infra/component"
	"warren/topology"
	"warren/topology/stackconfig"
)

// identity is what must not change between the deployments of a stack, and which its state therefore keeps.
type identity struct {
	// owner identifies the state.
	owner   string
	secrets topology.Secrets
	// resources keep them.
	resources []pulumi.Resource
}

// identify returns the stack's identity, which its state keeps from the first deployment on. Configured
// secrets take the place of those in the state.
func identify(ctx *pulumi.Context, configured topology.Secrets) (identity, error) {
	kept, err := component.KeepSecrets(ctx, plain)
	if err != nil {
		return identity{}, err
	}
	known := identity{resources: kept.Resources}
	for _, value := range []struct {
		plain *string
		kept  pulumi.Output
	}{
		{&known.owner, kept.Owner},
		{&known.secrets.AdminPassword, kept.Secrets.AdminPassword.ToStringOutput()},
		{&known.secrets.StatsPassword, kept.Secrets.StatsPassword.ToStringOutput()},
		{&known.secrets.ErlangCookie, kept.Secrets.ErlangCookie.ToStringOutput()},
	} {
		if err := await(ctx, value.kept, value.plain); err != nil {
			return identity{}, err
		}
	}
	known.secrets = or(configured, known.secrets)
	return known, stackconfig.ValidateSecrets(known.secrets)
}

// await waits for a text that the state keeps. It fails if there is none.
func await(ctx *pulumi.Context, output pulumi.Output, text *string) error {
	result, err := internals.UnsafeAwaitOutput(ctx.Context(), output)
	if err != nil {
		return fmt.Errorf("read what the stack's state keeps: %w", err)
	}
	value, ok := result.Value.(string)
	if !ok || !result.Known {
		return errors.New("read what the stack's state keeps: it is not known")
	}
	*text = value
	return nil
}

// or returns the secrets, and of those that are empty the others.
func or(s, others topology.Secrets) topology.Secrets {
	return topology.Secrets{
		AdminPassword: cmp.Or(s.AdminPassword, others.AdminPassword),
		StatsPassword: cmp.Or(s.StatsPassword, others.StatsPassword),
		ErlangCookie:  cmp.Or(s.ErlangCookie, others.ErlangCookie),
	}
}
