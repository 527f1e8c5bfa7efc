package consensus

import (
	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
)

type (
	// StoreConfig configures the Store in the file at Path. Broken is called once when a write has failed or timed out,
	// and should exit the process: raft panics if it cannot store its term. NoSync, which skips fsync, and Commit, which
	// wraps each write, are for the simulator.
	StoreConfig = logstore.StoreConfig
	// StoreError reports, in Err, why the Store at Path cannot be used. Newer means that a newer release wrote it.
	StoreError = logstore.StoreError
)

// ErrDamaged means that a Store is corrupt.
var ErrDamaged = logstore.ErrDamaged

// Store is a node's durable consensus state, in one file: its last saved State and, on a voter, its raft log, term, vote
// and snapshot. All methods are safe for concurrent use. After the first write that fails or takes more than 5 s, every
// call returns that error.
type Store struct{ file *logstore.Store }

// OpenStore opens or creates a store. It rejects a store that is corrupt or was written by a newer release.
func OpenStore(c StoreConfig) (*Store, error) {
	file, err := logstore.Open(c)
	if err != nil {
		return nil, err
	}
	return &Store{file}, nil
}

// Close closes the file.
func (s *Store) Close() error { return s.file.Close() }

// Err returns the error that made the store fail, or nil.
func (s *Store) Err() error { return s.file.Err() }

// FirstIndex returns 0 for an empty log.
func (s *Store) FirstIndex() (uint64, error) { return s.file.FirstIndex() }

// LastIndex returns 0 for an empty log.
func (s *Store) LastIndex() (uint64, error) { return s.file.LastIndex() }

// GetLog returns raft.ErrLogNotFound if the entry does not exist.
func (s *Store) GetLog(index uint64, out *raft.Log) error { return s.file.GetLog(index, out) }

// StoreLog stores one entry.
func (s *Store) StoreLog(l *raft.Log) error { return s.file.StoreLog(l) }

// StoreLogs stores the entries atomically.
func (s *Store) StoreLogs(logs []*raft.Log) error { return s.file.StoreLogs(logs) }

// DeleteRange deletes the entries from first to last, inclusive.
func (s *Store) DeleteRange(first, last uint64) error { return s.file.DeleteRange(first, last) }

// Set stores a value for raft.
func (s *Store) Set(key, value []byte) error { return s.file.Set(key, value) }

// Get returns a value stored by Set. If there is none, the error has the text that raft expects.
func (s *Store) Get(key []byte) (value []byte, err error) { return s.file.Get(key) }

// SetUint64 stores a number for raft.
func (s *Store) SetUint64(key []byte, n uint64) error { return s.file.SetUint64(key, n) }

// GetUint64 returns a number stored by SetUint64, or 0 if there is none.
func (s *Store) GetUint64(key []byte) (uint64, error) { return s.file.GetUint64(key) }
