package component

import (
	"crypto/rand"
	"fmt"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/topology"
)

// loadIdentity sets the cluster's secrets and its owner, which is the label value that ties Docker objects
// to this Pulumi state. The secrets and the owner are generated randomly in the first deployment and then
// stored in the stack's state, so they do not change with the passphrase, the directory or the
// configuration. Secrets in the component's arguments override those in the state.
func (d *deployment) loadIdentity(ctx *pulumi.Context) error {
	// rand.Text returns 128 random bits as letters and digits, which need no quoting in any file or URL.
	owner, err := d.stash(ctx, topology.OwnerResource, pulumi.String(rand.Text()), d.protectIdentity)
	if err != nil {
		return err
	}
	secrets, err := d.stashSecrets(ctx, "secrets", map[string]string{
		"adminPassword": rand.Text(), "statsPassword": rand.Text(), "erlangCookie": rand.Text(),
	}, d.protectIdentity)
	if err != nil {
		return err
	}
	d.Owner, _ = owner.(string)
	d.Secrets = withDefaults(d.args.Secrets, topology.Secrets{
		AdminPassword: secrets["adminPassword"], StatsPassword: secrets["statsPassword"],
		ErlangCookie: secrets["erlangCookie"],
	})
	return nil
}

// stash declares a resource that stores a value in the state permanently. The resource's name is derived
// from part. In the first deployment, stash stores and returns initial. In later deployments, it returns
// the stored value.
func (d *deployment) stash(
	ctx *pulumi.Context, part string, initial pulumi.Input, opts ...pulumi.ResourceOption,
) (any, error) {
	opts = append(opts, pulumi.Parent(d.cluster), pulumi.IgnoreChanges([]string{"input"}))
	stash, err := pulumi.NewStash(ctx, d.name(part), &pulumi.StashArgs{Input: initial}, opts...)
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
	ctx *pulumi.Context, part string, initial map[string]string, opts ...pulumi.ResourceOption,
) (map[string]string, error) {
	value, err := d.stash(ctx, part, pulumi.ToSecret(pulumi.ToStringMap(initial)), opts...)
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
