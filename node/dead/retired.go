package dead

import (
	"encoding/binary"
	"errors"

	"go.etcd.io/bbolt"
)

// A letter is retired when it was replayed or dropped. The store remembers its id, since another node may have a copy, and since its
// record may be given up once more.

// retiredMax is how many ids a store remembers. They take some 100 MiB of its file.
const retiredMax = 1 << 20

// These buckets are made with the first id. A release that does not know them leaves them alone.
var (
	bucketRetired      = []byte("retired")       // id: 1
	bucketRetiredOrder = []byte("retired-order") // a serial number, big-endian: id
)

// Retire is Drop for letters that must not come back. It also takes ids of letters that only other stores have.
func (s *Store) Retire(ids ...string) (int, error) {
	return s.drop(ids, func(tx *bbolt.Tx) error { return retire(tx, ids, retiredMax) })
}

// retire remembers ids, and forgets the oldest beyond most.
func retire(tx *bbolt.Tx, ids []string, most uint64) error {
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
		if n > most {
			oldest := binary.BigEndian.AppendUint64(nil, n-most)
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

// Find returns those of the ids whose letters the store has, and those that are retired. Both keep their order.
func (s *Store) Find(ids []string) (held, retired []string, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		for _, id := range ids {
			if isRetired(tx, id) {
				retired = append(retired, id)
			} else if tx.Bucket(bucketLetters).Get([]byte(id)) != nil {
				held = append(held, id)
			}
		}
		return nil
	})
	return held, retired, err
}

// IDs returns the ids of all letters, sorted.
func (s *Store) IDs() (ids []string, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketLetters).ForEach(func(id, _ []byte) error {
			ids = append(ids, string(id))
			return nil
		})
	})
	return ids, err
}
