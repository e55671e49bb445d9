package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/docker/docker/client"
	"github.com/hashicorp/terraform-plugin-sdk/v2/diag"
	"github.com/hashicorp/terraform-plugin-sdk/v2/helper/schema"
	docker "github.com/terraform-providers/terraform-provider-docker/internal/provider"
)

// strict makes the Terraform provider behave like v3.9.0, the version in Pulumi's official plugin, by
// reverting the later upstream changes that made it more lenient. Numbers such as #891 in the comments
// refer to the upstream pull requests that are reverted. Volumes, networks and images behave the same in
// both versions, except for building images, which Warren does not use.
func strict(p *schema.Provider) *schema.Provider {
	configure := p.ConfigureContextFunc
	p.ConfigureContextFunc = func(ctx context.Context, d *schema.ResourceData) (any, diag.Diagnostics) {
		if err := ping(ctx, d); err != nil {
			return nil, diag.Errorf("Docker native provider returned an unexpected error from Configure: %s", err)
		}
		return configure(ctx, d)
	}

	container := p.ResourcesMap["docker_container"]
	container.Timeouts = nil // Every operation gets 20 minutes, regardless of custom timeouts.
	container.CreateContext = readingAll(container.CreateContext)
	container.ReadContext = readingAll(container.ReadContext)
	remove := container.DeleteContext
	container.DeleteContext = func(ctx context.Context, d *schema.ResourceData, meta any) diag.Diagnostics {
		engine, err := meta.(*docker.ProviderConfig).MakeClient(ctx, d)
		if err == nil && !d.Get("attach").(bool) {
			_, err = engine.ContainerInspect(ctx, d.Id()) // #891: Stopping a missing container is an error.
		}
		if err != nil {
			return diag.Errorf("Error stopping container %s: %s", d.Id(), err)
		}
		return remove(ctx, d, meta)
	}
	return p
}

// ping imitates the check that the official plugin makes in its own code, outside the Terraform provider.
// That check requires the engine to respond, unless the engine is reached over SSH. The provider option
// disableDockerDaemonCheck does not turn it off.
func ping(ctx context.Context, d *schema.ResourceData) error {
	host := d.Get("host").(string)
	if strings.HasPrefix(host, "ssh://") {
		return nil
	}
	options := []client.Opt{client.FromEnv, client.WithHost(host)}
	if path := d.Get("cert_path").(string); path != "" {
		options = append(options, client.WithTLSClientConfig(
			filepath.Join(path, "ca.pem"), filepath.Join(path, "cert.pem"), filepath.Join(path, "key.pem")))
	}
	engine, err := client.NewClientWithOpts(options...)
	if err != nil {
		return err
	}
	defer engine.Close()
	if _, err := engine.Ping(ctx); err != nil {
		return fmt.Errorf("cannot reach the Docker daemon at %s: %w", host, err)
	}
	return nil
}

// operation is a create, read, update or delete function of a Terraform resource.
type operation = func(context.Context, *schema.ResourceData, any) diag.Diagnostics

// readingAll wraps an operation so that it finishes by reading the container's state in the same way as
// v3.9.0.
func readingAll(do operation) operation {
	return func(ctx context.Context, d *schema.ResourceData, meta any) diag.Diagnostics {
		mustRun := d.Get("must_run").(bool)
		if problems := do(ctx, d, meta); problems.HasError() || d.Id() == "" {
			return problems
		}
		engine, err := meta.(*docker.ProviderConfig).MakeClient(ctx, d)
		if err != nil {
			return diag.FromErr(err)
		}
		found, err := engine.ContainerInspect(ctx, d.Id())
		if err != nil {
			return diag.FromErr(err)
		}
		if !found.State.Running && mustRun { // #841: v3.9.0 removes the container, even in a preview.
			return diag.Errorf("container %s must be running, but is not", d.Id())
		}
		var limits []any
		for _, l := range found.HostConfig.Ulimits {
			limits = append(limits, map[string]any{"name": l.Name, "soft": int(l.Soft), "hard": int(l.Hard)})
		}
		// #888, #947: v3.9.0 stores the engine's default log options and ulimits in the state.
		read := map[string]any{"log_opts": found.HostConfig.LogConfig.Config, "ulimit": limits}
		if !found.State.Running {
			// #842: v3.9.0 reports no ports for a stopped container.
			read["ports"] = nil
		}
		for name, value := range read {
			if err := d.Set(name, value); err != nil {
				return diag.FromErr(err)
			}
		}
		return nil
	}
}
