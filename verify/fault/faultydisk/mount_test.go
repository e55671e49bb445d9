//go:build linux

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
	"warren/verify/fault/disk"
)

// testDisk is a simulated disk that is mounted with FUSE at the temporary directory dir. Tests access files
// through dir, and inject faults by calling disk.Execute.
type testDisk struct {
	*testing.T
	disk *disk.Disk
	dir  string
}

// mountTestDisk mounts a simulated disk for the duration of the test.
func mountTestDisk(t *testing.T) testDisk {
	t.Helper()
	needs.Root(t)
	needs.File(t, "/dev/fuse")
	dir := t.TempDir()
	d, err := disk.New(t.TempDir())
	require.NoError(t, err)
	// Mount the disk in the mount namespace of this process, under the name "warren-test".
	m, err := Mount(d, dir, "", "warren-test")
	require.NoError(t, err)
	t.Cleanup(func() {
		// Cancel any injected fault, so that no operation is blocked during the unmount.
		d.Execute(disk.Command{Do: disk.Clear})
		require.NoError(t, m.Close())
		m.Wait()
	})
	return testDisk{t, d, dir}
}

// `docker exec` enters the namespaces of the container's main thread. If inNamespace moved that thread into
// the host's mount namespace, later commands would run on the host.
func TestMainThreadNeverEntersANamespace(t *testing.T) {
	needs.Root(t)
	// Repeat the call, because the scheduler decides which thread runs the function. On the main thread, the
	// thread ID equals the process ID.
	for range 200 {
		require.NoError(t, inNamespace("/proc/self/ns/mnt", func() error {
			assert.NotEqual(t, os.Getpid(), syscall.Gettid())
			return nil
		}))
	}
}

func (m testDisk) path(name string) string { return filepath.Join(m.dir, name) }

