package consensus

import (
	"errors"

	"go.etcd.io/bbolt"
)

// The keys under which hashicorp/raft stores its vote, in this order.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// atomicVoteStore is a raft.StableStore that writes a vote's term and candidate in one transaction. Raft sets them in two
// calls. After a crash between those, the previous candidate would get the new term's vote, whatever its log lacks.
type atomicVoteStore struct {
	*Store
	voteTerm uint64 // waits for its candidate; only raft's main loop uses it
}

func (s *atomicVoteStore) SetUint64(key []byte, n uint64) error {
	if string(key) != keyVoteTerm {
		return s.Store.SetUint64(key, n)
	}
	s.voteTerm = n
	return nil
}

func (s *atomicVoteStore) Set(key, value []byte) error {
	if string(key) != keyVoteCandidate {
		return s.Store.Set(key, value)
	}
	return s.update("write the vote", func(tx *bbolt.Tx) error {
		err := putValue(tx, bucketStable, []byte(keyVoteTerm), encodeUint64(s.voteTerm))
		return errors.Join(err, putValue(tx, bucketStable, key, value))
	})
}
