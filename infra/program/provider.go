package program

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/internals"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi/provider"

	"warren/infra/component"
	"warren/internal/release"
	"warren/topology"
	"warren/topology/stackconfig"
)

// ProviderFile is the name of the executable that Pulumi runs as the package's plugin.
const ProviderFile = "pulumi-resource-" + packageName

const packageName = "warren"

// ServeProvider runs the plugin of the Pulumi package, whose only resource is the cluster. It reads its
// arguments from the command line, and serves until Pulumi stops it.
func ServeProvider() error {
	schema, err := json.Marshal(packageSchema())
	if err != nil {
		return err
	}
	return provider.ComponentMain(packageName, release.Version, schema, construct)
}

// extraInputs lists the component's inputs that are not stack settings.
var extraInputs = map[string]*topology.Schema{
	"name": {Type: "string", Description: "The name used in the names of containers and volumes. It " +
		"must be unique on the Docker engine. The default is <project>-<stack>-<resource>."},
	"definitions": {Type: "object",
		Description: "The application's users, queues and policies, in the format of RabbitMQ's definitions."},
	"engine": {Type: "string", Description: "The address of the Docker engine. Set this if the " +
		"component is given a Docker provider for a different engine than docker:host."},
}

// outputSchemas lists the outputs that the package exposes.
var outputSchemas = map[string]*topology.Schema{
	"amqpUrl": {Type: "string",
		Description: "The AMQP URL of the load balancer, with the credentials of the application's first user."},
	"amqpUrls": {Type: "array", Items: &topology.Schema{Type: "string"},
		Description: "The AMQP URLs of the individual nodes."},
	"internalAmqpUrl": {Type: "string",
		Description: "The AMQP URL of the load balancer for containers on the cluster's network."},
	"network":       {Type: "string", Description: "The name of the cluster's Docker network."},
	"managementUrl": {Type: "string", Description: "The URL of the management UI."},
	"statsUrl":      {Type: "string", Description: "The URL of the load balancer's statistics page."},
	"username":      {Type: "string", Description: "The administrator's user name."},
	"password":      {Type: "string", Description: "The administrator's password."},
	"users": {Type: "object",
		Description: "The password and URLs of each of the application's users."},
	"caCertificate": {Type: "string",
		Description: "The CA certificate that clients must trust if TLS is enabled."},
}

// construct creates the cluster component when a program in any language declares it.
func construct(
	ctx *pulumi.Context, resourceType, name string, inputs provider.ConstructInputs,
	options pulumi.ResourceOption,
) (*provider.ConstructResult, error) {
	if resourceType != topology.ClusterType {
		return nil, fmt.Errorf("the package %s has no resource %s, only %s", packageName, resourceType,
			topology.ClusterType)
	}
	values, err := inputs.Map()
	if err != nil {
		return nil, err
	}
	args, err := argsFromInputs(ctx, values)
	if err != nil {
		return nil, err
	}
	cluster, err := component.NewCluster(ctx, name, args, options)
	if err != nil {
		return nil, err
	}
	state := pulumi.Map{}
	for name := range outputSchemas {
		state[name] = cluster.Output(name)
	}
	return &provider.ConstructResult{URN: cluster.URN(), State: state}, nil
}

// argsFromInputs waits until the inputs have resolved, and converts them to the component's arguments.
func argsFromInputs(ctx *pulumi.Context, inputs pulumi.Map) (*component.ClusterArgs, error) {
	settings := map[string]string{}
	isSecret := map[string]bool{}
	for name, input := range inputs {
		result, err := internals.UnsafeAwaitOutput(ctx.Context(), pulumi.ToOutput(input))
		if err != nil {
			return nil, err
		}
		if !result.Known {
			return nil, fmt.Errorf("the cluster's input %s is not known in this preview, and Warren's checks need "+
				"it: deploy the resource that it comes from first, or use --skip-preview", name)
		}
		text, isText := result.Value.(string)
		if !isText {
			encoded, err := json.Marshal(result.Value)
			if err != nil {
				return nil, fmt.Errorf("encoding the cluster's input %s: %w", name, err)
			}
			text = string(encoded)
		}
		if result.Value != nil {
			settings[name] = text
			isSecret[name] = result.Secret
		}
	}

	allInputs := maps.Clone(settings)
	maps.DeleteFunc(settings, func(name, _ string) bool { return extraInputs[name] != nil })
	args := component.ParseArgs(settings, func(name string) bool { return isSecret[name] })
	args.Name = allInputs["name"]
	args.Definitions = allInputs["definitions"]
	args.Engine = allInputs["engine"]
	return args, nil
}

// object is a JSON object in the package schema.
type object = map[string]any

// packageSchema returns the schema from which Pulumi generates SDKs:
// https://www.pulumi.com/docs/iac/guides/building-extending/packages/schema.
func packageSchema() object {
	inputs := stackconfig.SettingsSchema().Properties
	maps.Copy(inputs, extraInputs)
	properties := func(schemas map[string]*topology.Schema) object {
		all := object{}
		for name, s := range schemas {
			property := pulumiType(s)
			property["description"] = s.Description
			property["secret"] = s.Secret || slices.Contains(component.SecretOutputs, name)
			all[name] = property
		}
		return all
	}
	return object{
		"name": packageName, "version": release.Version, "license": "Apache-2.0",
		"description": "A highly available RabbitMQ cluster behind HAProxy, on Docker",
		"language": object{
			"nodejs": object{"respectSchemaVersion": true}, "python": object{"respectSchemaVersion": true},
		},
		"resources": object{topology.ClusterType: object{
			"isComponent": true, "description": "A RabbitMQ cluster with its load balancer, users and queues",
			"inputProperties": properties(inputs), "properties": properties(outputSchemas),
			"required": slices.Sorted(maps.Keys(outputSchemas)),
		}},
	}
}

// pulumiType converts a type to Pulumi's schema format. A setting that accepts several types becomes Any.
func pulumiType(s *topology.Schema) object {
	switch {
	case s == nil || s.Type == "":
		return object{"$ref": "pulumi.json#/Any"}
	case s.Type == "array":
		return object{"type": s.Type, "items": pulumiType(s.Items)}
	case s.Type == "object":
		return object{"type": s.Type, "additionalProperties": pulumiType(nil)}
	}
	return object{"type": s.Type}
}
