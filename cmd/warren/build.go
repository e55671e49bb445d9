package main

import "runtime/debug"

// MERGED: package build says which build of the program runs.

// Build is what the build recorded of itself.
type Build struct {
	// Revision is the commit, with ", modified" if the sources differed from it; "unknown" without a record.
	Revision string `json:"revision"`
	// Go is the version of Go that built the program.
	Go string `json:"go"`
}

// ReadBuild returns what is recorded in the running program.
func ReadBuild() Build {
	info, found := debug.ReadBuildInfo()
	if !found {
		return Build{Revision: "unknown", Go: "unknown"}
	}
	return buildOf(info)
}

func buildOf(info *debug.BuildInfo) Build {
	b := Build{Revision: info.Main.Version, Go: info.GoVersion}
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
