package dead

import (
	"encoding/binary"
	"errors"

	"go.etcd.io/bbolt"
)

// A dead letter is retired once it has been replayed or dropped. The store remembers its ID, and does not store a dead
// letter with that ID again. Otherwise it could reappear, either from another node that has a copy, or because the same
// record is redelivered and fails once more.

// maxRetiredIDs is how many retired IDs a store keeps. They take about 100 MiB of its file.
const maxRetiredIDs = 1 << 20

// These buckets are created on first use, and older releases ignore them.
var (
	bucketRetired      = []byte("retired")       // ID -> 1
	bucketRetiredOrder = []byte("retired-order") // big-endian sequence number -> ID
)

// Retire deletes dead letters, prevents them from being stored again, and returns how many of them existed. ids may
// include dead letters that only other stores have, and those are marked as retired too. All of this happens in one
// transaction.
func (s *Store) Retire(ids ...string) (int, error) {
	return s.deleteLetters(ids, func(tx *bbolt.Tx) error { return addRetiredIDs(tx, ids, maxRetiredIDs) })
}

// addRetiredIDs adds ids to the retired set, and evicts the oldest IDs beyond limit.
func addRetiredIDs(tx *bbolt.Tx, ids []string, limit uint64) error {
	set, err := tx.CreateBucketIfNotExists(bucketRetired)
	if err != nil {
		return err
	}
	order, err := tx.CreateBucketIfNotExists(bucketRetiredOrder)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if set.Get([]byte(id)) != nil {
			continue
		}
		n, err := order.NextSequence()
		if err != nil {
			return err
		}
		if n > limit {
			oldest := binary.BigEndian.AppendUint64(nil, n-limit)
			err = errors.Join(set.Delete(order.Get(oldest)), order.Delete(oldest))
		}
		if err = errors.Join(err, set.Put([]byte(id), []byte{1}), order.Put(binary.BigEndian.AppendUint64(nil, n), []byte(id))); err != nil {
			return err
		}
	}
	return nil
}

func isRetired(tx *bbolt.Tx, id string) bool {
	set := tx.Bucket(bucketRetired)
	return set != nil && set.Get([]byte(id)) != nil
}

// Find returns the ids whose dead letters are in the store, and the ids that are retired. Both keep the order of ids.
func (s *Store) Find(ids []string) (stored, retired []string, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		for _, id := range ids {
			if isRetired(tx, id) {
				retired = append(retired, id)
			} else if tx.Bucket(bucketLetters).Get([]byte(id)) != nil {
				stored = append(stored, id)
			}
		}
		return nil
	})
	return stored, retired, err
}

// IDs returns the IDs of all stored dead letters, sorted.
func (s *Store) IDs() (ids []string, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketLetters).ForEach(func(id, _ []byte) error {
			ids = append(ids, string(id))
			return nil
		})
	})
	return ids, err
}
