package retention

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/plan"
	"warren/operate/backup/archive"
)

// newDirectory returns an empty backup directory, and makes it the working directory.
func newDirectory(t *testing.T) *Directory {
	t.Chdir(t.TempDir())
	root, err := os.OpenRoot(".")
	require.NoError(t, err)
	t.Cleanup(func() { _ = root.Close() })
	return &Directory{root: root, stack: "prod", owner: "owner", clusterID: "cluster"}
}

// addArchive adds the archive of a backup on the given day, where day 1 is 1 January 2020.
func addArchive(t *testing.T, d *Directory, day int, missing ...plan.QueueID) string {
	name, err := d.Add(func(to io.Writer) (archive.Manifest, error) {
		_, err := fmt.Fprint(to, "day ", day)
		header := archive.Header{Began: time.Date(2020, 1, day, 3, 0, 0, 0, time.UTC)}
		return archive.Manifest{Header: header, ClusterID: d.clusterID, Missing: missing}, err
	})
	require.NoError(t, err)
	return name
}

func fileNames(t *testing.T) []string {
	names, err := filepath.Glob("*")
	require.NoError(t, err)
	return names
}

func TestRetentionNeitherCountsNorDeletesWhatItCannotProve(t *testing.T) {
	// A plant puts something that must not count into the directory, for the given day.
	type plant func(t *testing.T, d *Directory, day int)
	altered := func(alter func(name string) error) plant {
		return func(t *testing.T, d *Directory, day int) { require.NoError(t, alter(addArchive(t, d, day))) }
	}
	replaced := func(create func(moved, name string) error) plant {
		return altered(func(name string) error {
			if err := os.Rename(name, name+".moved"); err != nil {
				return err
			}
			return create(name+".moved", name)
		})
	}
	writtenBy := func(owner, clusterID string) plant {
		return func(t *testing.T, d *Directory, day int) {
			addArchive(t, &Directory{root: d.root, stack: d.stack, owner: owner, clusterID: clusterID}, day)
		}
	}
	for kind, plant := range map[string]plant{
		"made-up name": func(t *testing.T, _ *Directory, day int) {
			require.NoError(t, os.WriteFile(fmt.Sprintf("prod-2099010%dT000000Z.warren", day), nil, 0o600))
		},
		"empty":     altered(func(name string) error { return os.Truncate(name, 0) }),
		"truncated": altered(func(name string) error { return os.Truncate(name, 4) }),
		"extended":  altered(func(name string) error { return os.Truncate(name, 6) }),
		"renamed": altered(func(name string) error {
			return os.Rename(name, strings.Replace(name, "T03", "T04", 1))
		}),
		"overwritten with another archive": altered(func(name string) error {
			return os.WriteFile(name, []byte("day 3"), 0o600)
		}),
		"copied": func(t *testing.T, d *Directory, day int) {
			name := addArchive(t, d, 3)
			require.NoError(t, os.Link(name, strings.Replace(name, "03T", fmt.Sprintf("0%dT", day), 1)))
			require.NoError(t, os.Link(name, strings.Replace(name, ".", fmt.Sprintf(" (%d).", day), 1)))
		},
		"symbolic link":  replaced(os.Symlink),
		"pipe":           replaced(func(_, name string) error { return syscall.Mkfifo(name, 0o600) }),
		"directory":      replaced(func(_, name string) error { return os.Mkdir(name, 0o700) }),
		"partial backup": func(t *testing.T, d *Directory, day int) { addArchive(t, d, day, plan.QueueID{}) },
		"future date":    func(t *testing.T, d *Directory, day int) { addArchive(t, d, 100_000+day) },
		"another state":  writtenBy("other", "cluster"),
		"lost cluster":   writtenBy("owner", "lost"),
	} {
		t.Run(kind, func(t *testing.T) {
			d := newDirectory(t)
			plant(t, d, 1) // If this counted, it would be deleted.
			oldest := addArchive(t, d, 2)
			addArchive(t, d, 3)
			plant(t, d, 4) // If this counted, the archive of day 3 would be deleted.
			added := addArchive(t, d, 5)
			want := slices.DeleteFunc(fileNames(t), func(name string) bool { return name == oldest })

			var output strings.Builder
			require.NoError(t, d.Prune(t.Context(), added, 2, func(line string) { output.WriteString(line) }))
			assert.Equal(t, want, fileNames(t))
			assert.Contains(t, output.String(), "Neither counting nor deleting")
		})
	}
}

func TestExpired(t *testing.T) {
	archives := []storedArchive{{name: "a"}, {name: "b"}, {name: "bad", problem: archive.ErrDamaged},
		{name: "added"},
		{name: "later"}}
	for keep, want := range map[int][]string{0: {"a", "b"}, 1: {"a", "b"}, 2: {"a"}, 3: {}, 9: {}} {
		names, err := expired(archives, "added", keep)
		require.NoError(t, err)
		assert.Equal(t, want, names, "keep %d", keep)
	}
	for _, added := range []string{"bad", "missing"} {
		_, err := expired(archives, added, 1)
		assert.ErrorContains(t, err, "could not be verified")
	}
}

func TestOpenNewestIgnoresForeignFilesButReportsDamage(t *testing.T) {
	d := newDirectory(t)
	require.NoError(t, os.WriteFile("prod-20200109T000000Z.warren", nil, 0o600))
	_, err := d.OpenNewest(t.Context(), time.Now())
	require.ErrorContains(t, err, "contains no complete archive")

	addArchive(t, d, 1)
	newest := addArchive(t, d, 2)
	file, err := d.OpenNewest(t.Context(), time.Now())
	require.NoError(t, err)
	defer file.Close()
	content, err := io.ReadAll(file)
	require.NoError(t, err)
	assert.Equal(t, "day 2", string(content))

	require.NoError(t, os.Truncate(newest, 1))
	_, err = d.OpenNewest(t.Context(), time.Now())
	assert.ErrorIs(t, err, archive.ErrDamaged)
}

func TestAFailedBackupLeavesNothing(t *testing.T) {
	d := newDirectory(t)
	_, err := d.Add(func(io.Writer) (archive.Manifest, error) {
		return archive.Manifest{},
			errors.New("failed")
	})
	require.Error(t, err)
	_, err = d.Add(func(io.Writer) (archive.Manifest, error) { return archive.Manifest{ClusterID: "new"}, nil })
	require.ErrorContains(t, err, "ID changed")
	assert.Empty(t, fileNames(t))
}
