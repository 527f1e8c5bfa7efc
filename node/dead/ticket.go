package dead

import (
	"encoding/json"
	"errors"

	"go.etcd.io/bbolt"
)

// Ticket is the record ID that a replay has given to a letter. If that replay is interrupted, the next one uses the same ID, so that
// sinks recognize the record. A ticket never leaves its store, and is deleted with its letter.
type Ticket struct {
	Source uint64 `json:"source"`
	Gen    uint64 `json:"gen"`
	Seq    uint64 `json:"seq"`
}

// ticketed is a stored letter. A release that does not know tickets reads only the letter.
type ticketed struct {
	Letter
	Ticket Ticket `json:"ticket"`
}

// Issue gives consecutive tickets to letters, and returns when they are on the disk. The number of a letter that is gone stays unused.
func (s *Store) Issue(first Ticket, ids []string) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		for i, id := range ids {
			l, err := letter(tx, []byte(id))
			if errors.Is(err, ErrNone) {
				continue
			}
			if err != nil {
				return err
			}
			b, err := json.Marshal(ticketed{l, Ticket{first.Source, first.Gen, first.Seq + uint64(i)}})
			if err != nil {
				return err
			}
			if err := tx.Bucket(bucketLetters).Put([]byte(id), seal(b)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Tickets returns all tickets, by the ids of their letters.
func (s *Store) Tickets() (map[string]Ticket, error) {
	tickets := make(map[string]Ticket)
	err := s.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketLetters).ForEach(func(id, sealed []byte) error {
			b, err := unseal(sealed)
			if err != nil {
				return err
			}
			var l ticketed
			if err := json.Unmarshal(b, &l); err != nil {
				return err
			}
			if l.Ticket != (Ticket{}) {
				tickets[string(id)] = l.Ticket
			}
			return nil
		})
	})
	return tickets, err
}
