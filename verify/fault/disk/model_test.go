//go:build linux

package disk

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// model is a simple in-memory specification of a disk. It stores the current and the durable state of each
// file and directory.
type model struct {
	root *modelInode
}

// modelInode is a file or a directory in the model.
type modelInode struct {
	isDir bool

	// current and synced are the contents of a file now and as of its last sync.
	current, synced []byte

	// entries and durable are the entries of a directory now and as of its last sync.
	entries, durableEntries map[string]*modelInode
}

func newDirectory() *modelInode {
	return &modelInode{isDir: true, entries: map[string]*modelInode{}, durableEntries: map[string]*modelInode{}}
}

// commitEntries makes the entries of all directories durable, as every sync does.
func (m *model) commitEntries() {
	// The walk starts at the root, so it skips directories that have been removed.
	m.walk(m.root, func(dir *modelInode) { dir.durableEntries = maps.Clone(dir.entries) })
}

// walk calls do for dir and for every directory below it.
func (m *model) walk(dir *modelInode, do func(*modelInode)) {
	do(dir)
	for _, t := range dir.entries {
		if t.isDir {
			m.walk(t, do)
		}
	}
}

// losePower reverts the model to its durable state.
func (m *model) losePower() {
	seen := map[*modelInode]bool{}
	var revert func(*modelInode)
	revert = func(t *modelInode) {
		if seen[t] {
			return
		}
		seen[t] = true
		if !t.isDir {
			t.current = slices.Clone(t.synced)
			return
		}
		t.entries = maps.Clone(t.durableEntries)
		for _, child := range t.entries {
			revert(child)
		}
	}
	revert(m.root)
}

// tree returns the visible contents of the model, as one line for each path.
func (m *model) tree() []string {
	var lines []string
	var list func(dir *modelInode, path string)
	list = func(dir *modelInode, path string) {
		for entry, t := range dir.entries {
			entryPath := filepath.Join(path, entry)
			if t.isDir {
				lines = append(lines, entryPath+"/")
				list(t, entryPath)
			} else {
				lines = append(lines, fmt.Sprintf("%s %x", entryPath, t.current))
			}
		}
	}
	list(m.root, "")
	slices.Sort(lines)
	return lines
}

// readTree returns the contents of a real directory, in the same format as model.tree.
func readTree(t require.TestingT, root string) []string {
	var lines []string
	require.NoError(t, filepath.WalkDir(root, func(path string, entry os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		relativePath, _ := filepath.Rel(root, path)
		switch {
		case relativePath == ".":
		case relativePath == DeletedFilesDir:
			return filepath.SkipDir
		case entry.IsDir():
			lines = append(lines, relativePath+"/")
		default:
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			lines = append(lines, fmt.Sprintf("%s %x", relativePath, data))
		}
		return nil
	}))
	slices.Sort(lines)
	return lines
}

// stateMachine applies each operation to both a disk and its model.
type stateMachine struct {
	disk  *Disk
	model *model
	// inodes maps each inode of the model to the corresponding inode of the disk.
	inodes map[*modelInode]*Inode
}

// choose draws a random directory from the model if dirs is true, and a random file otherwise.
func (r *stateMachine) choose(t *rapid.T, dirs bool, label string) *modelInode {
	var list []*modelInode
	var paths []string
	var collect func(dir *modelInode, path string)
	collect = func(dir *modelInode, path string) {
		if dirs {
			list, paths = append(list, dir), append(paths, path)
		}
		for _, entry := range slices.Sorted(maps.Keys(dir.entries)) {
			child := dir.entries[entry]
			if child.isDir {
				collect(child, filepath.Join(path, entry))
			} else if !dirs {
				list, paths = append(list, child), append(paths, filepath.Join(path, entry))
			}
		}
	}
	collect(r.model.root, ".")
	if len(list) == 0 {
		t.Skip("there is nothing to choose from")
	}
	i := rapid.IntRange(0, len(list)-1).Draw(t, label)
	t.Logf("%s: %s", label, paths[i])
	return list[i]
}

func drawName(t *rapid.T, label string) string {
	return rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, label)
}

func (r *stateMachine) create(t *rapid.T) {
	dir, entry := r.choose(t, true, "in"), drawName(t, "name")
	n, err := r.disk.Mknod(r.inodes[dir], entry, 0o644, currentOwner())
	if dir.entries[entry] != nil {
		require.ErrorIs(t, err, syscall.EEXIST)
		return
	}
	require.NoError(t, err)
	file := &modelInode{}
	dir.entries[entry], r.inodes[file] = file, n
}

func (r *stateMachine) mkdir(t *rapid.T) {
	dir, entry := r.choose(t, true, "in"), drawName(t, "name")
	n, err := r.disk.Mkdir(r.inodes[dir], entry, 0o755, currentOwner())
	if dir.entries[entry] != nil {
		require.ErrorIs(t, err, syscall.EEXIST)
		return
	}
	require.NoError(t, err)
	created := newDirectory()
	dir.entries[entry], r.inodes[created] = created, n
}

func (r *stateMachine) write(t *rapid.T) {
	file := r.choose(t, false, "file")
	// The offsets include both sides of the disk's block boundary at 4096 bytes.
	offset := rapid.SampledFrom([]int{0, 1, 4095, 4096, 5000}).Draw(t, "offset")
	data := rapid.SliceOfN(rapid.Byte(), 1, 20).Draw(t, "data")
	h, err := r.disk.Open(r.inodes[file], syscall.O_WRONLY)
	require.NoError(t, err)
	_, err = h.WriteAt(data, int64(offset), nil)
	require.NoError(t, err)
	require.NoError(t, h.Close())
	grown := make([]byte, max(len(file.current), offset+len(data)))
	copy(grown, file.current)
	copy(grown[offset:], data)
	file.current = grown
}

