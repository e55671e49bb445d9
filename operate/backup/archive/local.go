package archive

import (
	"archive/tar"
	"context"
	"io/fs"
	"os"
	"strings"
)

// ReadLocal reads a file or directory below dir from the local file system, and calls add for each entry.
func ReadLocal(ctx context.Context, dir, name string, add AddFunc) error {
	// OpenRoot keeps symbolic links in the node's data from leading outside the directory.
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), name, func(name string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		info, err := root.Lstat(name)
		if err != nil {
			return err
		}
		link, _ := root.Readlink(name) // The result is empty unless the file is a symbolic link.
		h, err := tar.FileInfoHeader(info, link)
		if err != nil {
			return err
		}
		h.Name = name
		if !info.Mode().IsRegular() {
			return add(h, strings.NewReader(""))
		}
		file, err := root.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		return add(h, file)
	})
}
