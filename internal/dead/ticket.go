package dead

import (
	"encoding/json"
	"errors"

	"go.etcd.io/bbolt"
)

// Ticket is the record ID under which a dead letter is replayed, that is, sent into the pipeline again. It is distinct
// from the dead letter's own ID, the string that is its key in the Store.
//
// A replay numbers its records as a tap does: Source and Gen correspond to a tap's partition and generation, and Seq is
// the sequence number. The ticket is stored with the dead letter. If a replay is interrupted, the next one therefore
// sends the same record ID, and sinks can drop the duplicate. A ticket is deleted with its dead letter, and is not
// copied when the dead letter moves to another node.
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

// Issue assigns tickets with consecutive sequence numbers, starting with first, to the dead letters in letterIDs. It
// returns once the tickets are durable. The sequence number for a dead letter that no longer exists is left unused.
func (s *Store) Issue(first Ticket, letterIDs []string) error {
	s.awaitSimulatedCommit()
	return s.db.Update(func(tx *bbolt.Tx) error {
		for i, id := range letterIDs {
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
			var l letterWithTicket
			if err := decodeValue(value, &l); err != nil {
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
