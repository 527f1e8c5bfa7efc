package dead

import (
	"bytes"
	"encoding/json"
	"errors"

	"go.etcd.io/bbolt"
)

// A node can hand its dead letters over to another node's store. The original store then retains the metadata of the
// newest ones, without their records. After a restart, the node loads its newest dead letters, so that its roles
// recognize redelivered records that have already become dead letters.

// maxMovedEntries is how many moved dead letters a store retains, which is as many as the inlet of a role tracks.
const maxMovedEntries = 4096

// bucketMoved maps a dead letter's time and ID (see timeKey) to its metadata as JSON. It is created on first use, and
// older releases ignore it.
var bucketMoved = []byte("moved")

// Moved deletes dead letters that another store has taken over. Unlike Drop, it keeps their metadata, so that Newest
// still lists them.
func (s *Store) Moved(letters []Letter) error {
	ids := make([]string, len(letters))
	for i, l := range letters {
		ids[i] = l.ID
	}
	// The store may show a pipeline under an alias. toStored restores the name under which its dead letters are stored.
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

// forEachMoved calls visit for each moved dead letter, except those that were retired (replayed or dropped) or are
// stored here again.
func forEachMoved(tx *bbolt.Tx, visit func(Letter)) error {
	moved := tx.Bucket(bucketMoved)
	if moved == nil {
		return nil
	}
	return moved.ForEach(func(_, value []byte) error {
		var l Letter
		b, err := verifyChecksum(value)
		if err == nil {
			err = json.Unmarshal(b, &l)
		}
		if err == nil && !isRetired(tx, l.ID) && tx.Bucket(bucketLetters).Get([]byte(l.ID)) == nil {
			visit(l)
		}
		return err
	})
}
