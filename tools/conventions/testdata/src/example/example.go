// Package example contains one violation of each convention, followed by the conventional form.
package example

import (
	"cmp"
	"os"
)

func violations(file *os.File) error {
	unsynced := file.Sync() // want "unsynced is an error"

	if file.Close(); unsynced != nil { // want "a side effect is hidden"
		return unsynced
	}
	return cmp.Or(os.Chmod("a", 0), os.Remove("a")) // want "do not combine errors with cmp.Or"
}

func conventional(file *os.File, name string) error {
	syncErr := file.Sync()
	if err := file.Close(); err != nil {
		return err
	}
	if syncErr != nil {
		return syncErr
	}
	return os.Remove(cmp.Or(name, "default"))
}
