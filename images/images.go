// Package images embeds the files that build Warren's own container images, so that an installed Warren can
// build them without a clone of the repository.
package images

import "embed"

// Files contains the build script and the directories with the Dockerfiles that it uses.
//
//go:embed build */Dockerfile
var Files embed.FS
