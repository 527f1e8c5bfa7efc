// Package lookup finds the rows of a table by their keys. A file is held in memory (file.go). A database is asked for the keys of many
// lines at once, and its rows are cached (database.go). key.go says which values match the rows of a file. A database decides that itself.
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

// Spec has the settings of a lookup. One of File, Postgres and SQLite is set. Paths are as written, since each node has its own directory.
type Spec struct {
	File     string                   `json:",omitempty"`
	CSV      bool                     `json:",omitempty"`
	Dialect  *csv.Dialect             `json:",omitempty"`
	Postgres *postgres.LookupSettings `json:",omitempty"`
	SQLite   *sqlite.LookupSettings   `json:",omitempty"`

	Key     string        // a jq filter over a row
	Match   string        // a jq filter over a line
	Into    string        // the field that gets the row
	Refresh time.Duration `json:",omitempty"`
}

// Path returns the local file that has the table, if relative paths begin in dir. It is "" for a server.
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

// Column returns the column that Key names, or "" if Key computes something.
func (s *Spec) Column() string {
	m := columnFilter.FindStringSubmatch(s.Key)
	if m == nil {
		return ""
	}
	return m[1] + m[2] + m[3]
}

// A Table is safe for concurrent use.
type Table interface {
	// Find returns at least those rows that match one of the keys, which AppendKey makes. The caller must not change them. A file
	// needs no keys. If the table is not available yet, the error is a stream.Retry.
	Find(ctx context.Context, keys []string) (Rows, error)
	// Run maintains the table until ctx ends, and then closes its connections.
	Run(ctx context.Context) error
}

// Open reads a file at once, so that a bad one stops a run before it begins. A file that is being written is left to Find. A database
// is connected at its first use.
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
		f := &file{spec: s, key: key, path: s.Path(dir), recordMax: recordMax, log: log}
		return f, f.open()
	}
	return &cache{spec: s, source: source}, err
}
