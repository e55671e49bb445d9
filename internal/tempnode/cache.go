package tempnode

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"warren/topology"
)

// ForgetSelfTests removes all results from the cache, so that every image is tested again.
func ForgetSelfTests() error { return os.RemoveAll(cacheDirectory()) }

// cacheDirectory returns "" if the user has no cache directory.
func cacheDirectory() string {
	directory, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(directory, "warren", "self-tests")
}

// cacheFile returns the path of the result of a self-test, or "" if the user has no cache directory.
func cacheFile(fingerprint, modulesVersion string, files map[string]string) string {
	directory := cacheDirectory()
	if directory == "" {
		return ""
	}
	digest := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", fingerprint, modulesVersion, files))
	return filepath.Join(directory, fmt.Sprintf("%x.json", digest))
}

func readResult(file string) (result topology.SelfTest, found bool) {
	text, err := os.ReadFile(file)
	if err != nil {
		return topology.SelfTest{}, false
	}
	// A file that cannot be parsed counts as missing, because another process may still be writing it.
	if err := json.Unmarshal(text, &result); err != nil {
		return topology.SelfTest{}, false
	}
	return result, result.HasRun()
}

// writeResult stores a result in the cache. It ignores errors, because their only effect is that the test
// runs again.
func writeResult(file string, result topology.SelfTest) {
	text, err := json.Marshal(result)
	if file == "" || err != nil {
		return
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return
	}
	_ = os.WriteFile(file, text, 0o600)
}
