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
		Short: "Show which build this is",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := readBuild()
			b.Version = release.Version
			if opts.json {
				return printJSON(cmd.OutOrStdout(), b)
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "warren %s (%s, %s)\n", b.Version, b.Revision, b.Go)
			return err
		},
	}
}

// build is what the build recorded of itself.
type build struct {
	Version string `json:"version"`
	// Revision is the commit, with ", modified" if the sources differed from it; "unknown" without a record.
	Revision string `json:"revision"`
	// Go is the version of Go that built the program.
	Go string `json:"go"`
}

// readBuild returns what is recorded in the running program.
func readBuild() build {
	info, found := debug.ReadBuildInfo()
	if !found {
		return build{Revision: "unknown", Go: "unknown"}
	}
	return buildOf(info)
}

func buildOf(info *debug.BuildInfo) build {
	b := build{Revision: info.Main.Version, Go: info.GoVersion}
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
