package dead

// When a corrected file is read again, an upsert table gets its new rows. The dead letters of the earlier version stay,
// because they may be the only copy of their lines. But replaying them could overwrite those rows, so they are marked.

import (
	"encoding/binary"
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
	// UntilMS, unless it is 0, is the time of the replacement. Later dead letters are not selected.
	UntilMS int64 `json:"until_ms,omitempty"`
}

// bucketMissed has the replacements that some node has missed: big-endian sequence number -> Replacement as JSON.
var bucketMissed = []byte("missed-replacements")

// maxMissedReplacements bounds bucketMissed. The oldest entry is evicted.
const maxMissedReplacements = 4096

// matches reports whether l may stem from the replaced input. That includes a dead letter that does not name its file.
func (r Replacement) matches(l Letter) bool {
	isExcepted := slices.ContainsFunc(r.ExceptRecords, func(prefix string) bool { return strings.HasPrefix(l.Record, prefix) })
	isLater := r.UntilMS != 0 && l.TimeMS > r.UntilMS
	isBeforeUpsert := l.Pipeline == r.Pipeline && slices.Contains(r.Roles, l.Role)
	if isExcepted || isLater || !isBeforeUpsert {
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

// MarkReplaced durably sets Letter.Replaced in the dead letters that a replacement selects, unless it is set already.
func (s *Store) MarkReplaced(replacements ...Replacement) error {
	inputs := make(map[string]string) // by dead letter ID
	err := s.Each(Filter{}, func(l Letter) {
		if l.Replaced != "" {
			return
		}
		if i := slices.IndexFunc(replacements, func(r Replacement) bool { return r.matches(l) }); i >= 0 {
			inputs[l.ID] = replacements[i].Input
		}
	})
	if err != nil || len(inputs) == 0 {
		return err
	}
	s.awaitSimulatedCommit()
	return s.db.Update(func(tx *bbolt.Tx) error {
		for id, input := range inputs {
			if err := markLetter(tx, []byte(id), input); err != nil && !errors.Is(err, ErrNone) {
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

// RecordMissed stores a replacement for the nodes that could not be told of it.
func (s *Store) RecordMissed(r Replacement) error {
	encoded, err := json.Marshal(r)
	if err != nil {
		return err
	}
	s.awaitSimulatedCommit()
	return s.db.Update(func(tx *bbolt.Tx) error {
		missed, err := tx.CreateBucketIfNotExists(bucketMissed)
		if err != nil {
			return err
		}
		seq, err := missed.NextSequence()
		if err == nil && seq > maxMissedReplacements {
			err = missed.Delete(binary.BigEndian.AppendUint64(nil, seq-maxMissedReplacements))
		}
		return errors.Join(err, missed.Put(binary.BigEndian.AppendUint64(nil, seq), prependChecksum(encoded)))
	})
}

// Missed returns the replacements that RecordMissed has stored.
func (s *Store) Missed() (all []Replacement, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		missed := tx.Bucket(bucketMissed)
		if missed == nil {
			return nil
		}
		return missed.ForEach(func(_, value []byte) error {
			all = append(all, Replacement{})
			return decodeValue(value, &all[len(all)-1])
		})
	})
	return all, err
}
