package topology_test

import (
	"encoding/json"
	"fmt"
	"log"

	"warren/topology"
)

// Read the output of `pulumi stack output --json --show-secrets`, and print it without the passwords.
func ExampleOutputs() {
	const text = `{
		"amqpUrl": "amqp://app:secret@127.0.0.1:5672/shop",
		"nodes": [{"name": "rabbit1", "amqpPort": 5673}, {"name": "rabbit2", "amqpPort": 5674}]
	}`
	var outputs topology.Outputs
	if err := json.Unmarshal([]byte(text), &outputs); err != nil {
		log.Fatal(err)
	}
	fmt.Println(outputs.Redacted().AMQPURL)
	for _, node := range outputs.Nodes {
		fmt.Println(node.Name, node.AMQPPort)
	}
	// Output:
	// amqp://app:xxxxx@127.0.0.1:5672/shop
	// rabbit1 5673
	// rabbit2 5674
}
