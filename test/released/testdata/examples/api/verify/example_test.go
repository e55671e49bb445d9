package verify_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify"
	"warren/verify/fault"
)

// Pipe the output of `pulumi stack output --json --show-secrets` into this program.
func Example() {
	outputs, err := verify.DecodeOutputs(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	report, err := verify.Run(context.Background(), outputs, verify.Options{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(report.Headline())
}

// This check kills the leader, and allows shorter pauses in confirms than Warren does by default.
func Example_ownLimits() {
	outputs, err := verify.DecodeOutputs(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	killed, err := fault.Find("leader-killed")
	if err != nil {
		log.Fatal(err)
	}
	killed.Expect = fault.ExpectWithin(time.Second, 2*time.Second)
	_, err = verify.Run(context.Background(), outputs, verify.Options{Faults: []fault.Fault{killed}})
	if err != nil {
		log.Fatal(err)
	}
}

// This check injects a fault that Warren does not have.
func Example_ownFault() {
	outputs, err := verify.DecodeOutputs(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	frozen := fault.Fault{
		Name:   "first-node-frozen",
		Expect: fault.ExpectWithin(15*time.Second, 20*time.Second),
		Inject: func(ctx context.Context, c *cluster.Cluster, _ fault.Target) (*fault.Injection, error) {
			node := c.Nodes()[0]
			return fault.Inject(ctx, c, "froze "+node.Name,
				func(ctx context.Context) error { return c.Pause(ctx, node.Container) },
				func(ctx context.Context) error { return c.Unpause(ctx, node.Container) })
		},
	}
	_, err = verify.Run(context.Background(), outputs, verify.Options{Faults: []fault.Fault{frozen}})
	if err != nil {
		log.Fatal(err)
	}
}

// List the faults that a run with the default options injects into a stack on one machine.
func ExampleOptions_SelectedFaults() {
	var opts verify.Options
	for _, f := range opts.SelectedFaults(topology.Outputs{}) {
		fmt.Println(f.Name)
	}
	// Unordered output:
	// follower-stopped
	// leader-killed
	// leader-partitioned
}
