package component

import (
	"crypto/rand"
	"fmt"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/infra/preflight"
	"warren/topology"
)

// loadIdentity sets the cluster's secrets and its owner, which is the label value that ties Docker objects
// to this Pulumi state. The secrets and the owner are generated randomly in the first deployment and then
// stored in the stack's state, so they do not change with the passphrase, the directory or the
// configuration. Secrets in the component's arguments override those in the state.
func (d *deployment) loadIdentity(ctx *pulumi.Context) error {
	if err := d.checkReplacingSecrets(); err != nil {
		return err
	}
	inUse := d.Live.Last.Deployed && len(d.Live.Containers) > 0
	// rand.Text returns 128 random bits as letters and digits, which need no quoting in any file or URL.
	owner, err := d.stash(ctx, topology.OwnerResource, pulumi.String(rand.Text()), inUse)
	if err != nil {
		return err
	}
	secrets, err := d.stashSecrets(ctx, topology.SecretsResource, map[string]string{
		"adminPassword": rand.Text(), "statsPassword": rand.Text(), "erlangCookie": rand.Text(),
	}, inUse)
	if err != nil {
		return err
	}
	d.Owner, _ = owner.(string)
	d.generated = topology.Secrets{
		AdminPassword: secrets["adminPassword"], StatsPassword: secrets["statsPassword"],
		ErlangCookie: secrets["erlangCookie"],
	}
	d.Secrets = withDefaults(d.args.Secrets, d.generated)
	return nil
}

// stash declares a resource that stores a value in the state permanently. The resource's name is derived
// from part. In the first deployment, stash stores and returns initial. In later deployments, it returns
// the stored value. inUse reports whether the cluster already uses a value; see keepIdentity. A
// deployment that replaces the stack's secrets stores initial again, except for the owner.
func (d *deployment) stash(ctx *pulumi.Context, part string, initial pulumi.Input, inUse bool) (any, error) {
	keep, err := keepIdentity(ctx, d.name(part), inUse)
	if err != nil {
		return nil, err
	}
	option := pulumi.Composite(keep, pulumi.IgnoreChanges([]string{"input"}))
	if replacesSecrets() && part != topology.OwnerResource {
		option = pulumi.ReplaceOnChanges([]string{"input"})
	}
	stash, err := pulumi.NewStash(ctx, d.name(part), &pulumi.StashArgs{Input: initial}, option,
		pulumi.Parent(d.cluster))
	if err != nil {
		return nil, err
	}
	d.stashes = append(d.stashes, stash)
	result, err := internals.UnsafeAwaitOutput(ctx.Context(), stash.Output)
	if err != nil {
		return nil, fmt.Errorf("reading %s from the stack's state: %w", d.name(part), err)
	}
	if !result.Known {
		return nil, fmt.Errorf("the stack's state does not contain %s: deploy without --target", d.name(part))
	}
	return result.Value, nil
}

// stashSecrets is like stash, but stores a map of named secrets.
func (d *deployment) stashSecrets(
	ctx *pulumi.Context, part string, initial map[string]string, inUse bool,
) (map[string]string, error) {
	value, err := d.stash(ctx, part, pulumi.ToSecret(pulumi.ToStringMap(initial)), inUse)
	if err != nil {
		return nil, err
	}
	values, _ := value.(map[string]any)
	secrets := map[string]string{}
	for key := range initial {
		secret, _ := values[key].(string)
		if secret == "" {
			return nil, fmt.Errorf("%s is missing from %s in the stack's state", key, d.name(part))
		}
		secrets[key] = secret
	}
	return secrets, nil
}

// keepIdentity returns a resource option for a resource whose value exists only in the state. It makes the
// deployment fail rather than replace the resource. If the cluster already uses the value, it also makes the
// deployment fail rather than generate a new value for a state that has lost it.
func keepIdentity(ctx *pulumi.Context, name string, inUse bool) (pulumi.ResourceOption, error) {
	return beforeCreate(ctx, "keep-identity-"+name, func(urn pulumi.URN) error {
		exists, err := preflight.InState(ctx, urn)
		switch {
		case err != nil:
			return err
		case exists:
			return errIrreplaceable("the stack's identity")
		case inUse:
			return fmt.Errorf("the resource %s is missing from the stack's state, but the cluster still uses its "+
				"value. Get it back from a backup with `warren restore ARCHIVE --state`, or import an earlier "+
				"version of the state with `pulumi stack import`. If neither contains it, see "+
				"docs/recovery.md#if-the-ca-or-the-secrets-are-lost. For example, you get a new CA by deploying "+
				"once with warren:tls set to off, and then enabling TLS again", name)
		}
		return nil
	})
}
