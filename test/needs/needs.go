// Package needs lets a unit test declare what it needs besides Go. If that is missing, the test is skipped,
// so that `make test` passes on an ordinary machine. In `make test FULL=1`, the test fails instead.
package needs

import (
	"os"
	"os/exec"
	"testing"
)

// strictVariable is the environment variable that turns the skips into failures.
const strictVariable = "WARREN_TEST_STRICT"

// Program returns the path of a program on the PATH. List its Debian package in tools/prerequisites.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		missing(t, "the program "+name)
	}
	return path
}

// Root declares that the rest of the test must run as root.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		missing(t, "root")
	}
}

// File declares that the test needs a file of the operating system, such as a device.
func File(t testing.TB, path string) {
	t.Helper()
	if _, err := os.Stat(path); err != nil {
		missing(t, path)
	}
}

// UneditedSamples declares that the rest of the test checks the sample stack files or definitions as Warren
// ships them. Users are invited to edit those files, so only `make test FULL=1` runs such a test.
func UneditedSamples(t testing.TB) {
	t.Helper()
	if os.Getenv(strictVariable) == "" {
		t.Skip("the sample files may have been edited")
	}
}

func missing(t testing.TB, what string) {
	t.Helper()
	stop := t.Skipf
	if os.Getenv(strictVariable) != "" {
		stop = t.Fatalf
	}
	stop("this test needs %s", what)
}
