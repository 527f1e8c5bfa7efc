package dead

// When a corrected file is read again, an upsert table gets its new rows. The dead letters of the earlier version stay,
// because they may be the only copy of their lines. But replaying them could overwrite those rows, so they are marked.

import (
	"crypto/sha256"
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

// bucketMissed has the replacements that some node may have missed: big-endian UntilMS and a digest -> Replacement as JSON.
// The keys of releases up to 0.10.0 are sequence numbers, which sort as the oldest.
var bucketMissed = []byte("missed-replacements")

// maxMissedReplacements and maxMissedBytes bound bucketMissed, which must fit into one message between nodes.
const maxMissedReplacements, maxMissedBytes = 4096, 32 << 20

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
	if len(replacements) == 0 {
		return nil
	}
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

// RecordMissed stores a replacement for the nodes that may not have been told of it.
func (s *Store) RecordMissed(r Replacement) error { return s.RecordAllMissed([]Replacement{r}) }

// RecordAllMissed is RecordMissed for several replacements, of which the store may have some already.
func (s *Store) RecordAllMissed(replacements []Replacement) error {
	if len(replacements) == 0 {
		return nil
	}
	s.awaitSimulatedCommit()
	return s.db.Update(func(tx *bbolt.Tx) error {
		missed, err := tx.CreateBucketIfNotExists(bucketMissed)
		if err != nil {
			return err
		}
		for _, r := range replacements {
			encoded, err := json.Marshal(r)
			if err != nil {
				return err
			}
			digest := sha256.Sum256(encoded)
			key := append(binary.BigEndian.AppendUint64(nil, uint64(r.UntilMS)), digest[:8]...)
			if missed.Get(key) != nil {
				continue
			}
			if err := missed.Put(key, prependChecksum(encoded)); err != nil {
				return err
			}
		}
		return evictOldestMissed(missed)
	})
}

// evictOldestMissed keeps the newest entry, and as many further ones as the limits allow.
func evictOldestMissed(missed *bbolt.Bucket) error {
	var evicted [][]byte
	cursor, entries, bytes := missed.Cursor(), 0, 0
	for key, value := cursor.Last(); key != nil; key, value = cursor.Prev() {
		entries, bytes = entries+1, bytes+len(value)
		if entries > maxMissedReplacements || entries > 1 && bytes > maxMissedBytes {
			evicted = append(evicted, key)
		}
	}
	for _, key := range evicted {
		if err := missed.Delete(key); err != nil {
			return err
		}
	}
	return nil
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
