package dead

import (
	"bytes"
	"encoding/json"
	"errors"

	"go.etcd.io/bbolt"
)

// A record may be redelivered after it has become a dead letter, and should not be tried again then. A role therefore
// remembers its most recent dead letters, and after a restart it loads them from the node's Store (Store.Newest).
//
// That must still work if the node has moved its dead letters to another node's store. The original store therefore
// retains the metadata of the newest moved dead letters, without their records.

// maxMovedEntries is how many moved dead letters a store retains. A role remembers no more dead letters than this.
const maxMovedEntries = 4096

// bucketMoved maps a dead letter's time and ID (see timeKey) to its metadata as JSON. It is created on first use, and
// older releases ignore it.
var bucketMoved = []byte("moved")

// Moved reports to the store that another one has taken over these dead letters. It deletes their records, but keeps
// their metadata, so that Store.Newest still lists them.
func (s *Store) Moved(letters []Letter) error {
	ids := make([]string, len(letters))
	for i, l := range letters {
		ids[i] = l.ID
	}
	// Callers may know a pipeline under another name than the one in the store. toStored translates it back.
	_, err := s.deleteLetters(ids, func(tx *bbolt.Tx) error { return recordMoved(tx, s.alias.toStored(letters)) })
	return err
}

// recordMoved adds dead letters to bucketMoved, and evicts the oldest entries beyond maxMovedEntries.
func recordMoved(tx *bbolt.Tx, letters []Letter) error {
	moved, err := tx.CreateBucketIfNotExists(bucketMoved)
	if err != nil {
		return err
	}
	for _, l := range letters {
		// Only what identifies the dead letter is needed, so omit the fields that may be large.
		l.Stderr = ""
		l.Key = ""
		l.Header = nil
		b, err := json.Marshal(l)
		if err = errors.Join(err, moved.Put(timeKey(&l), prependChecksum(b))); err != nil {
			return err
		}
	}
	var keys [][]byte // collected first, because Delete invalidates a cursor
	err = moved.ForEach(func(k, _ []byte) error {
		keys = append(keys, bytes.Clone(k))
		return nil
	})
	for _, k := range keys[:max(len(keys)-maxMovedEntries, 0)] {
		err = errors.Join(err, moved.Delete(k))
	}
	return err
}

// forEachMoved calls visit for each moved dead letter. It skips those that have since been stored here again, and the
// retired ones, which a user has replayed or dropped.
func forEachMoved(tx *bbolt.Tx, visit func(Letter)) error {
	moved := tx.Bucket(bucketMoved)
	if moved == nil {
		return nil
	}
	return moved.ForEach(func(_, value []byte) error {
		var l Letter
		err := decodeValue(value, &l)
		if err == nil && !isRetired(tx, l.ID) && tx.Bucket(bucketLetters).Get([]byte(l.ID)) == nil {
			visit(l)
		}
		return err
	})
}
