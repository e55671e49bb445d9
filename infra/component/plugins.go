package component

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"

	"warren/topology"
)

// readPlugins reads the files with plugins, whose paths begin at the project's folder, and notes their
// hashes. The error lists every mistake in them.
func readPlugins(project string, cluster *topology.Cluster) error {
	var problems topology.Problems
	for i, file := range cluster.PluginFiles {
		path := file.Path
		if !filepath.IsAbs(path) {
			path = filepath.Join(project, path)
		}
		content, err := os.ReadFile(path)
		if err != nil {
			err = fmt.Errorf("can't be read (%w)", err)
		} else {
			err = topology.CheckPlugin(file.Path, content)
		}
		if err != nil {
			problems.Add("pluginFiles", fmt.Sprintf("names %q, which %v", file.Path, err),
				"give the .ez file of the plugin's release, under the name that it has there")
		}
		sum := sha256.Sum256(content)
		cluster.PluginFiles[i].Hash = hex.EncodeToString(sum[:])
	}
	return problems.Err()
}
