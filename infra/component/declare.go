package component

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"

	"warren/infra/preflight"
	"warren/topology"
	"warren/topology/monitoring"
)

// This file contains the code that declares containers, replaces them and waits for them.

// ErrReported means that the deployment failed, and that the cause has already been written to Pulumi's
// log.
var ErrReported = errors.New("the deployment failed: see the other errors for the cause")

// newContainer declares a container on the host, and starts it once it has been created.
//
// Whatever the reason for a replacement, Pulumi creates the new container before it deletes the old one. To
// free the container's name, a hook that runs before the creation removes the old container. A deletion
// hook would achieve the same, but `pulumi destroy` refuses to run if the state contains one.
//
// The hook first calls beforeCreation, which can refuse the replacement by returning an error. That function
// may be nil, and is also called during a preview.
func (h *dockerHost) newContainer(
	ctx *pulumi.Context, name string, args *docker.ContainerArgs, beforeCreation func() error,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	startHook, err := ctx.RegisterResourceHook("start-"+name, func(hook *pulumi.ResourceHookArgs) error {
		return h.engine.Start(ctx.Context(), string(hook.ID))
	}, nil)
	if err != nil {
		return nil, err
	}
	return h.newStoppedContainer(ctx, name, args, beforeCreation,
		append(slices.Clip(opts), pulumi.ResourceHooks(&pulumi.ResourceHookBinding{
			AfterCreate: []*pulumi.ResourceHook{startHook},
		}))...)
}

// newStoppedContainer is like newContainer, but does not start the container.
func (h *dockerHost) newStoppedContainer(
	ctx *pulumi.Context, name string, args *docker.ContainerArgs, beforeCreation func() error,
	opts ...pulumi.ResourceOption,
) (*docker.Container, error) {
	removeOldContainer, err := beforeCreate(ctx, "make-way-for-"+name, func(pulumi.URN) error {
		if beforeCreation != nil {
			if err := beforeCreation(); err != nil {
				return err
			}
		}
		if ctx.DryRun() {
			return nil
		}
		oldName := string(args.Name.(pulumi.String))
		warn := h.showWarning(ctx)
		return removeContainer(ctx.Context(), h.engine, oldName, h.Topology.Stack, h.Owner, warn)
	})
	if err != nil {
		return nil, err
	}

	// With Start, Attach and MustRun set as follows, the provider only creates the container, and later
	// removes it if it still exists. Attach is set because the provider never tries to stop a container that
	// it has attached to. Attaching does not block, because the container has not been started.
	args.Start = pulumi.Bool(false)
	args.Attach = pulumi.Bool(true)
	args.MustRun = pulumi.Bool(false)
	args.MemorySwap = h.memorySwap(args.Memory)
	args.LogDriver = pulumi.String(h.Topology.LogDriver)
	// The log options are marked as secret, because some log drivers accept a token as an option.
	options := pulumi.ToStringMap(h.Topology.LogOptions).ToStringMapOutput()
	args.LogOpts = pulumi.ToSecret(options).(pulumi.StringMapOutput)
	// A process that has dropped its root privileges must not be able to regain them.
	args.SecurityOpts = pulumi.ToStringArray([]string{"no-new-privileges:true"})
	ignored, digests := h.digests(args)
	args.Labels = append(args.Labels.(docker.ContainerLabelArray),
		docker.ContainerLabelArgs{Label: pulumi.String(topology.LabelInputs), Value: digests})
	return docker.NewContainer(ctx, name, args, slices.Concat([]pulumi.ResourceOption{
		pulumi.DeleteBeforeReplace(false), pulumi.IgnoreChanges(ignored), removeOldContainer,
	}, opts)...)
}

// memorySwap returns the limit on the sum of a container's memory and swap. It equals the memory limit, which
// disables swap, because a server that swaps fails slowly. An engine that cannot limit swap stores -1 instead
// of any other value, which every deployment would then try to correct.
func (h *dockerHost) memorySwap(memory pulumi.IntPtrInput) pulumi.IntPtrInput {
	if memory != nil && slices.Contains(h.report.WithoutSwapLimit, h.host) {
		return pulumi.Int(-1)
	}
	return memory
}