func (r *stateMachine) truncate(t *rapid.T) {
	file := r.choose(t, false, "file")
	size := rapid.SampledFrom([]int{0, 3, 4096, 6000}).Draw(t, "size")
	require.NoError(t, r.disk.Truncate(r.inodes[file], int64(size)))
	resized := make([]byte, size)
	copy(resized, file.current)
	file.current = resized
}

func (r *stateMachine) syncFile(t *rapid.T) {
	file := r.choose(t, false, "file")
	h, err := r.disk.Open(r.inodes[file], syscall.O_RDONLY)
	require.NoError(t, err)
	require.NoError(t, h.Sync(nil))
	require.NoError(t, h.Close())
	file.synced = slices.Clone(file.current)
	r.model.commitEntries()
}

func (r *stateMachine) syncDir(t *rapid.T) {
	dir := r.choose(t, true, "directory")
	require.NoError(t, r.disk.SyncDir(r.inodes[dir], nil))
	r.model.commitEntries()
}

func (r *stateMachine) unlink(t *rapid.T) {
	dir, entry := r.choose(t, true, "in"), drawName(t, "name")
	err := r.disk.Unlink(r.inodes[dir], entry)
	switch existing := dir.entries[entry]; {
	case existing == nil:
		require.ErrorIs(t, err, syscall.ENOENT)
	case existing.isDir:
		require.ErrorIs(t, err, syscall.EISDIR)
	default:
		require.NoError(t, err)
		delete(dir.entries, entry)
	}
}

func (r *stateMachine) rmdir(t *rapid.T) {
	dir, entry := r.choose(t, true, "in"), drawName(t, "name")
	err := r.disk.Rmdir(r.inodes[dir], entry)
	switch existing := dir.entries[entry]; {
	case existing == nil:
		require.ErrorIs(t, err, syscall.ENOENT)
	case !existing.isDir:
		require.ErrorIs(t, err, syscall.ENOTDIR)
	case len(existing.entries) > 0:
		require.ErrorIs(t, err, syscall.ENOTEMPTY)
	default:
		require.NoError(t, err)
		delete(dir.entries, entry)
	}
}

func (r *stateMachine) link(t *rapid.T) {
	file := r.choose(t, false, "file")
	dir, entry := r.choose(t, true, "in"), drawName(t, "name")
	err := r.disk.Link(r.inodes[file], r.inodes[dir], entry)
	if dir.entries[entry] != nil {
		require.ErrorIs(t, err, syscall.EEXIST)
		return
	}
	require.NoError(t, err)
	dir.entries[entry] = file
}

func (r *stateMachine) rename(t *rapid.T) {
	from, entry := r.choose(t, true, "from"), drawName(t, "name")
	to, newEntry := r.choose(t, true, "to"), drawName(t, "new name")
	moved, overwritten := from.entries[entry], to.entries[newEntry]
	if moved != nil && moved.isDir {
		inside := false
		r.model.walk(moved, func(dir *modelInode) { inside = inside || dir == to })
		if inside {
			t.Skip("the kernel refuses to move a directory into itself")
		}
	}
	err := r.disk.Rename(r.inodes[from], entry, r.inodes[to], newEntry, false)
	switch {
	case moved == nil:
		require.ErrorIs(t, err, syscall.ENOENT)
		return
	case overwritten == moved:
		require.NoError(t, err)
		return
	case overwritten != nil && (overwritten.isDir != moved.isDir || len(overwritten.entries) > 0):
		require.Error(t, err)
		return
	}
	require.NoError(t, err)
	delete(from.entries, entry)
	to.entries[newEntry] = moved
}

func (r *stateMachine) losePower(t *rapid.T) {
	require.Empty(t, r.disk.Execute(Command{Do: DiscardUnsynced}).Error)
	r.model.losePower()
}

func currentOwner() Owner { return Owner{uint32(os.Getuid()), uint32(os.Getgid())} }

// This test applies random operations, including power failures, to a disk and its model, and compares
// them.
func TestDiskMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		backing, err := os.MkdirTemp("", "warren-disk-")
		require.NoError(t, err)
		defer os.RemoveAll(backing)
		d, err := New(backing)
		require.NoError(t, err)
		r := &stateMachine{disk: d, model: &model{root: newDirectory()}}
		r.inodes = map[*modelInode]*Inode{r.model.root: d.Root()}
		t.Repeat(map[string]func(*rapid.T){
			"create": r.create, "mkdir": r.mkdir, "write": r.write, "truncate": r.truncate,
			"sync a file": r.syncFile, "sync a directory": r.syncDir, "unlink": r.unlink, "rmdir": r.rmdir,
			"link": r.link, "rename": r.rename, "lose": r.losePower,
			// rapid runs the action with the empty name after every step, as an invariant.
			"": func(t *rapid.T) { require.Equal(t, r.model.tree(), readTree(t, backing)) },
		})
		r.losePower(t)
		require.Equal(t, r.model.tree(), readTree(t, backing))
		remaining, err := os.ReadDir(filepath.Join(backing, DeletedFilesDir))
		require.NoError(t, err)
		require.Empty(t, remaining, "no deleted files may be kept after a power failure")
	})
}
