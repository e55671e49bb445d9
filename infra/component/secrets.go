package component

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/preflight"
	"warren/topology"
	"warren/topology/stackconfig"
)

// SecretsArgs are the secrets of a cluster. The components mark them as secret, whatever they are given.
// Those that are left out of ClusterArgs are the ones that the stack's state keeps.
type SecretsArgs struct {
	// AdminPassword is the password of RabbitMQ's administrator.
	AdminPassword pulumi.StringInput `pulumi:"adminPassword"`
	// StatsPassword is the password of HAProxy's statistics page.
	StatsPassword pulumi.StringInput `pulumi:"statsPassword"`
	// ErlangCookie authenticates nodes and command-line tools to each other.
	ErlangCookie pulumi.StringInput `pulumi:"erlangCookie"`
}

// complete reports whether no secret is left out.
func (s *SecretsArgs) complete() bool {
	return s != nil && s.AdminPassword != nil && s.StatsPassword != nil && s.ErlangCookie != nil
}

// or returns the secrets, and of those that are left out the ones that are kept.
func (s *SecretsArgs) or(kept *SecretsArgs) *SecretsArgs {
	if s == nil {
		return kept
	}
	resolved := *s
	for _, secret := range []struct{ value, kept *pulumi.StringInput }{
		{&resolved.AdminPassword, &kept.AdminPassword},
		{&resolved.StatsPassword, &kept.StatsPassword},
		{&resolved.ErlangCookie, &kept.ErlangCookie},
	} {
		if *secret.value == nil {
			*secret.value = *secret.kept
		}
	}
	return &resolved
}

// Kept is what the stack's state keeps from the first deployment on. Another passphrase, clone or
// configuration does not change it.
type Kept struct {
	// Owner identifies the state. It is a label of everything that the cluster consists of, so that another
	// clone does not take that for its own.
	Owner pulumi.StringOutput
	// Secrets are those that the cluster began with.
	Secrets *SecretsArgs
	// Resources keep both.
	Resources []pulumi.Resource
}

// Names of what the secrets are kept as.
const (
	keptAdminPassword = "adminPassword"
	keptStatsPassword = "statsPassword"
	keptErlangCookie  = "erlangCookie"
)

// KeepSecrets declares what the stack's state keeps, drawn at random for the first deployment. Nothing
// may take their place later. The names of the resources begin with name.
func KeepSecrets(
	ctx *pulumi.Context, name func(part string) string, opts ...pulumi.ResourceOption,
) (*Kept, error) {
	// The stack's outputs can't tell whether there was a deployment: `pulumi up --replace '**'` has replaced the
	// stack's own resource by now, and a first deployment that was killed has left none.
	keep, err := beforeCreate(ctx, "keep-"+name("secrets"), func(urn pulumi.URN) error {
		kept, err := preflight.InState(ctx, urn)
		if kept {
			return errIrreplaceable("the stack's identity")
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	opts = append(opts, pulumi.IgnoreChanges([]string{"input"}), keep)
	// rand.Text has 128 bits, in letters and digits, which need no quoting in any file or address.
	ownerStash, err := pulumi.NewStash(ctx, name(topology.OwnerResource),
		&pulumi.StashArgs{Input: pulumi.String(rand.Text())}, opts...)
	if err != nil {
		return nil, err
	}
	secretsStash, err := pulumi.NewStash(ctx, name("secrets"),
		&pulumi.StashArgs{Input: pulumi.ToSecret(pulumi.StringMap{
			keptAdminPassword: pulumi.String(rand.Text()),
			keptStatsPassword: pulumi.String(rand.Text()),
			keptErlangCookie:  pulumi.String(rand.Text()),
		}).(pulumi.Input)}, opts...)
	if err != nil {
		return nil, err
	}
	secret := func(key string) pulumi.StringOutput {
		return pulumi.ToSecret(secretsStash.Output.ApplyT(func(value any) (string, error) {
			values, _ := value.(map[string]any)
			text, ok := values[key].(string)
			if !ok {
				return "", fmt.Errorf("the stack's state has no %s", key)
			}
			return text, nil
		})).(pulumi.StringOutput)
	}
	return &Kept{
		Resources: []pulumi.Resource{ownerStash, secretsStash},
		Owner: ownerStash.Output.ApplyT(func(value any) (string, error) {
			text, ok := value.(string)
			if !ok {
				return "", fmt.Errorf("the stack's state has no owner")
			}
			return text, nil
		}).(pulumi.StringOutput),
		Secrets: &SecretsArgs{
			AdminPassword: secret(keptAdminPassword),
			StatsPassword: secret(keptStatsPassword),
			ErlangCookie:  secret(keptErlangCookie),
		},
	}, nil
}

// keep declares what the state keeps for a cluster that is not given its owner and all secrets.
func (a *ClusterArgs) keep(
	ctx *pulumi.Context, name func(part string) string, opts ...pulumi.ResourceOption,
) error {
	if a.Secrets.complete() && a.Owner != nil {
		return nil
	}
	kept, err := KeepSecrets(ctx, name, opts...)
	if err != nil {
		return err
	}
	a.Secrets = a.Secrets.or(kept.Secrets)
	if a.Owner == nil {
		named := func(ctx context.Context, owner string) (string, error) {
			return owner, preflight.CheckName(ctx, a.Engine, a.Topology, owner)
		}
		a.Owner = kept.Owner.ApplyTWithContext(ctx.Context(), named).(pulumi.StringOutput)
	}
	return nil
}

// render returns a text that contains secrets, such as a configuration file. It is secret, and available once
// the secrets and its other inputs are. Secrets that can't be used are an error.
func (s *SecretsArgs) render(
	render func(topology.Secrets) (string, error), after ...any,
) pulumi.StringOutput {
	inputs := append([]any{s.AdminPassword, s.StatsPassword, s.ErlangCookie}, after...)
	return pulumi.ToSecret(pulumi.All(inputs...).ApplyT(func(values []any) (string, error) {
		plain := topology.Secrets{
			AdminPassword: values[0].(string),
			StatsPassword: values[1].(string),
			ErlangCookie:  values[2].(string),
		}
		if err := stackconfig.ValidateSecrets(plain); err != nil {
			return "", err
		}
		return render(plain)
	})).(pulumi.StringOutput)
}

// cookie is the Erlang cookie.
func (s *SecretsArgs) cookie() pulumi.StringOutput {
	return s.render(func(plain topology.Secrets) (string, error) { return plain.ErlangCookie, nil })
}

// fingerprint returns what tells the Erlang cookie from another one, for a label. It is not secret.
func (s *SecretsArgs) fingerprint(stack string) pulumi.StringOutput {
	return pulumi.Unsecret(s.ErlangCookie.ToStringOutput().ApplyT(func(cookie string) string {
		return topology.Secrets{ErlangCookie: cookie}.CookieFingerprint(stack)
	})).(pulumi.StringOutput)
}
