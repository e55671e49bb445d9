// Command pulumi-resource-docker is a substitute for Pulumi's Docker provider plugin, for machines that
// cannot download the official plugin.
//
// The official plugin contains terraform-provider-docker v3.9.0, which is not available as a Go module.
// This command uses the later commit that is named in go.mod, makes it as strict as v3.9.0 (see strict.go),
// and wraps it with pulumi-terraform-bridge. Its resource types, names and defaults match the public SDK,
// github.com/pulumi/pulumi-docker/sdk/v4. The Image resource (docker-build) and the functions are omitted.
package main

import (
	"fmt"
	"strings"

	"github.com/pulumi/pulumi-terraform-bridge/v3/pkg/tfbridge"
	shimv2 "github.com/pulumi/pulumi-terraform-bridge/v3/pkg/tfshim/sdk-v2"
	"github.com/pulumi/pulumi/sdk/v3/go/common/tokens"
	docker "github.com/terraform-providers/terraform-provider-docker/internal/provider"
)

// version is the version of the public SDK that the plugin serves, followed by the commit of
// terraform-provider-docker as semantic versioning build metadata. The linker sets it.
var version = "0.0.0-dev"

// packageSchema is the minimal schema that the Pulumi engine needs when the program uses a generated SDK.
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
				// The old container must be deleted before its replacement is created, because it holds the name and
				// the ports until then.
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

// resource returns the token of a type in the public SDK, such as "docker:index/remoteImage:RemoteImage".
func resource(name string) tokens.Type {
	return tokens.Type("docker:index/" + strings.ToLower(name[:1]) + name[1:] + ":" + name)
}
