package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"warren/internal/progress"
	"warren/operate/backup/keys"
	"warren/operate/backup/storage"
)

// OpenOptions configures how an archive is read.
type OpenOptions struct {
	// Key selects the file with the private key.
	Key keys.Options
	// Stdin provides the archive whose name is "-".
	Stdin io.Reader
	// Progress receives a line for each step.
	Progress progress.Func
}

// Open reads and verifies the named archive. The archive can be used until ctx ends, and must be closed.
func Open(ctx context.Context, name string, o OpenOptions) (*Archive, error) {
	if name == storage.Stdio {
		return o.read(ctx, name, o.Stdin)
	}
	file, err := storage.OpenFile(name)
	if err != nil {
		return nil, err
	}
	return o.ReadFile(ctx, name, file)
}

// ReadFile verifies the archive in a file, which is then closed together with the archive.
func (o OpenOptions) ReadFile(ctx context.Context, name string, file *os.File) (*Archive, error) {
	a, err := o.read(ctx, name, file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	a.openFiles = append(a.openFiles, file)
	return a, nil
}

func (o OpenOptions) read(ctx context.Context, name string, from io.Reader) (*Archive, error) {
	identities, err := o.Key.Identities()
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
		if strings.HasSuffix(name, Extension) {
			return false,
				fmt.Errorf("the archive %q cannot be restored together with other files: name one archive", name)
		}
	}
	return true, nil
}

// isArchive reports whether the named file is an archive rather than a definitions file.
func isArchive(name string) bool {
	// Definitions are not signed, so they must not be accepted from someone who has replaced an archive.
	if strings.HasSuffix(name, Extension) {
		return true
	}
	info, err := os.Stat(name)
	if err != nil {
		return name == storage.Stdio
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
