package write

// The records of an Output are the hidden files beside it: its journal or manifest, and its list of written files.

import (
	"errors"
	"os"
	"path/filepath"

	"weir/internal/connector/file/diskio"
)

// HasFixedName reports whether the output is one file, whose name has no placeholders.
func (o Output) HasFixedName() bool { return o.layout().hasFixedName }

// HasRecords reports whether any record of the output exists.
func (o Output) HasRecords() bool { return len(o.recordPaths()) > 0 }

// RemoveRecords removes the records of the output, unless a sink is writing it, or they have rows that it lacks.
func (o Output) RemoveRecords() error {
	if !o.HasRecords() {
		return nil
	} else if err := CheckNoHiddenOutput(o.Template); err != nil {
		return err
	}
	lock, err := o.Lock()
	if err != nil {
		return err
	}
	for _, path := range o.recordPaths() {
		err = errors.Join(err, os.Remove(path))
	}
	return errors.Join(err, lock.Close())
}

func (o Output) recordPaths() (paths []string) {
	l := o.layout()
	for _, name := range append(o.stateFiles(l, l.dir), writtenFileListName(l.series.Name)) {
		if path := filepath.Join(l.dir, name); (diskio.OS{}).Exists(path) {
			paths = append(paths, path)
		}
	}
	return paths
}
