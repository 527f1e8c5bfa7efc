// Package lookup implements the tables of the lookup step, which adds to each line the row of a table that has the
// line's key.
//
// A file is held entirely in memory (file.go). A database is queried for the keys of many lines at a time, and its rows
// are cached (database.go). For a file, this package decides when two keys are equal (key.go), whereas a database
// applies its own equality.
package lookup

import (
	"context"
	"log/slog"
	"path/filepath"
	"regexp"
	"time"

	"weir/internal/connector/csv"
	"weir/internal/connector/postgres"
	"weir/internal/connector/sqlite"
	"weir/internal/step/jq"
)

// Spec holds the settings of a lookup step. Exactly one of File, Postgres and SQLite is set. Paths are stored as
// written, because each node resolves them against its own directory.
type Spec struct {
	File     string                   `json:",omitempty"`
	CSV      bool                     `json:",omitempty"`
	Dialect  *csv.Dialect             `json:",omitempty"`
	Postgres *postgres.LookupSettings `json:",omitempty"`
	SQLite   *sqlite.LookupSettings   `json:",omitempty"`

	Key     string        // the jq filter that extracts the key of a row
	Match   string        // the jq filter that extracts the key to look up from a line
	Into    string        // the field of the line that receives the row
	Refresh time.Duration `json:",omitempty"` // how often a changed file is reloaded, or cached rows are dropped; 0 means never
}

// Path returns the local file that holds the table, resolving a relative path against dir. It returns "" if the table
// is on a database server.
func (s *Spec) Path(dir string) string {
	path := s.File
	if s.SQLite != nil {
		path = s.SQLite.File
	}
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

var columnFilter = regexp.MustCompile(`^\s*\.(?:(\w+)|"([^"\\]+)"|\["([^"\\]+)"\])\s*$`)

// Column returns the name of the column that Key selects, or "" if Key is a more complex filter.
func (s *Spec) Column() string {
	m := columnFilter.FindStringSubmatch(s.Key)
	if m == nil {
		return ""
	}
	return m[1] + m[2] + m[3]
}

// A Table is a source of rows. It is safe for concurrent use.
type Table interface {
	// Find returns a superset of the rows that match any of the keys, each of which must be encoded by AppendKey. The
	// caller must not modify the result. A file table ignores keys and returns all rows. If the table is not available
	// yet, the error is a stream.Retry.
	Find(ctx context.Context, keys []string) (Rows, error)
	// Run maintains the table until ctx is cancelled, and then closes its connections.
	Run(ctx context.Context) error
}

// Open opens the table that s describes. A file is loaded immediately, so that an invalid one stops the run before it
// starts; if it is still being written, Find loads it later. A database is connected on first use.
func Open(s *Spec, dir string, recordMax int, log *slog.Logger) (Table, error) {
	key, err := jq.Compile(s.Key)
	if err != nil {
		return nil, err
	}
	var source database
	switch {
	case s.Postgres != nil:
		source, err = postgres.NewLookup(s.Postgres, s.Column())
	case s.SQLite != nil:
		source, err = sqlite.NewLookup(s.Path(dir), s.SQLite.Table, s.Column())
	default:
		f := &fileTable{spec: s, keyFilter: key, path: s.Path(dir), recordMax: recordMax, log: log}
		return f, f.open()
	}
	return &cachedTable{spec: s, db: source}, err
}
