package write

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/connector/filetable"
	"weir/stream"
)

// checkNamesDiffer returns an error if the disk ignores letter case, and would store a partition in the file of another.
// With `hive`, the same goes for their directories, since only those hold the values.
func (s *partitionedFileSink) checkNamesDiffer(partitions []*partition) error {
	if s.singleName != "" || s.hasRunningNumber && !s.cfg.Hive {
		return nil
	}
	var names []string
	if s.spellings == nil {
		// The manifest exists, and has a name in lower case.
		if !s.manifest.disk.Exists(s.pathOf(strings.ToUpper(filepath.Base(s.manifest.path)))) {
			return nil
		}
		written, err := s.writtenFiles.load()
		if err != nil {
			return err
		}
		s.spellings = make(map[string]string)
		names = slices.DeleteFunc(slices.Sorted(maps.Keys(written)), func(name string) bool {
			return !s.manifest.Hidden[name] && !s.manifest.disk.Exists(s.pathOf(name))
		})
	}
	for _, p := range partitions {
		names = append(names, p.name)
	}
	if len(s.spellings) > maxManifestFiles {
		defer func() { s.spellings = nil }() // The next call reloads the files that still exist.
	}
	for _, name := range names {
		for ; name != "."; name = filepath.Dir(name) {
			key := filetable.FoldName(name)
			if other, known := s.spellings[key]; known && other != name {
				return &stream.ConfigError{Err: fmt.Errorf("%s and %s are one name on this disk, which ignores letter case: "+
					"give the field one spelling, as with ascii_downcase in jq, or write to another disk", s.pathOf(other), s.pathOf(name))}
			}
			if s.spellings[key] = name; !s.cfg.Hive {
				break
			}
		}
	}
	return nil
}
