//go:build release

package agentbinary

import (
	"embed"
	"io/fs"
)

//go:embed programs
var programs embed.FS

func init() {
	embedded, _ = fs.Sub(programs, "programs") // Sub only fails for an invalid name.
}
