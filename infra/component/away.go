package component

import "github.com/pulumi/pulumi/sdk/v3/go/pulumi"

// ignoreChanges leaves a resource, and everything in a component, as it is in the state. Pulumi does not ask a
// provider about a resource that does not change, so that its engine need not answer.
var ignoreChanges = pulumi.Transformations([]pulumi.ResourceTransformation{
	func(args *pulumi.ResourceTransformationArgs) *pulumi.ResourceTransformationResult {
		return &pulumi.ResourceTransformationResult{
			Props: args.Props, Opts: append(args.Opts, pulumi.IgnoreChanges([]string{"*"})),
		}
	},
})

// ignoreChangesIf adds to the options of a resource that it stays as it is in the state, if its engine is away.
func ignoreChangesIf(away bool, opts []pulumi.ResourceOption) []pulumi.ResourceOption {
	if !away {
		return opts
	}
	return append(append([]pulumi.ResourceOption{}, opts...), ignoreChanges)
}
