//go:build cluster

package datadir

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/testimage"
	"warren/topology"
)

// TestAnInterruptedMoveLosesNothing interrupts moves between a volume and two directories at various
// points, and then requests either the old or the new location.
//
//cluster:long
func TestAnInterruptedMoveLosesNothing(t *testing.T) {
	docker, err := engine.Connect(topology.Host{})
	require.NoError(t, err)
	h := Host{Docker: docker, Image: testimage.Reference(), Owner: "OWNER"}
	volume := "warren-test-" + strings.ToLower(rand.Text())
	_, err = docker.VolumeCreate(t.Context(), client.VolumeCreateOptions{Name: volume})
	require.NoError(t, err)
	parents := []string{t.TempDir(), t.TempDir()}
	t.Cleanup(func() {
		for _, parent := range parents {
			_, err := h.DeleteAll(context.Background(), parent)
			assert.NoError(t, err)
		}
		assert.NoError(t, docker.RemoveVolume(context.Background(), volume))
		assert.NoError(t, docker.Close())
	})
	// The data moves between three locations, which the test refers to by their index in directories. Location
	// 0, the empty string, stands for the volume.
	directories := []string{"", filepath.Join(parents[0], volume), filepath.Join(parents[1], volume)}
	// runIn runs a shell script in a container, with one of the locations as its working directory and as $1.
	runIn := func(directory, script string) string {
		m, pathInContainer := place{volume, directory}.mount("/place")
		output, err := h.run(t.Context(), []mount.Mount{m}, `cd "$1"; `+script, pathInContainer)
		require.NoError(t, err)
		return output
	}
	// Fill the volume with 20 MB of data, a read-only file and a symbolic link. 999 is an arbitrary user ID
	// other than root's. A move must preserve the contents, the permissions and the user ID.
	runIn("", `mkdir -p mnesia/quorum; for i in {1..200}; do head -c 100000 /dev/urandom >mnesia/quorum/$i; done
echo secret >.erlang.cookie; chmod 400 .erlang.cookie; ln -s 1 mnesia/quorum/link; chown -R 999 .`)
	const digestScript = `stat -c '%n %a %u %N' .erlang.cookie mnesia/quorum/link; cat mnesia/quorum/* | sha256sum`
	want := runIn("", digestScript)
	move := func(ctx context.Context, to int) error {
		return h.Place(ctx, Request{Volume: volume, Directory: directories[to]}, nil)
	}

	// Time a complete move, in order to choose when to interrupt the later moves.
	start := time.Now()
	require.NoError(t, move(t.Context(), 1))
	moveDuration := time.Since(start)
	current := 1
	const interruptions = 8
	for i := range interruptions {
		next := (current + 1) % len(directories)
		// Interrupt the move a little later in each round, starting at one third of the duration of a complete
		// move and approaching its end.
		timeout := moveDuration * time.Duration(interruptions+2*i) / (3 * interruptions)
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		err := move(ctx, next)
		cancel()
		t.Logf("move from %d to %d: %v", current, next, err)
		// Usually complete the interrupted move. Every third time, request the old location instead.
		if i%3 != 0 {
			current = next
		}
		require.NoError(t, move(t.Context(), current))
		require.Equal(t, want, runIn(directories[current], digestScript))
		for other, directory := range directories {
			if other == current {
				continue
			}
			inspected, err := h.inspect(t.Context(), place{volume, directory})
			require.NoError(t, err)
			assert.True(t, inspected.empty, "the other copy in %q is deleted", directory)
		}
	}

	t.Log("only the owner's directories are deleted")
	require.NoError(t, move(t.Context(), 1))
	// Retiring a directory marks its data as outdated, without deleting it.
	require.NoError(t, h.Retire(t.Context(), directories[1]))
	assert.ErrorAs(t, move(t.Context(), 1), &topology.MissingDataError{}, "retired data is not used")
	assert.Equal(t, want, runIn(directories[1], digestScript), "retired data is kept")
	// The owner file of this directory names the owner OTHER, whereas h acts for OWNER.
	other := filepath.Join(parents[0], "warren-other-rabbit1")
	require.NoError(t, os.Mkdir(other, 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(other, topology.OwnerFile),
		[]byte("OTHER warren-other-rabbit1"), 0o644))
	// A manual copy under another name has no owner, and must not be deleted.
	runIn(directories[1], `cp -a . "$1.bak"`)
	deleted, err := h.DeleteAll(t.Context(), parents[0])
	require.NoError(t, err)
	assert.Equal(t, directories[1:2], deleted)
	assert.DirExists(t, other)
	assert.DirExists(t, directories[1]+".bak")
	runIn(directories[1]+".bak", `rm -rf "$1"`)
	assert.ErrorAs(t, move(t.Context(), 1), &topology.MissingDataError{})
}
