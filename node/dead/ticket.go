package dead

import (
	"encoding/json"
	"errors"

	"go.etcd.io/bbolt"
)

// Ticket is the record ID that a replay has assigned to a dead letter. A replay sends dead letters into the pipeline
// again, and numbers them as a tap would: by a source ID, a generation, and a sequence number. If the replay is
// interrupted, the next one reuses the ID, so that sinks can deduplicate the record. A ticket is never sent to another
// node's Store, and is deleted with its dead letter.
type Ticket struct {
	Source uint64 `json:"source"`
	Gen    uint64 `json:"gen"`
	Seq    uint64 `json:"seq"`
}

// letterWithTicket is the stored form of a dead letter that has a ticket. Older releases ignore the extra field.
type letterWithTicket struct {
	Letter
	Ticket Ticket `json:"ticket"`
}

// Issue assigns consecutive tickets, starting with first, to the dead letters with the given ids, and returns once they
// are durable. The sequence number for a dead letter that no longer exists is left unused.
func (s *Store) Issue(first Ticket, ids []string) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		for i, id := range ids {
			l, err := readLetter(tx, []byte(id))
			if errors.Is(err, ErrNone) { // the dead letter no longer exists
				continue
			}
			if err != nil {
				return err
			}
			b, err := json.Marshal(letterWithTicket{l, Ticket{first.Source, first.Gen, first.Seq + uint64(i)}})
			if err != nil {
				return err
			}
			if err := tx.Bucket(bucketLetters).Put([]byte(id), prependChecksum(b)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Tickets returns all tickets, keyed by the ID of their dead letter.
func (s *Store) Tickets() (map[string]Ticket, error) {
	tickets := make(map[string]Ticket)
	err := s.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketLetters).ForEach(func(id, value []byte) error {
			b, err := verifyChecksum(value)
			if err != nil {
				return err
			}
			var l letterWithTicket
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
