// Command embed builds the programs that a release of Warren has inside. Run it in the module's folder,
// before `go build -tags release`. Its arguments are processors, such as amd64; the default is all of a
// release.
package main

import (
	"context"
	"log"
	"os"

	"warren/infra/agentbinary"
)

func main() {
	machines := os.Args[1:]
	if len(machines) == 0 {
		machines = []string{"amd64", "arm64"}
	}
	if err := agentbinary.Embed(context.Background(), "infra/agentbinary/programs", machines...); err != nil {
		log.Fatal(err)
	}
}
