//go:build cluster

package livestack

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"github.com/gofrs/flock"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
)

// Workstation is the machine of someone who has installed a release of Warren. It has an empty working
// directory and an empty home directory, and only Warren, Pulumi and Docker are on its PATH.
type Workstation struct {
	// Dir is the working directory, Home the home directory, and Bin the only directory on the PATH.
	Dir, Home, Bin string
	// Env is the complete environment for commands.
	Env []string
}

// archiveVariable is the environment variable that contains the absolute path of an archive from
// `make release`. If it is set, workstations install that archive instead of building Warren.
const archiveVariable = "WARREN_TEST_ARCHIVE"

// NewWorkstation builds Warren as a release, and installs it in temporary directories.
func NewWorkstation(t *testing.T) Workstation {
	t.Helper()
	w := Workstation{Dir: t.TempDir(), Home: t.TempDir(), Bin: t.TempDir()}
	if archive := os.Getenv(archiveVariable); archive != "" {
		t.Logf("installing %s", archive)
		output, err := exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", w.Bin, "warren").
			CombinedOutput()
		require.NoErrorf(t, err, "%s", output)
	} else {
		BuildRelease(t, w.Bin)
	}
	for _, name := range []string{"pulumi", "docker"} {
		path, err := exec.LookPath(name)
		require.NoError(t, err)
		require.NoError(t, os.Symlink(path, filepath.Join(w.Bin, name)))
	}

	require.NoError(t, LinkDockerPlugin(t.Context(), filepath.Join(w.Home, ".pulumi")))

	w.Env = []string{
		"PATH=" + w.Bin, "HOME=" + w.Home, "PULUMI_HOME=" + filepath.Join(w.Home, ".pulumi"),
		"PULUMI_SKIP_UPDATE_CHECK=true", "DOCKER_HOST=" + os.Getenv("DOCKER_HOST"),
	}
	return w
}

// programsEmbedded is true once this process has built the programs that a release embeds. The file lock in
// BuildRelease protects this variable.
var programsEmbedded bool

// BuildRelease builds warren into a directory the way a release is built, and returns the path of the binary.
// The flags are passed to `go build`.
func BuildRelease(t *testing.T, dir string, flags ...string) string {
	t.Helper()
	root, err := project.Find(".")
	require.NoError(t, err)

	// Take a file lock, because the embedded programs are written into the repository, and the tests of
	// several packages may do that at the same time.
	lock := flock.New(filepath.Join(root, "internal", "agentbinary"), flock.SetFlag(os.O_RDONLY))
	require.NoError(t, lock.Lock())
	defer lock.Close()

	runGo := func(args ...string) {
		command := exec.CommandContext(t.Context(), "go", args...)
		command.Dir = root
		output, err := command.CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
	if !programsEmbedded {
		runGo("run", "./internal/agentbinary/embed", runtime.GOARCH)
		programsEmbedded = true
	}
	file := filepath.Join(dir, "warren")
	runGo(slices.Concat([]string{"build", "-tags", "release", "-o", file}, flags, []string{"./cmd/warren"})...)
	return file
}
