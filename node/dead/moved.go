package dead

import (
	"bytes"
	"encoding/json"
	"errors"

	"go.etcd.io/bbolt"
)

// A store remembers the newest letters that it has given to another one, without their records. So its node still knows after a restart
// which records its roles have given up.

// movedMax is how many of these a store remembers: as many as the inlet of a role does.
const movedMax = 4096

// bucketMoved is made with the first of them. A release that does not know it leaves it alone.
var bucketMoved = []byte("moved") // as the keys of bucketTimes: Letter as JSON

// Moved is Drop for letters that another store has taken. Newest still returns them.
func (s *Store) Moved(ls []Letter) error {
	ids := make([]string, len(ls))
	for i, l := range ls {
		ids[i] = l.ID
	}
	_, err := s.drop(ids, func(tx *bbolt.Tx) error { return noteMoved(tx, s.alias.toStore(ls)) })
	return err
}

func noteMoved(tx *bbolt.Tx, ls []Letter) error {
	moved, err := tx.CreateBucketIfNotExists(bucketMoved)
	if err != nil {
		return err
	}
	for _, l := range ls {
		l.Stderr = ""
		l.Key = ""
		l.Header = nil
		b, err := json.Marshal(l)
		if err = errors.Join(err, moved.Put(timeKey(&l), seal(b))); err != nil {
			return err
		}
	}
	var keys [][]byte // A cursor does not survive a Delete.
	err = moved.ForEach(func(k, _ []byte) error {
		keys = append(keys, bytes.Clone(k))
		return nil
	})
	for _, k := range keys[:max(len(keys)-movedMax, 0)] {
		err = errors.Join(err, moved.Delete(k))
	}
	return err
}

// eachMoved calls do for the moved letters that were not retired and have not come back.
func eachMoved(tx *bbolt.Tx, do func(Letter)) error {
	moved := tx.Bucket(bucketMoved)
	if moved == nil {
		return nil
	}
	return moved.ForEach(func(_, sealed []byte) error {
		var l Letter
		b, err := unseal(sealed)
		if err == nil {
			err = json.Unmarshal(b, &l)
		}
		if err == nil && !isRetired(tx, l.ID) && tx.Bucket(bucketLetters).Get([]byte(l.ID)) == nil {
			do(l)
		}
		return err
	})
}
