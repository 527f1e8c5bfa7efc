package spec

// The local table of a lookup. Unlike the rest of the package, this looks at the file's directory.

import (
	"maps"
	"path/filepath"
	"slices"

	"weir/internal/base/glob"
)

// tableFiles returns the patterns of the files that are shipped with a lookup. An absolute path names a file that each node has.
func (f *File) tableFiles(r Role) []string {
	if r.Step == nil || r.Step.Lookup == nil {
		return nil
	}
	path := r.Step.Lookup.Path("")
	if path == "" || filepath.IsAbs(path) {
		return nil
	}
	patterns := []string{glob.Quote(path)}
	if log := glob.Quote(path + "-wal"); r.Step.Lookup.SQLite != nil && len(f.matches(log)) > 0 {
		patterns = append(patterns, log) // It has the newest rows.
	}
	return patterns
}

// writerOfTable returns the sink that would replace the file of a lookup; "" = none.
func (f *File) writerOfTable(r Role) string {
	if r.Step == nil || r.Step.Lookup == nil || r.Step.Lookup.File == "" {
		return ""
	}
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		if f.Roles[name].sink().File == r.Step.Lookup.Path(f.Dir) {
			return name
		}
	}
	return ""
}
