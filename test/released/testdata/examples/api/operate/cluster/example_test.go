package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"

	"warren/operate/cluster"
	"warren/topology"
)

// This program prints the node that leads a queue. Pipe the output of
// `pulumi stack output --json --show-secrets` into it.
func ExampleCluster_Leader() {
	var outputs topology.Outputs
	if err := json.NewDecoder(os.Stdin).Decode(&outputs); err != nil {
		log.Fatal(err)
	}
	c, err := cluster.Open(outputs)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	leader, err := c.Leader(context.Background(), "/", "orders")
	if err != nil {
		log.Print(err)
		return
	}
	fmt.Println(leader.Name, "runs in the container", leader.Container)
}
