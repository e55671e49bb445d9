package component

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"

	"warren/topology"
)

// readPlugins validates the files in cluster.PluginFiles, and sets the Hash field of each. Relative paths
// are resolved against the project directory, and replaced with the result. The error lists every invalid
// file.
func readPlugins(projectDir string, cluster *topology.Cluster) error {
	var problems topology.Problems
	for i, file := range cluster.PluginFiles {
		path := file.Path
		if !filepath.IsAbs(path) {
			path = filepath.Join(projectDir, path)
		}
		content, err := os.ReadFile(path)
		if err != nil {
			err = fmt.Errorf("cannot be read (%w)", err)
		} else {
			err = topology.CheckPlugin(file.Path, content)
		}
		if err != nil {
			problems.Add("pluginFiles", fmt.Sprintf("names %q, which %v", file.Path, err),
				"use the .ez file from the plugin's release, with its original file name")
		}
		sum := sha256.Sum256(content)
		cluster.PluginFiles[i] = topology.PluginFile{Path: path, Hash: hex.EncodeToString(sum[:])}
	}
	return problems.Err()
}
