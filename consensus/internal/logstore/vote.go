package logstore

import (
	"errors"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// The keys under which hashicorp/raft stores its term and its vote, in this order.
const (
	KeyTerm          = "CurrentTerm"
	KeyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// atomicVoteStore is a raft.StableStore that writes a vote's term and candidate in one transaction. Raft sets them in two
// calls. After a crash between those, the previous candidate would get the new term's vote, whatever its log lacks.
type atomicVoteStore struct {
	*Store
	voteTerm uint64 // waits for its candidate; only raft's main loop uses it
}

// StableStore returns the store for the term and the vote of one raft instance.
func (s *Store) StableStore() raft.StableStore { return &atomicVoteStore{Store: s} }

func (s *atomicVoteStore) SetUint64(key []byte, n uint64) error {
	if string(key) == KeyVoteTerm {
		s.voteTerm = n
		return nil
	}
	// Raft sets an unchanged term when it starts, and whenever a candidate hears from a leader.
	if stored, err := s.GetUint64(key); err != nil || stored == n && n > 0 {
		return err
	}
	return s.Store.SetUint64(key, n)
}

func (s *atomicVoteStore) Set(key, value []byte) error {
	if string(key) != keyVoteCandidate {
		return s.Store.Set(key, value)
	}
	return s.update("write the vote", func(tx *bbolt.Tx) error {
		err := putValue(tx, bucketStable, []byte(KeyVoteTerm), encodeUint64(s.voteTerm))
		return errors.Join(err, putValue(tx, bucketStable, key, value))
	})
}
