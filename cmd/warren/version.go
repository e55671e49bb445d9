package main

import (
	"fmt"
	"runtime/debug"

	"github.com/spf13/cobra"

	"warren/internal/release"
)

func newVersion(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version of warren",
		Long:  "Print the version of warren, the commit that it was built from, and the Go version that built it.",
		Example: `  # Print the version, for example for a bug report
  warren version`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := readBuildInfo()
			b.Version = release.Version
			if opts.json {
				return printJSON(cmd.OutOrStdout(), b)
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "warren %s (%s, %s)\n", b.Version, b.Revision, b.Go)
			return err
		},
	}
}

// buildInfo identifies a build of warren.
type buildInfo struct {
	Version string `json:"version"`
	// Revision is the commit, followed by ", modified" if the working tree had changes. It is "unknown" if the
	// binary contains no build information.
	Revision string `json:"revision"`
	// Go is the version of Go that built the program.
	Go string `json:"goVersion"`
}

// readBuildInfo returns the build information that the Go toolchain embedded in the running binary. It
// leaves Version empty, for the caller to fill in.
func readBuildInfo() buildInfo {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return buildInfo{Revision: "unknown", Go: "unknown"}
	}
	return parseBuildInfo(info)
}

func parseBuildInfo(info *debug.BuildInfo) buildInfo {
	b := buildInfo{Revision: info.Main.Version, Go: info.GoVersion}
	modified := false
	for _, setting := range info.Settings {
		switch setting.Key {
		case "vcs.revision":
			b.Revision = setting.Value
		case "vcs.modified":
			modified = setting.Value == "true"
		}
	}
	if modified {
		b.Revision += ", modified"
	}
	return b
}
