package component

import (
	"crypto/rand"
	"fmt"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/topology"
)

// identify learns the cluster's owner and secrets. They are drawn at random for the first deployment, and the
// stack's state keeps them from then on: another passphrase, folder or configuration does not change them.
// Secrets among the arguments take the place of those in the state.
func (d *deployment) identify(ctx *pulumi.Context) error {
	// rand.Text has 128 bits, in letters and digits, which need no quoting in any file or address.
	owner, err := d.keep(ctx, topology.OwnerResource, pulumi.String(rand.Text()), d.irreplaceable)
	if err != nil {
		return err
	}
	secrets, err := d.keepSecrets(ctx, "secrets", map[string]string{
		"adminPassword": rand.Text(), "statsPassword": rand.Text(), "erlangCookie": rand.Text(),
	}, d.irreplaceable)
	d.Owner, _ = owner.(string)
	d.Secrets = or(d.args.Secrets, topology.Secrets{
		AdminPassword: secrets["adminPassword"], StatsPassword: secrets["statsPassword"],
		ErlangCookie: secrets["erlangCookie"],
	})
	return err
}

// keep declares that the state keeps the value of the first deployment, and returns that.
func (d *deployment) keep(
	ctx *pulumi.Context, part string, first pulumi.Input, opts ...pulumi.ResourceOption,
) (any, error) {
	opts = append(opts, pulumi.Parent(d.cluster), pulumi.IgnoreChanges([]string{"input"}))
	stash, err := pulumi.NewStash(ctx, d.name(part), &pulumi.StashArgs{Input: first}, opts...)
	if err != nil {
		return nil, err
	}
	d.kept = append(d.kept, stash)
	result, err := internals.UnsafeAwaitOutput(ctx.Context(), stash.Output)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read what the stack's state keeps as %s: %w", d.name(part), err)
	case !result.Known:
		return nil, fmt.Errorf("the stack's state does not have %s: deploy without --target", d.name(part))
	}
	return result.Value, nil
}

// keepSecrets is keep for secrets by their names.
func (d *deployment) keepSecrets(
	ctx *pulumi.Context, part string, first map[string]string, opts ...pulumi.ResourceOption,
) (map[string]string, error) {
	value, err := d.keep(ctx, part, pulumi.ToSecret(pulumi.ToStringMap(first)), opts...)
	if err != nil {
		return nil, err
	}
	values, _ := value.(map[string]any)
	kept := map[string]string{}
	for key := range first {
		if kept[key], _ = values[key].(string); kept[key] == "" {
			return nil, fmt.Errorf("the stack's state has no %s in %s", key, d.name(part))
		}
	}
	return kept, nil
}
