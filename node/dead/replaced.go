package dead

// When a corrected file is read again, an upsert table gets its new rows. The dead letters of the earlier version stay,
// because they may be the only copy of their lines. But replaying them could overwrite those rows, so they are marked.

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"go.etcd.io/bbolt"

	"weir/internal/record/fileref"
	"weir/stream/wire"
)

// A Replacement selects the dead letters that may stem from earlier versions of some input.
type Replacement struct {
	Pipeline string   `json:"pipeline"`
	Roles    []string `json:"roles"`           // the roles between that input and an upsert table
	Input    string   `json:"input"`           // describes the input in messages
	Files    []string `json:"files,omitempty"` // the paths of the input; empty if the tap does not list them
	// ExceptRecords has prefixes of Letter.Record that are known to stem from other input, or from the new version.
	ExceptRecords []string `json:"except_records,omitempty"`
}

// matches reports whether l may stem from the replaced input. That includes a dead letter that does not name its file.
func (r Replacement) matches(l Letter) bool {
	isExcepted := slices.ContainsFunc(r.ExceptRecords, func(prefix string) bool { return strings.HasPrefix(l.Record, prefix) })
	if isExcepted || !slices.Contains(r.Roles, l.Role) {
		return false
	}
	_, file, hasFile := strings.Cut(l.Header[wire.HeaderAt], " ") // "LINE FILE"
	if !hasFile {
		file = l.Header[fileref.HeaderPath]
	}
	// A header's path may be relative to the working directory of an earlier run.
	isSameFile := func(path string) bool { return path == file || strings.HasSuffix(path, "/"+file) }
	return file == "" || len(r.Files) == 0 || slices.ContainsFunc(r.Files, isSameFile)
}

// MarkReplaced durably sets Letter.Replaced in the dead letters that r selects, unless it is set already.
func (s *Store) MarkReplaced(r Replacement) error {
	var ids []string
	err := s.Each(Filter{Name: r.Pipeline}, func(l Letter) {
		if l.Replaced == "" && r.matches(l) {
			ids = append(ids, l.ID)
		}
	})
	if err != nil || len(ids) == 0 {
		return err
	}
	return s.db.Update(func(tx *bbolt.Tx) error {
		for _, id := range ids {
			if err := markLetter(tx, []byte(id), r.Input); err != nil && !errors.Is(err, ErrNone) {
				return err
			}
		}
		return nil
	})
}

func markLetter(tx *bbolt.Tx, id []byte, input string) error {
	l, err := readLetter(tx, id)
	if err != nil {
		return err
	}
	l.Replaced = input
	encoded, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return tx.Bucket(bucketLetters).Put(id, prependChecksum(encoded))
}
