// Package lookup implements the tables of the lookup step. That step is a join: it extracts a key from each line, finds
// the table's row with that key, and adds the row to the line. The table is a file, or a table in a database.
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

	"weir/internal/connector"
	"weir/internal/connector/csv"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/internal/connector/text"
	"weir/internal/expr/jq"
)

// Spec holds the settings of a lookup step. Exactly one of File, Postgres and SQLite is set. A relative path stays
// relative here, because each node resolves it against its own directory.
type Spec struct {
	File     string                         `json:",omitempty"`
	CSV      bool                           `json:",omitempty"`
	Dialect  *csv.Dialect                   `json:",omitempty"`
	Postgres *postgresconfig.LookupSettings `json:",omitempty"`
	SQLite   *sqliteconfig.LookupSettings   `json:",omitempty"`

	Key   string // the jq filter that extracts the key of a row
	Match string // the jq filter that extracts the key to look up from a line
	Into  string // the field of the line that receives the row
	// Refresh is the interval at which a file is reloaded if it has changed, or at which the cached rows of a database are
	// dropped. 0 means never.
	Refresh time.Duration `json:",omitempty"`

	upserted *[]text.UpsertedField // a pointer, so that Specs stay comparable
	// marksTypes is set if a role downstream can use the typed values of Parquet or Postgres.
	marksTypes bool
}

// WithTypedValues returns a copy of s whose Rows have their types, if those are used.
func WithTypedValues(s Spec, areUsed bool) *Spec {
	s.marksTypes = areUsed
	return &s
}

// WithUpsertedFields returns a copy of s that rejects a file whose header or schema lacks one of the fields.
func WithUpsertedFields(s Spec, fields []text.UpsertedField) *Spec {
	s.upserted = &fields
	return &s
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

// columnFilterPattern matches a jq filter that selects one top-level field: .name, ."name" or .["name"].
var columnFilterPattern = regexp.MustCompile(`^\s*\.(?:(\w+)|"([^"\\]+)"|\["([^"\\]+)"\])\s*$`)

// Column returns the name of the column that Key selects, or "" if Key is a more complex filter.
func (s *Spec) Column() string {
	m := columnFilterPattern.FindStringSubmatch(s.Key)
	if m == nil {
		return ""
	}
	return m[1] + m[2] + m[3]
}

// A Table is a source of rows. It is safe for concurrent use.
type Table interface {
	// Find returns the rows that match any of the keys, and possibly others: a file table returns all its rows. Each key
	// must be in the normalized form that the function AppendKey produces. The caller must not modify the result. If the
	// table is not available yet, the error is a stream.Retry.
	Find(ctx context.Context, keys []string) (Rows, error)
	// Run maintains the table until ctx is cancelled, and then closes its connections.
	Run(ctx context.Context) error
}

// Open opens the table that s describes. A file is loaded immediately, so that an invalid one stops the run before it
// starts. If another process is still writing the file, Find loads it later. A database is connected on first use.
func Open(s *Spec, dir string, maxRecordBytes int, log *slog.Logger) (Table, error) {
	key, err := jq.Compile(s.Key)
	if err != nil {
		return nil, err
	}
	if s.Postgres == nil && s.SQLite == nil {
		f := &fileTable{spec: s, keyFilter: key, path: s.Path(dir), maxRecordBytes: maxRecordBytes, log: log}
		return f, f.open()
	}
	db, err := openDatabase(s, dir)
	return &cachedTable{spec: s, keyFields: keyFields{s.Column()}, db: db}, err
}

// openDatabase opens the Postgres or SQLite table of s through its driver.
func openDatabase(s *Spec, dir string) (connector.LookupTable, error) {
	if s.Postgres != nil {
		driver, err := postgresconfig.Slot.Driver()
		if err != nil {
			return nil, err
		}
		return driver.OpenLookup(s.Postgres, s.Column(), s.marksTypes)
	}
	driver, err := sqliteconfig.Slot.Driver()
	if err != nil {
		return nil, err
	}
	return driver.OpenLookup(s.Path(dir), s.SQLite.Table, s.Column())
}
