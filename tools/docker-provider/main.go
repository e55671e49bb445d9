// Command pulumi-resource-docker is the Docker provider plugin for Pulumi, for machines that cannot download
// the official one. It is not the official one. That has terraform-provider-docker v3.8.0, which is not
// served as a Go module. This has the later commit that go.mod names, made as strict as v3.8.0 (see strict),
// and bridged by pulumi-terraform-bridge. Its resource types, names and defaults are those of the public SDK,
// github.com/pulumi/pulumi-docker/sdk/v4; the Image resource (docker-build) and the functions are left out.
package main

import (
	"fmt"
	"strings"

	"github.com/pulumi/pulumi-terraform-bridge/v3/pkg/tfbridge"
	shimv2 "github.com/pulumi/pulumi-terraform-bridge/v3/pkg/tfshim/sdk-v2"
	"github.com/pulumi/pulumi/sdk/v3/go/common/tokens"
	docker "github.com/terraform-providers/terraform-provider-docker/internal/provider"
)

// version is that of the public SDK the plugin serves, with the upstream commit as build metadata. The linker
// sets it.
var version = "0.0.0-dev"

// packageSchema is all that the engine asks of a package's schema when the program uses a generated SDK.
const packageSchema = `{"name": "docker", "version": %q}`

func main() {
	tfbridge.Main("docker", version, provider(), fmt.Appendf(nil, packageSchema, version))
}

// provider maps Terraform's resources onto the types of the public SDK.
func provider() tfbridge.ProviderInfo {
	info := tfbridge.ProviderInfo{
		P:           shimv2.NewProvider(strict(docker.New(version)())),
		Name:        "docker",
		Version:     version,
		Description: "Docker resources for Pulumi",
		License:     "Apache-2.0",
		Config: map[string]*tfbridge.SchemaInfo{
			"host": {Default: &tfbridge.DefaultInfo{
				Value:   "unix:///var/run/docker.sock",
				EnvVars: []string{"DOCKER_HOST"},
			}},
			"registry_auth": {Name: "registryAuth", MaxItemsOne: tfbridge.False()},
		},
		Resources: map[string]*tfbridge.ResourceInfo{
			"docker_config": {Tok: resource("ServiceConfig")},
			"docker_container": {
				Tok: resource("Container"),
				// A container's name and ports are taken until it is gone.
				DeleteBeforeReplace: true,
				Fields: map[string]*tfbridge.SchemaInfo{
					"command":           {Name: "command"},
					"networks_advanced": {Name: "networksAdvanced"},
				},
			},
			"docker_image": {Tok: resource("RemoteImage"),
				Fields: map[string]*tfbridge.SchemaInfo{"name": {Name: "name"}}},
			"docker_network": {Tok: resource("Network")},
			"docker_secret":  {Tok: resource("Secret")},
			"docker_service": {Tok: resource("Service")},
			"docker_volume":  {Tok: resource("Volume")},
		},
		IgnoreMappings: []string{
			"docker_buildx_builder",
			"docker_image",
			"docker_logs",
			"docker_network",
			"docker_plugin",
			"docker_registry_image",
			"docker_registry_image_manifests",
			"docker_tag",
		},
	}
	info.SetAutonaming(255, "-")
	return info
}

// resource is the token of a type of the public SDK: "docker:index/remoteImage:RemoteImage".
func resource(name string) tokens.Type {
	return tokens.Type("docker:index/" + strings.ToLower(name[:1]) + name[1:] + ":" + name)
}
