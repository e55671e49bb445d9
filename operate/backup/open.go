package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"warren/internal/progress"
	"warren/operate/cluster"
)

// OpenOptions configures how an archive is read.
type OpenOptions struct {
	// Key selects the file with the private key.
	Key KeyOptions
	// Stdin provides the archive whose name is "-".
	Stdin io.Reader
	// Progress receives a line for each step.
	Progress progress.Func
}

// Open reads and verifies the named archive. The archive can be used until ctx ends, and must be closed.
func Open(ctx context.Context, name string, o OpenOptions) (*Archive, error) {
	if name == stdio {
		return o.read(ctx, name, o.Stdin)
	}
	file, err := openFile(name)
	if err != nil {
		return nil, err
	}
	return o.readFile(ctx, name, file)
}

// NoClusterAdvice says what to do if [OpenNewest] cannot be used because the cluster is not running.
const NoClusterAdvice = "To check an archive without its cluster, name its file instead of the directory"

// OpenNewest is like [Open], for the newest complete archive of a running cluster in a directory.
func OpenNewest(ctx context.Context, c *cluster.Cluster, path string, o OpenOptions) (*Archive, error) {
	dir, err := openDirectory(ctx, c, path)
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, NoClusterAdvice)
	}
	defer dir.Close()
	file, err := dir.OpenNewest(ctx, time.Now())
	if err != nil {
		return nil, err
	}
	o.Progress.Printf("Checking %s.", file.Name())
	return o.readFile(ctx, file.Name(), file)
}

// readFile verifies the archive in a file, which is then closed together with the archive.
func (o OpenOptions) readFile(ctx context.Context, name string, file *os.File) (*Archive, error) {
	a, err := o.read(ctx, name, file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	a.openFiles = append(a.openFiles, file)
	return a, nil
}

func (o OpenOptions) read(ctx context.Context, name string, from io.Reader) (*Archive, error) {
	identities, err := o.Key.identities()
	if err != nil {
		return nil, err
	}
	o.Progress.Printf("Verifying the archive.")
	a, err := readArchive(ctx, from, identities...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return a, nil
}

// AreDefinitions reports whether the files of a restore are definitions files, as opposed to one archive. It
// refuses several files if one is named like an archive, because someone could have planted definitions where
// a pattern such as *.warren finds them.
func AreDefinitions(files []string) (bool, error) {
	if len(files) == 1 {
		return !isArchive(files[0]), nil
	}
	for _, name := range files {
		if strings.HasSuffix(name, extension) {
			return false,
				fmt.Errorf("the archive %q cannot be restored together with other files: name one archive", name)
		}
	}
	return true, nil
}

// isArchive reports whether the named file is an archive rather than a definitions file.
func isArchive(name string) bool {
	// Definitions are not signed, so they must not be accepted from someone who has replaced an archive.
	if strings.HasSuffix(name, extension) {
		return true
	}
	info, err := os.Stat(name)
	if err != nil {
		return name == stdio
	}
	if !info.Mode().IsRegular() {
		return true // A pipe cannot be read twice, so it is assumed to be an archive.
	}
	file, err := os.Open(name)
	if err != nil {
		return false
	}
	defer file.Close()
	// A read error is reported later, when the whole file is read.
	beginning, _ := io.ReadAll(io.LimitReader(file, 4096))
	return beginsLikeArchive(beginning)
}
