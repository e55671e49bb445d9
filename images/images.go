// Package images has what makes Warren's own container images, for a Warren without a clone.
package images

import "embed"

// Files are the script build and the folders with the Dockerfiles that it reads.
//
//go:embed build */Dockerfile
var Files embed.FS
