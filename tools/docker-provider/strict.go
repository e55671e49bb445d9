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

// strict takes back what upstream has made more forgiving since v3.8.0, which is in the plugin that Pulumi
// downloads. The numbers are those of upstream's pull requests. Volumes, networks and images have no such
// difference, but for building images, which Warren does not use.
func strict(p *schema.Provider) *schema.Provider {
	configure := p.ConfigureContextFunc
	p.ConfigureContextFunc = func(ctx context.Context, d *schema.ResourceData) (any, diag.Diagnostics) {
		if err := ping(ctx, d); err != nil {
			return nil, diag.Errorf("Docker native provider returned an unexpected error from Configure: %s", err)
		}
		meta, problems := configure(ctx, d)
		if problems.HasError() {
			return meta, problems
		}
		_, err := meta.(*docker.ProviderConfig).MakeClient(ctx, d) // 808: the engine must answer at once
		return meta, diag.FromErr(err)
	}

	container := p.ResourcesMap["docker_container"]
	container.Timeouts = nil // every operation has 20 minutes, whatever the program asks for
	container.CreateContext = readingAll(container.CreateContext)
	container.ReadContext = readingAll(container.ReadContext)
	remove := container.DeleteContext
	container.DeleteContext = func(ctx context.Context, d *schema.ResourceData, meta any) diag.Diagnostics {
		engine, err := meta.(*docker.ProviderConfig).MakeClient(ctx, d)
		if err == nil && !d.Get("attach").(bool) {
			_, err = engine.ContainerInspect(ctx, d.Id()) // 891: a container that is gone can't be stopped
		}
		if err != nil {
			return diag.Errorf("Error stopping container %s: %s", d.Id(), err)
		}
		return remove(ctx, d, meta)
	}
	return p
}

// ping imitates the native half of the official plugin. That half requires an engine to answer unless it is
// reached over SSH, and ignores disableDockerDaemonCheck.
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
		return fmt.Errorf("no Docker daemon answers at %s: %w", host, err)
	}
	return nil
}

// operation is one on a resource.
type operation = func(context.Context, *schema.ResourceData, any) diag.Diagnostics

// readingAll lets an operation end by reading the container as v3.8.0 does.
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
		if !found.State.Running && mustRun { // 841: v3.8.0 removes it, also in a preview
			return diag.Errorf("container %s must run, and does not", d.Id())
		}
		var limits []any
		for _, l := range found.HostConfig.Ulimits {
			limits = append(limits, map[string]any{"name": l.Name, "soft": int(l.Soft), "hard": int(l.Hard)})
		}
		// 888, 947: the defaults of the engine end up in the state.
		read := map[string]any{"log_opts": found.HostConfig.LogConfig.Config, "ulimit": limits}
		if !found.State.Running {
			read["ports"] = nil // 842
		}
		for name, value := range read {
			if err := d.Set(name, value); err != nil {
				return diag.FromErr(err)
			}
		}
		return nil
	}
}
