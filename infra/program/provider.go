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

// ProviderFile is the name under which Pulumi runs the plugin of the package.
const ProviderFile = "pulumi-resource-" + packageName

const packageName = "warren"

// ServeProvider is the plugin of the Pulumi package, whose one resource is the cluster. It takes its
// arguments from the command line, and serves until Pulumi ends it.
func ServeProvider() error {
	schema, err := json.Marshal(packageSchema())
	if err != nil {
		return err
	}
	return provider.ComponentMain(packageName, release.Version, schema, construct)
}

// ownInputs are the component's inputs beside the settings of a stack.
var ownInputs = map[string]*topology.Schema{
	"name": {Type: "string", Description: "in the names of containers and volumes, unique on the engine; by " +
		"default <project>-<stack>-<resource>"},
	"definitions": {Type: "object", Description: "the application's users, queues and policies, as in " +
		"RabbitMQ's definitions"},
	"engine": {Type: "string", Description: "the address of the Docker engine, if the component gets a Docker " +
		"provider of another one than docker:host names"},
}

// outputs are those of the component that programs get.
var outputs = map[string]*topology.Schema{
	"amqpUrl":         {Type: "string", Description: "the load balancer, as the application's first user"},
	"amqpUrls":        {Type: "array", Items: &topology.Schema{Type: "string"}, Description: "the nodes"},
	"internalAmqpUrl": {Type: "string", Description: "the load balancer, for containers on the network"},
	"network":         {Type: "string", Description: "the name of the cluster's Docker network"},
	"managementUrl":   {Type: "string", Description: "the management interface"},
	"statsUrl":        {Type: "string", Description: "the load balancer's statistics"},
	"username":        {Type: "string", Description: "the administrator's name"},
	"password":        {Type: "string", Description: "the administrator's password"},
	"users":           {Type: "object", Description: "password and addresses of each user of the application"},
	"caCertificate":   {Type: "string", Description: "with TLS, the certificate that clients must trust"},
}

func construct(
	ctx *pulumi.Context, kind, name string, inputs provider.ConstructInputs, options pulumi.ResourceOption,
) (*provider.ConstructResult, error) {
	if kind != topology.ClusterType {
		return nil, fmt.Errorf("the package %s has no resource %s, only %s", packageName, kind,
			topology.ClusterType)
	}
	values, err := inputs.Map()
	if err != nil {
		return nil, err
	}
	args, err := argsOfInputs(ctx, values)
	if err != nil {
		return nil, err
	}
	cluster, err := component.NewCluster(ctx, name, args, options)
	if err != nil {
		return nil, err
	}
	state := pulumi.Map{}
	for name := range outputs {
		state[name] = cluster.Output(name)
	}
	return &provider.ConstructResult{URN: cluster.URN(), State: state}, nil
}

// argsOfInputs returns the arguments that inputs stand for, once they are known.
func argsOfInputs(ctx *pulumi.Context, inputs pulumi.Map) (*component.ClusterArgs, error) {
	settings, secret := map[string]string{}, map[string]bool{}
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
				return nil, fmt.Errorf("the cluster's input %s: %w", name, err)
			}
			text = string(encoded)
		}
		if result.Value != nil {
			settings[name], secret[name] = text, result.Secret
		}
	}
	own := maps.Clone(settings)
	maps.DeleteFunc(settings, func(name, _ string) bool { return ownInputs[name] != nil })
	args := component.ParseArgs(settings, func(name string) bool { return secret[name] })
	args.Name, args.Definitions, args.Engine = own["name"], own["definitions"], own["engine"]
	return args, nil
}

type object = map[string]any

// packageSchema returns the schema from which Pulumi generates SDKs:
// https://www.pulumi.com/docs/iac/guides/building-extending/packages/schema.
func packageSchema() object {
	inputs := stackconfig.SettingsSchema().Properties
	maps.Copy(inputs, ownInputs)
	properties := func(of map[string]*topology.Schema) object {
		all := object{}
		for name, s := range of {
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
			"inputProperties": properties(inputs), "properties": properties(outputs),
			"required": slices.Sorted(maps.Keys(outputs)),
		}},
	}
}

// pulumiType returns a type as Pulumi writes it. What has several forms is of any type.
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