// beforeCreate returns a resource option that makes Pulumi call a function before it creates or replaces
// the resource, even during a preview. If the function returns an error, the deployment fails.
func beforeCreate(
	ctx *pulumi.Context, name string, call func(pulumi.URN) error,
) (pulumi.ResourceOption, error) {
	callback := func(args *pulumi.ResourceHookArgs) error { return call(args.URN) }
	hook, err := ctx.RegisterResourceHook(name, callback, &pulumi.ResourceHookOptions{OnDryRun: true})
	if err != nil {
		return nil, err
	}
	return pulumi.ResourceHooks(&pulumi.ResourceHookBinding{BeforeCreate: []*pulumi.ResourceHook{hook}}), nil
}

// preventReplacement returns a resource option that stops Pulumi from recreating a resource that is in use,
// because of `pulumi up --replace` or because the state has lost track of it. The description names the
// resource in the error, for example "the volume x".
//
// A volume with a node's data (hasData) is not replaced even if no container uses it. It may still be created
// if it is not in the state, as after a restore, because that leaves an existing volume as it is.
func preventReplacement(
	ctx *pulumi.Context, name, description string, inUse, hasData bool,
) (pulumi.ResourceOption, error) {
	keep := inUse || hasData
	hook, err := beforeCreate(ctx, "keep-"+name, func(urn pulumi.URN) error {
		if !keep {
			return nil
		}
		exists, err := preflight.InState(ctx, urn)
		if err != nil {
			return err
		}
		if exists {
			return errIrreplaceable(description)
		}
		if !inUse {
			return nil
		}
		return fmt.Errorf("%s is in use, but is missing from the stack's state, as happens after a refresh "+
			"against another Docker engine. Run `warren up --stack %s`, which repairs the state first. If you "+
			"deploy with a Pulumi program of your own, import an earlier version of the state with `pulumi stack "+
			"import`", description, path.Join(organizationOf(ctx), ctx.Stack()))
	})
	if err != nil || !keep {
		return hook, err
	}
	// If the provider asks for a replacement, Pulumi otherwise deletes the resource before it calls the hook.
	return pulumi.Composite(hook, pulumi.DeleteBeforeReplace(false)), nil
}

func errIrreplaceable(description string) error {
	return fmt.Errorf("%s is in use and cannot be replaced: only pass the URNs of containers to --replace",
		description)
}

// comparedProperties lists the container properties whose changes the provider may detect by itself. That
// is safe because the provider never fills these properties in with the engine's defaults when it reads a
// container back. It can update memory, memorySwap, cpuShares and restart without replacing the container.
// Package deploy reads the same properties from a container when it repairs a state.
var comparedProperties = []string{
	"name", "image", "envs", "labels", "volumes", "networksAdvanced",
	"memory", "memorySwap", "cpuShares", "restart",
}

// digests returns the properties that the provider must ignore, which are all except comparedProperties. It
// also returns a label value with a digest of each ignored property and each uploaded file, such as
// "ports=1a2b3c4d ...". As a result, a container is replaced when Warren's inputs change, but never because
// the engine has added defaults. The label does not reveal any secrets.
func (h *dockerHost) digests(args *docker.ContainerArgs) (ignored []string, label pulumi.StringOutput) {
	inputs := pulumi.Map{"network": h.network.ID()}
	for field := range args.ElementType().Fields() {
		key := field.Tag.Get("pulumi")
		if slices.Contains(comparedProperties, key) {
			continue
		}
		ignored = append(ignored, key)
		value := reflect.ValueOf(*args).FieldByName(field.Name).Interface()
		if input, isSet := value.(pulumi.Input); isSet {
			inputs[key] = input
		}
	}
	return ignored, pulumi.Unsecret(inputs.ToMapOutput().ApplyT(func(values map[string]any) (string, error) {
		return formatDigests(values, h.Secrets.ErlangCookie)
	})).(pulumi.StringOutput)
}

// commentLines matches comments and blank lines in rabbitmq.conf and advanced.config. Changing them must
// not restart a node.
var commentLines = regexp.MustCompile(`(?m)^[ \t]*([#%].*)?\n`)

