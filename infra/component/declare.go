package component

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/topology"
)

// How a container is declared, replaced and waited for.

// ErrReported is the error of a deployment whose cause is in Pulumi's log already.
var ErrReported = errors.New("the deployment failed: another of its errors says why")

// newContainer declares a container on a host, and starts it.
//
// Pulumi creates the successor of a container first, whatever the reason for the replacement is. A hook then
// calls before, which may refuse, and removes the old container. A hook on the deletion would do the same,
// but with one in the state, `pulumi destroy` refuses to run. before may be nil, and is also called in a
// preview.
func (at *dockerHost) newContainer(
	ctx *pulumi.Context, name string, args *docker.ContainerArgs, before func() error,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	start, err := ctx.RegisterResourceHook("start-"+name, func(hook *pulumi.ResourceHookArgs) error {
		return at.engine.Start(ctx.Context(), string(hook.ID))
	}, nil)
	if err != nil {
		return nil, err
	}
	return at.newStoppedContainer(ctx, name, args, before,
		append(slices.Clip(opts), pulumi.ResourceHooks(&pulumi.ResourceHookBinding{
			AfterCreate: []*pulumi.ResourceHook{start},
		}))...)
}

// newStoppedContainer is newContainer without the start.
func (at *dockerHost) newStoppedContainer(
	ctx *pulumi.Context, name string, args *docker.ContainerArgs, before func() error,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	makeWay, err := beforeCreate(ctx, "make-way-for-"+name, func(pulumi.URN) error {
		if before != nil {
			if err := before(); err != nil {
				return err
			}
		}
		if ctx.DryRun() {
			return nil
		}
		old := string(args.Name.(pulumi.String))
		return removeContainer(ctx.Context(), at.engine, old, at.Topology.Stack, at.Owner)
	})
	if err != nil {
		return nil, err
	}
	// With these, the provider only creates the container, and later removes it if it is still there. It does
	// not try to stop one that it has attached to, and attaching to one that was not started ends at once.
	args.Start, args.Attach, args.MustRun = pulumi.Bool(false), pulumi.Bool(true), pulumi.Bool(false)
	args.LogDriver = pulumi.String(at.Topology.LogDriver)
	// Some drivers take a token among their options.
	options := pulumi.ToStringMap(at.Topology.LogOptions).ToStringMapOutput()
	args.LogOpts = pulumi.ToSecret(options).(pulumi.StringMapOutput)
	// A process that has dropped root's rights must not get them back.
	args.SecurityOpts = pulumi.ToStringArray([]string{"no-new-privileges:true"})
	ignored, digests := at.digests(args)
	args.Labels = append(args.Labels.(docker.ContainerLabelArray),
		docker.ContainerLabelArgs{Label: pulumi.String(topology.LabelInputs), Value: digests})
	return docker.NewContainer(ctx, name, args, slices.Concat([]pulumi.ResourceOption{
		pulumi.DeleteBeforeReplace(false), pulumi.IgnoreChanges(ignored), makeWay,
	}, opts)...)
}

// beforeCreate is the option by which Pulumi calls a function before it creates or replaces a resource, also
// in a preview. An error ends the deployment.
func beforeCreate(
	ctx *pulumi.Context, name string, call func(pulumi.URN) error,
) (pulumi.ResourceOption, error) {
	hook, err := ctx.RegisterResourceHook(name, func(of *pulumi.ResourceHookArgs) error { return call(of.URN) },
		&pulumi.ResourceHookOptions{OnDryRun: true})
	return pulumi.ResourceHooks(&pulumi.ResourceHookBinding{BeforeCreate: []*pulumi.ResourceHook{hook}}), err
}

// irreplaceable is the option by which Pulumi refuses to create something that exists and is in use, as
// `pulumi up --replace` would. what says what that is, such as "the volume x".
func irreplaceable(ctx *pulumi.Context, name, what string, inUse bool) (pulumi.ResourceOption, error) {
	return beforeCreate(ctx, "keep-"+name, func(pulumi.URN) error {
		if !inUse {
			return nil
		}
		return errIrreplaceable(what)
	})
}

func errIrreplaceable(what string) error {
	return fmt.Errorf("%s is in use and can't be replaced: give --replace the URNs of containers only", what)
}

// compared are the properties of a container that the provider compares with the state. It reads none of them
// back with defaults of the engine, and changes the last four without a replacement.
var compared = []string{
	"name", "image", "envs", "labels", "volumes", "networksAdvanced",
	"memory", "memorySwap", "cpuShares", "restart",
}

