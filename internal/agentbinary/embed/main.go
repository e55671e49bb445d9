// Command embed builds the binaries that a release of Warren embeds. Run it in the module's root directory
// before `go build -tags release`. Its arguments are architectures, such as amd64. By default, it builds
// all architectures that a release supports.
package main

import (
	"context"
	"log"
	"os"

	"warren/internal/agentbinary"
)

func main() {
	architectures := os.Args[1:]
	if len(architectures) == 0 {
		architectures = []string{"amd64", "arm64"}
	}
	if err := agentbinary.Embed(context.Background(), "internal/agentbinary/programs",
		architectures...); err != nil {
		log.Fatal(err)
	}
}
