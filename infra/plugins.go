package main

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"strconv"

	"warren/topology"
)

// readPlugins looks at the files with plugins, whose paths begin at the project's folder, and notes their
// hashes. The error lists every mistake in them.
func readPlugins(project string, cluster *topology.Cluster) error {
	var problems topology.Problems
	for i, file := range cluster.PluginFiles {
		path := file.Path
		if !filepath.IsAbs(path) {
			path = filepath.Join(project, path)
		}
		content, err := os.ReadFile(path)
		wrong := ""
		if err != nil {
			wrong = "can't be read (" + err.Error() + ")"
		} else if err := topology.CheckPlugin(file.Path, content); err != nil {
			wrong = err.Error()
		}
		if wrong != "" {
			problems = append(problems, topology.Problem{
				Key: "pluginFiles", Wrong: "names " + strconv.Quote(file.Path) + ", which " + wrong,
				Remedy: "give the .ez file of the plugin's release, under the name that it has there",
			})
		}
		sum := sha256.Sum256(content)
		cluster.PluginFiles[i].Hash = hex.EncodeToString(sum[:])
	}
	if len(problems) > 0 {
		return problems
	}
	return nil
}
