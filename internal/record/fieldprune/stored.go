package fieldprune

// This file covers pruning in a data directory, where three things outlive a run:
//
//   - Record IDs depend on the pruned lines, and so do the positions and read histories of Parquet. The directory therefore
//     stores its columns when it begins (StoredColumns), and each run prunes the same rows in the same way.
//   - An edit may need other columns. A Parquet tap then still counts the pruned lines, but emits the whole rows.
//   - A dead letter needs its whole row. The step reads that from the file again, with a RowReader.

import (
	"bytes"
	"slices"

	"weir/internal/base/fieldpath"
)

// StoredColumns says how the local files of a data directory are pruned. Its JSON form is stored.
type StoredColumns struct {
	Fields []string `json:"fields"`
	Merges bool     `json:"merges,omitempty"` // see Columns.Merges
	IsCSV  bool     `json:"csv,omitempty"`    // CSV is pruned, instead of Parquet
	// IsWidened is set once Fields have not been enough for a run. From then on, the taps emit whole rows.
	IsWidened bool `json:"widened,omitempty"`
}

// Covers reports whether lines that are pruned to c have all that needed asks for. If needed is nil, that is the whole row.
func (c *StoredColumns) Covers(needed *StoredColumns) bool {
	isMissing := func(name string) bool { return !slices.Contains(c.Fields, name) }
	return needed != nil && c.IsCSV == needed.IsCSV && (c.Merges || !needed.Merges) && !slices.ContainsFunc(needed.Fields, isMissing)
}

// A PrunedRow is a line of a pruned block, and says where it came from.
type PrunedRow struct {
	Text []byte
	Path string
	Line uint64 // its number in the file, from 1
	Mark string // the value of the block's Header
}

// A RowReader returns the whole row of a pruned one, which is valid until the next call. It is quick if the lines of a block
// are requested in ascending order, and not safe for concurrent use.
type RowReader func(PrunedRow) ([]byte, error)

// IsPartOf reports whether whole has each member of the pruned row, with the same value.
func (r PrunedRow) IsPartOf(whole []byte) bool {
	missing := make(map[string][]byte)
	for name, value := range fieldpath.Members(r.Text) {
		missing[string(name)] = value
	}
	for name, value := range fieldpath.Members(whole) {
		if bytes.Equal(missing[string(name)], value) {
			delete(missing, string(name))
		}
	}
	return len(missing) == 0
}

// Fix gives the gate the columns of a data directory, if that has any. Close then has no effect, because the rows that are pruned
// must not depend on its timing. Call Fix before any reader is opened. g may be nil.
func (g *Gate) Fix(columns *StoredColumns) {
	if g != nil && columns != nil {
		g.stored.Store(columns)
	}
}

// Stored returns what was passed to Fix, or nil. g may be nil.
func (g *Gate) Stored() *StoredColumns {
	if g == nil {
		return nil
	}
	return g.stored.Load()
}