// write appends text to a file, which it creates if necessary. If sync is true, it also syncs the file.
func (m testDisk) write(name, text string, sync bool) {
	m.Helper()
	file, err := os.OpenFile(m.path(name), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	require.NoError(m, err)
	_, err = file.WriteString(text)
	require.NoError(m, err)
	if sync {
		require.NoError(m, file.Sync())
	}
	require.NoError(m, file.Close())
}

func (m testDisk) read(name string) string {
	m.Helper()
	data, err := os.ReadFile(m.path(name))
	require.NoError(m, err)
	return string(data)
}

// simulatePowerFailure makes the disk discard all unsynced changes, and returns what was discarded. The
// disk refuses to do so while files are open, so this method retries until the kernel has closed all files.
func (m testDisk) simulatePowerFailure() disk.Loss {
	m.Helper()
	var r disk.Report
	require.Eventually(m, func() bool {
		r = m.disk.Execute(disk.Command{Do: disk.DiscardUnsynced})
		return !strings.Contains(r.Error, "open")
	}, time.Minute, time.Millisecond)
	require.Empty(m, r.Error)
	return *r.Lost
}

func TestOnlySyncedChangesSurvivePowerFailure(t *testing.T) {
	m := mountTestDisk(t)
	m.write("log", "synced,", true)
	m.write("log", "not synced", false)
	m.write("new", "never synced", false)
	require.NoError(t, os.Mkdir(m.path("dir"), 0o755))
	assert.Equal(t, "synced,not synced", m.read("log"), "unsynced writes are visible before the power failure")
	loss := m.simulatePowerFailure()
	assert.Equal(t, "synced,", m.read("log"))
	assert.NoFileExists(t, m.path("new"))
	assert.NoDirExists(t, m.path("dir"))
	// The contents of two files were reverted, and the two directory entries that were never synced were
	// removed.
	assert.Equal(t, []string{"log", "new"}, loss.RevertedFiles)
	assert.Equal(t, []string{"dir", "new"}, loss.RevertedEntries)
	// The lost bytes are the two unsynced writes, "not synced" and "never synced".
	assert.EqualValues(t, len("not syncednever synced"), loss.Bytes)
}

func TestOverwrittenBytesAreRestored(t *testing.T) {
	m := mountTestDisk(t)
	m.write("file", strings.Repeat("a", 10_000), true)
	file, err := os.OpenFile(m.path("file"), os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = file.WriteAt([]byte("bbb"), 5000)
	require.NoError(t, err)
	require.NoError(t, file.Truncate(5002))
	require.NoError(t, file.Close())
	assert.Equal(t, strings.Repeat("a", 5000)+"bb", m.read("file"))
	m.simulatePowerFailure()
	assert.Equal(t, strings.Repeat("a", 10_000), m.read("file"))
}

func TestRenameIsLostWithoutASync(t *testing.T) {
	m := mountTestDisk(t)
	m.write("current", "old", true)
	m.write("next", "new", true)
	require.NoError(t, os.Rename(m.path("next"), m.path("current")))
	assert.Equal(t, "new", m.read("current"))
	m.simulatePowerFailure()
	assert.Equal(t, "old", m.read("current"))
	assert.Equal(t, "new", m.read("next"))
}

func TestAnySyncMakesEntriesDurable(t *testing.T) {
	m := mountTestDisk(t)
	m.write("next", "new", true)
	require.NoError(t, os.Rename(m.path("next"), m.path("current")))
	// Syncing an unrelated file also makes the rename durable.
	m.write("another", "synced", true)
	m.simulatePowerFailure()
	assert.Equal(t, "new", m.read("current"))
}

func TestDiscardUnsyncedFailsWhileFilesAreOpen(t *testing.T) {
	m := mountTestDisk(t)
	file, err := os.Create(m.path("file"))
	require.NoError(t, err)
	defer file.Close()
	assert.Contains(t, m.disk.Execute(disk.Command{Do: disk.DiscardUnsynced}).Error, "1 files are open")
}

func TestWriteWithDSyncIsDurable(t *testing.T) {
	m := mountTestDisk(t)
	file, err := os.OpenFile(m.path("file"), os.O_CREATE|os.O_WRONLY|syscall.O_DSYNC, 0o600)
	require.NoError(t, err)
	_, err = file.WriteString("durable")
	require.NoError(t, err)
	require.NoError(t, file.Close())
	m.simulatePowerFailure()
	assert.Equal(t, "durable", m.read("file"))
}

func TestInjectedErrorsReachTheCaller(t *testing.T) {
	m := mountTestDisk(t)
	m.write("log", "text", true)
	file, err := os.OpenFile(m.path("log"), os.O_RDWR, 0)
	require.NoError(t, err)
	defer file.Close()

	// Fail the writes to "log". Reads still work.
	m.disk.Execute(disk.Command{Do: disk.Fail, Op: "write", Files: "log"})
	_, err = file.WriteString("x")
	require.ErrorIs(t, err, syscall.EIO)
	_, err = file.ReadAt(make([]byte, 1), 0)
	require.NoError(t, err)

	// Fail the reads of all files.
	m.disk.Execute(disk.Command{Do: disk.Clear})
	m.disk.Execute(disk.Command{Do: disk.Fail, Op: "read"})
	_, err = file.ReadAt(make([]byte, 1), 0)
	require.ErrorIs(t, err, syscall.EIO)

	// Failing the syncs of another file does not affect "log", but failing the syncs of all files does.
	m.disk.Execute(disk.Command{Do: disk.Clear})
	m.disk.Execute(disk.Command{Do: disk.Fail, Op: "fsync", Files: "other"})
	require.NoError(t, file.Sync())
	m.disk.Execute(disk.Command{Do: disk.Fail, Op: "fsync"})
	require.ErrorIs(t, file.Sync(), syscall.EIO)
	// Clear resets the counter, so only the last, failed sync is counted.
	assert.EqualValues(t, 1, m.disk.Execute(disk.Command{Do: disk.Status}).AffectedOps)
}

func TestFullDiskRejectsWritesUntilCleared(t *testing.T) {
	m := mountTestDisk(t)
	m.write("log", "text", true)
	// Leave two bytes of free space, and use them up.
	m.disk.Execute(disk.Command{Do: disk.Full, Free: 2})
	m.write("log", "12", false)
	assert.ErrorIs(t, os.WriteFile(m.path("log"), []byte(strings.Repeat("a", 100)), 0o600), syscall.ENOSPC)
	assert.ErrorIs(t, os.WriteFile(m.path("other"), nil, 0o600), syscall.ENOSPC)
	var stat syscall.Statfs_t
	require.NoError(t, syscall.Statfs(m.dir, &stat))
	assert.Zero(t, stat.Bavail)
	m.disk.Execute(disk.Command{Do: disk.Clear})
	require.NoError(t, os.WriteFile(m.path("other"), []byte("text"), 0o600))
}

func TestFlippedBitIsVisibleToReaders(t *testing.T) {
	m := mountTestDisk(t)
	m.write("log", "some text that is long enough", true)
	r := m.disk.Execute(disk.Command{Do: disk.Flip, Files: "log", Seed: 7})
	require.Empty(t, r.Error)
	require.Len(t, r.Flips, 1)
	text := m.read("log")
	flip := m.disk.Execute(disk.Command{Do: disk.Status}).Flips[0]
	assert.Equal(t, flip.After, text[flip.Offset])
	assert.Equal(t, "some text that is long enough"[flip.Offset], flip.Before)
	assert.Equal(t, 1, flip.ReadCount, "the flipped byte was read once")
	m.write("empty", "", true)
	assert.Contains(t, m.disk.Execute(disk.Command{Do: disk.Flip, Files: "empty"}).Error,
		"no non-empty file")
}

func TestTornWriteKeepsItsFirstHalf(t *testing.T) {
	m := mountTestDisk(t)
	m.write("log", "synced,", true)
	m.write("log", "not synced,", false)
	m.write("other", "not synced", false)
	// Tear makes the disk cut the power halfway through the next write to "log".
	m.disk.Execute(disk.Command{Do: disk.Tear, Files: "log"})
	writeResult := make(chan error, 1)
	go func() {
		file, err := os.OpenFile(m.path("log"), os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			writeResult <- err
			return
		}
		_, err = file.WriteString("12345678")
		writeResult <- errors.Join(err, file.Close())
	}()
	require.Eventually(t, func() bool { return !m.disk.Execute(disk.Command{Do: disk.Status}).PowerOn },
		time.Minute, time.Millisecond)
	assert.Empty(t, writeResult, "the write must block while the power is cut")
	// The writer is this process and cannot be killed, so restore the power instead, which fails the write.
	m.disk.Execute(disk.Command{Do: disk.Clear})
	require.ErrorIs(t, <-writeResult, syscall.EIO)
	loss := m.simulatePowerFailure()
	assert.Equal(t, "log", loss.Torn)
	assert.Equal(t, "synced,not synced,1234", m.read("log"))
	assert.NoFileExists(t, m.path("other"))
}

func TestSlowAndHangingSyncs(t *testing.T) {
	m := mountTestDisk(t)
	file, err := os.Create(m.path("log"))
	require.NoError(t, err)
	defer file.Close()
	m.disk.Execute(disk.Command{Do: disk.Slow, Op: "fsync", Delay: 50 * time.Millisecond})
	start := time.Now()
	require.NoError(t, file.Sync())
	assert.GreaterOrEqual(t, time.Since(start), 50*time.Millisecond)

	affectedOps := func() int64 { return m.disk.Execute(disk.Command{Do: disk.Status}).AffectedOps }
	before := affectedOps()
	m.disk.Execute(disk.Command{Do: disk.Hang, Op: "fsync"})
	// If the test fails, closing the file would otherwise wait forever for the sync.
	defer m.disk.Execute(disk.Command{Do: disk.Clear})
	syncResult := make(chan error, 1)
	go func() { syncResult <- file.Sync() }()
	// Wait until the second sync is blocked. The exact count is not predictable, because Go repeats a sync
	// that a signal has interrupted.
	require.Eventually(t, func() bool { return affectedOps() > before }, time.Minute, time.Millisecond)
	assert.Empty(t, syncResult)
	m.disk.Execute(disk.Command{Do: disk.Clear})
	assert.NoError(t, <-syncResult)
}

// This test checks that ordinary file operations work on the disk.
func TestDiskIsAFileSystem(t *testing.T) {
	m := mountTestDisk(t)
	require.NoError(t, os.MkdirAll(m.path("a/b"), 0o750))
	m.write("a/b/file", "text", false)
	require.NoError(t, os.Link(m.path("a/b/file"), m.path("a/link")))
	require.NoError(t, os.Symlink("b/file", m.path("a/symlink")))
	assert.Equal(t, "text", m.read("a/symlink"))
	require.NoError(t, os.Rename(m.path("a/b"), m.path("c")))
	assert.Equal(t, "text", m.read("c/file"))
	require.NoError(t, os.Chmod(m.path("c/file"), 0o604))
	info, err := os.Stat(m.path("a/link"))
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o604), info.Mode())
	assert.EqualValues(t, 2, info.Sys().(*syscall.Stat_t).Nlink)
	require.NoError(t, os.Chown(m.path("c/file"), 12, 34))
	timestamp := time.Unix(1_000_000_000, 0)
	require.NoError(t, os.Chtimes(m.path("c/file"), timestamp, timestamp))
	info, err = os.Stat(m.path("c/file"))
	require.NoError(t, err)
	assert.True(t, timestamp.Equal(info.ModTime()))
	assert.EqualValues(t, 12, info.Sys().(*syscall.Stat_t).Uid)

	file, err := os.Open(m.path("c/file"))
	require.NoError(t, err)
	require.NoError(t, os.Remove(m.path("c/file")))
	require.NoError(t, os.Remove(m.path("a/link")))
	buffer := make([]byte, 4)
	_, err = file.ReadAt(buffer, 0)
	require.NoError(t, err, "a deleted file stays readable until it is closed")
	assert.Equal(t, "text", string(buffer))
	require.NoError(t, file.Close())

	entries, err := os.ReadDir(m.dir)
	require.NoError(t, err)
	require.Len(t, entries, 2, "only a and c may be listed, not the disk's internal directory for deleted files")
	require.NoError(t, os.RemoveAll(m.path("a")))
	require.NoError(t, os.RemoveAll(m.path("c")))
	// The files were never synced, so a power failure does not bring them back.
	m.simulatePowerFailure()
	entries, err = os.ReadDir(m.dir)
	require.NoError(t, err)
	assert.Empty(t, entries)
}

func TestCommandsOverTheSocket(t *testing.T) {
	d, err := disk.New(t.TempDir())
	require.NoError(t, err)
	socket := filepath.Join(t.TempDir(), "socket")
	listener, err := Listen(t.Context(), d, socket)
	require.NoError(t, err)
	defer listener.Close()
	r, err := Send(t.Context(), socket, disk.Command{Do: disk.CutPower})
	require.NoError(t, err)
	assert.False(t, r.PowerOn)
	r, err = Send(t.Context(), socket, disk.Command{Do: "explode"})
	require.NoError(t, err)
	assert.Equal(t, `unknown command "explode"`, r.Error)
}

func TestMountedDiskIsListed(t *testing.T) {
	m := mountTestDisk(t)
	mounts, err := List("/proc/self/ns/mnt")
	require.NoError(t, err)
	sources := map[string]string{}
	for _, mount := range mounts {
		sources[mount.Mountpoint] = mount.Source
	}
	assert.Equal(t, "warren-test", sources[m.path("")])
}
