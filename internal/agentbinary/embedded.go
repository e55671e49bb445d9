//go:build release

package agentbinary

import (
	"embed"
	"io/fs"
)

//go:embed programs
var programs embed.FS

// init makes the binaries in the directory "programs" available as embedded, which is nil in a build
// without the tag "release".
func init() {
	embedded, _ = fs.Sub(programs, "programs") // Sub only fails for an invalid name.
}