// digests returns all other properties, whose changes the provider is to ignore, and a label with a digest of
// each and of each file: "ports=1a2b3c4d ...". So a container is replaced if what Warren asks for changes,
// and never because the engine adds to it. The label shows nothing of the secrets.
func (at *dockerHost) digests(args *docker.ContainerArgs) (ignored []string, label pulumi.StringOutput) {
	inputs := pulumi.Map{"network": at.network.ID()}
	for field := range args.ElementType().Fields() {
		key := field.Tag.Get("pulumi")
		if slices.Contains(compared, key) {
			continue
		}
		ignored = append(ignored, key)
		if input, set := reflect.ValueOf(*args).FieldByName(field.Name).Interface().(pulumi.Input); set {
			inputs[key] = input
		}
	}
	return ignored, pulumi.Unsecret(inputs.ToMapOutput().ApplyT(func(values map[string]any) (string, error) {
		return digestsOf(values, at.Secrets.ErlangCookie)
	})).(pulumi.StringOutput)
}

// comments are the lines of rabbitmq.conf and advanced.config that are not worth a restart.
var comments = regexp.MustCompile(`(?m)^[ \t]*([#%].*)?\n`)

// digestsOf lists the digests of the values of properties, with a key that keeps anybody from guessing them.
func digestsOf(values map[string]any, key string) (string, error) {
	uploads, _ := values["uploads"].([]docker.ContainerUpload)
	delete(values, "uploads")
	for _, upload := range uploads {
		if upload.File == topology.RabbitMQConfPath || upload.File == topology.AdvancedConfigPath {
			upload.Content = new(comments.ReplaceAllString(*upload.Content, ""))
		}
		values[upload.File] = upload
	}
	var digests []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		text, err := json.Marshal(values[name])
		if err != nil {
			return "", fmt.Errorf("the digest of %s: %w", name, err)
		}
		mac := hmac.New(sha256.New, []byte(key))
		mac.Write(unsetField.ReplaceAll(text, []byte("$2")))
		digests = append(digests, fmt.Sprintf("%s=%x", name, mac.Sum(nil)[:6]))
	}
	return strings.Join(digests, " "), nil
}

// unsetField matches, in JSON, a field without a value or a comma before a field, and keeps what follows. A
// newer SDK has more such fields.
var unsetField = regexp.MustCompile(`(,?"\w+":null)|,("\w+":)`)

// await returns the container as a dependency that is fulfilled when it has reached a goal. If it does not,
// the deployment fails, and all other waits end. A preview waits for nothing.
func (at *dockerHost) await(ctx *pulumi.Context, c *docker.Container, g goal) pulumi.ResourceArrayOutput {
	if ctx.DryRun() || at.unreachable {
		return created(c)
	}
	return c.ID().ApplyT(func(pulumi.ID) ([]pulumi.Resource, error) {
		show := func(text string) { _ = ctx.Log.Info(text, &pulumi.LogArgs{Resource: c, Ephemeral: true}) }
		if g.rerun != nil && g.rerun() {
			_ = at.engine.Start(at.waiting, g.container) // if it does not start, awaitGoal says so
		}
		err := awaitGoal(at.waiting, at.engine, g, func(waits string) { show("waiting: " + waits) })
		if err == nil {
			return []pulumi.Resource{c}, nil
		}
		return nil, at.fail(ctx, c, err)
	}).(pulumi.ResourceArrayOutput)
}

// fail reports the first failure of a deployment, and ends its waits.
func (d *deployment) fail(ctx *pulumi.Context, of pulumi.Resource, err error) error {
	if d.waiting.Err() != nil {
		return ErrReported
	}
	defer d.stopWaiting()
	return errors.Join(ErrReported, ctx.Log.Error(err.Error(), &pulumi.LogArgs{Resource: of}))
}

// after is the option by which a resource waits for some dependencies, and is deleted before them.
func after(dependencies ...pulumi.ResourceArrayOutput) pulumi.ResourceOption {
	opts := make([]pulumi.ResourceOption, len(dependencies))
	for i, d := range dependencies {
		opts[i] = pulumi.DependsOnInputs(d)
	}
	return pulumi.Composite(opts...)
}

// created is a dependency that is fulfilled when resources are there.
func created(resources ...pulumi.Resource) pulumi.ResourceArrayOutput {
	return pulumi.NewResourceArray(resources...).ToResourceArrayOutput()
}