// formatDigests returns a space-separated list with a "name=digest" entry for each value, and for each file
// in the value "uploads". The digests are HMACs, so the values cannot be guessed without the key.
func formatDigests(values map[string]any, hmacKey string) (string, error) {
	uploads, _ := values["uploads"].([]docker.ContainerUpload)
	delete(values, "uploads")
	for _, upload := range uploads {
		if upload.File == topology.RabbitMQConfPath || upload.File == topology.AdvancedConfigPath {
			upload.Content = new(commentLines.ReplaceAllString(*upload.Content, ""))
		}
		if upload.File == monitoring.WebPath {
			upload.Content = new(monitoring.WithoutHash(*upload.Content))
		}
		// A local file is identified by its SourceHash. Its path changes when the project directory moves.
		upload.Source = nil
		values[upload.File] = upload
	}
	var digests []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		text, err := json.Marshal(values[name])
		if err != nil {
			return "", fmt.Errorf("computing the digest of %s: %w", name, err)
		}
		mac := hmac.New(sha256.New, []byte(hmacKey))
		mac.Write(unsetField.ReplaceAll(text, []byte("$2")))
		digests = append(digests, fmt.Sprintf("%s=%x", name, mac.Sum(nil)[:6]))
	}
	return strings.Join(digests, " "), nil
}

// unsetField is used to remove null fields from JSON before it is hashed, which keeps the digests stable
// when a newer SDK adds optional fields. Its first alternative matches a null field. Its second matches a
// comma and the name of any other field, and captures the name in group 2. Replacing each match with group
// 2 therefore also removes the commas between fields, so that a null first field leaves no comma behind.
var unsetField = regexp.MustCompile(`(,?"\w+":null)|,("\w+":)`)

// await returns a dependency that resolves when container c has reached its goal: a job must exit with
// status 0, and a server must become healthy. If the container does not reach the goal, the deployment
// fails and all other waits are canceled. There is no wait during a preview, or if the host is unreachable.
func (h *dockerHost) await(ctx *pulumi.Context, c *docker.Container, g goal) pulumi.ResourceArrayOutput {
	if ctx.DryRun() || h.unreachable {
		return created(c)
	}
	return c.ID().ApplyT(func(id pulumi.ID) ([]pulumi.Resource, error) {
		switch {
		case g.needsRerun != nil && g.needsRerun():
			// The error is ignored, because awaitGoal reports a job that does not start.
			_ = h.engine.Start(h.waitCtx, g.container)
		case g.isJob && h.Live.HadSucceeded(h.host, g.container, string(id)):
			// The jobs wait for each other, so asking a remote engine again would delay every later resource.
			return []pulumi.Resource{c}, nil
		}
		show := func(text string) { _ = ctx.Log.Info(text, &pulumi.LogArgs{Resource: c, Ephemeral: true}) }
		err := awaitGoal(h.waitCtx, h.engine, g, func(condition string) {
			show("Waiting until " + condition + ".")
		})
		if err != nil {
			return nil, h.fail(ctx, c, err)
		}
		return []pulumi.Resource{c}, nil
	}).(pulumi.ResourceArrayOutput)
}

// fail logs err for a resource and cancels all waits of the deployment. Only the first failure is logged.
// The result always matches ErrReported.
func (d *deployment) fail(ctx *pulumi.Context, resource pulumi.Resource, err error) error {
	if d.waitCtx.Err() != nil {
		return ErrReported
	}
	defer d.cancelWaits()
	return errors.Join(ErrReported, ctx.Log.Error(err.Error(), &pulumi.LogArgs{Resource: resource}))
}

// after returns a resource option that makes a resource wait for the given dependencies. The resource is
// also deleted before them.
func after(dependencies ...pulumi.ResourceArrayOutput) pulumi.ResourceOption {
	opts := make([]pulumi.ResourceOption, len(dependencies))
	for i, d := range dependencies {
		opts[i] = pulumi.DependsOnInputs(d)
	}
	return pulumi.Composite(opts...)
}

// runAfter returns a dependency that resolves when the given dependencies have resolved and call has
// succeeded. Unlike ApplyT, it also calls the function if a dependency is unknown, which happens when
// --target or --exclude skips the creation of a resource. A safety check must not be skipped with it.
func runAfter(
	ctx *pulumi.Context, call func() error, dependencies ...pulumi.Output,
) pulumi.ResourceArrayOutput {
	return pulumi.Bool(true).ToBoolOutput().ApplyT(func(bool) ([]pulumi.Resource, error) {
		for _, dependency := range dependencies {
			if _, err := internals.UnsafeAwaitOutput(ctx.Context(), dependency); err != nil {
				return nil, err
			}
		}
		return nil, call()
	}).(pulumi.ResourceArrayOutput)
}

// created returns a dependency that resolves as soon as the resources have been created.
func created(resources ...pulumi.Resource) pulumi.ResourceArrayOutput {
	return pulumi.NewResourceArray(resources...).ToResourceArrayOutput()
}
