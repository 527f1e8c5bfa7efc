// Package logstore keeps a node's Raft log, term, vote and snapshot, and its last saved State, in one bbolt file.
package logstore

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"weir/consensus/state"
	"weir/internal/base/wait"
)

const (
	// storeWriteTimeout is how long a write may take. Even a busy disk needs far less. A leader whose disk hangs
	// commits nothing but keeps its leadership, so its process must exit.
	storeWriteTimeout = 5 * time.Second
	// storeTimeoutTick is the length of the consecutive timers that add up to storeWriteTimeout. If the process is
	// suspended during a write, by SIGSTOP or a paused VM, only one of them expires. A long suspension is therefore not
	// mistaken for a disk that hangs.
	storeTimeoutTick = time.Second
)

// The bbolt buckets and their keys. Every value carries a checksum (see checksum.go).
var (
	bucketSum    = []byte("sum")    // a digest of all values in the other buckets
	bucketLog    = []byte("log")    // raft.Log entries, keyed by big-endian index
	bucketStable = []byte("stable") // raft's StableStore
	bucketNode   = []byte("node")   // the node's own values, such as its server ID, the saved State and the snapshot

	keyVersion      = []byte("version")
	keyServer       = []byte("server") // the node's raft server ID, if it has one
	keyState        = []byte("state")  // the last saved State
	keySnapshot     = []byte("snapshot")
	keySnapshotMeta = []byte("snapshot meta")
	keySum          = []byte("sum")
	keyPromise      = []byte("pledge") // the node's state as a Paxos acceptor while a cluster forms
)

// errNotFound has the exact text that hashicorp/raft checks for, for example in HasExistingState.
var errNotFound = errors.New("not found")

// StoreError reports why a store cannot be used.
type StoreError struct {
	Path  string
	Err   error
	Newer bool // the store was written by a newer release
}

func (e *StoreError) Error() string { return fmt.Sprintf("log store %s: %v", e.Path, e.Err) }
func (e *StoreError) Unwrap() error { return e.Err }

// ExitCode returns EX_IOERR from sysexits.h, or EX_CONFIG if the store was written by a newer release.
func (e *StoreError) ExitCode() int {
	if e.Newer {
		return 78
	}
	return 74
}

// Store is a node's durable consensus state, in one bbolt file. Every node saves its latest State there, which is the
// result of applying the raft log. A voter also stores its raft log, term, vote and snapshot, and the server ID that
// these belong to. All methods are safe for concurrent use.
//
// The store is fail-stop. After the first write that fails or takes more than 5 s, every call returns that error, and
// onFailure is called once. Retrying is unsafe, because an fsync after a failed one can appear to succeed although data
// was lost.
type Store struct {
	db        *bbolt.DB
	path      string
	noSync    bool
	onFailure func(error) // called once, with the first error; may be nil
	// wrapCommit, if not nil, runs each write transaction by calling next. The simulator uses it to inject torn writes.
	wrapCommit func(path string, next func() error) error

	failed chan struct{} // closed on the first error

	// writeLock is held during a write, so that storeWriteTimeout does not include the wait for other writes. An election
	// causes several concurrent writes.
	writeLock     wait.Mutex
	timer         writeTimer
	reservedBytes int64 // how much disk space has been preallocated for the file

	// A large backlog of waiting jobs is stored outside bbolt, in a backlog file to which the stored State refers by hash.
	// fileLock is held while such files are written or removed. It guards the next two fields, and is acquired before
	// writeLock.
	fileLock            wait.Mutex
	mayHaveBacklogFiles bool // false only if no backlog file exists
	// preparedBacklogHash identifies a backlog file that was written ahead of its State, to make storing that State fast.
	// Nothing in bbolt refers to the file yet, but it must not be removed as unused.
	preparedBacklogHash string

	mu  sync.Mutex
	err error // the first error
}

// Path returns the path of the file.
func (s *Store) Path() string { return s.path }

// Close closes the file.
func (s *Store) Close() error {
	if err := s.db.Close(); err != nil {
		return &StoreError{Path: s.path, Err: err}
	}
	return nil
}

// Failed returns a channel that is closed on the first error. It returns nil for a nil store.
func (s *Store) Failed() <-chan struct{} {
	if s == nil {
		return nil
	}
	return s.failed
}

// Err returns the error that made the store fail, or nil.
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// fail marks the store as failed with err, unless it has failed before. It returns the first error.
func (s *Store) fail(op string, err error) error {
	storeErr := &StoreError{Path: s.path, Err: fmt.Errorf("%s: %w", op, describeDiskError(s.path, err))}
	s.mu.Lock()
	isFirst := s.err == nil
	if isFirst {
		s.err = storeErr
	}
	err = s.err
	s.mu.Unlock()
	if isFirst {
		close(s.failed)
		if s.onFailure != nil {
			s.onFailure(err)
		}
	}
	return err
}

// update runs f in a write transaction, and returns once its changes are durable. op names the operation in errors.
func (s *Store) update(op string, f func(*bbolt.Tx) error) error {
	if err := s.Err(); err != nil {
		return err
	}
	defer s.writeLock.Acquire()()
	defer s.timer.start()()
	return s.withWatchdog(op, func() error { return s.runTransaction(f) })
}

// withWatchdog calls write, and marks the store as failed if write fails or takes longer than storeWriteTimeout.
func (s *Store) withWatchdog(op string, write func() error) error {
	done := make(chan struct{})
	var watchdog sync.WaitGroup
	watchdog.Go(func() { s.failAfterTimeout(op, done) }) // returns when done is closed
	err := write()
	close(done)
	watchdog.Wait()
	if err != nil {
		return s.fail(op, err)
	}
	return s.Err()
}

func (s *Store) runTransaction(f func(*bbolt.Tx) error) error {
	if s.wrapCommit == nil {
		defer s.reserveSpace()
		return s.db.Update(f)
	}
	return s.wrapCommit(s.path, func() error { return s.db.Update(f) })
}

// failAfterTimeout marks the store as failed unless done is closed within storeWriteTimeout.
func (s *Store) failAfterTimeout(op string, done <-chan struct{}) {
	for range storeWriteTimeout / storeTimeoutTick {
		select {
		case <-done:
			return
		case <-time.After(storeTimeoutTick):
		}
	}
	_ = s.fail(op, fmt.Errorf("the disk does not respond within %v", storeWriteTimeout))
}

// view runs f in a read-only transaction. If f finds corruption, the store is marked as failed.
func (s *Store) view(op string, f func(*bbolt.Tx) error) error {
	if err := s.Err(); err != nil {
		return err
	}
	err := s.db.View(f)
	if errors.Is(err, ErrDamaged) {
		return s.fail(op, err)
	}
	return err
}

// The methods from here to GetUint64 implement raft.LogStore and raft.StableStore.

// FirstIndex returns 0 for an empty log.
func (s *Store) FirstIndex() (uint64, error) { return s.boundaryIndex((*bbolt.Cursor).First) }

// LastIndex returns 0 for an empty log.
func (s *Store) LastIndex() (uint64, error) { return s.boundaryIndex((*bbolt.Cursor).Last) }

// boundaryIndex returns the index of the entry that seek moves the cursor to, or 0 if the log is empty.
func (s *Store) boundaryIndex(seek func(*bbolt.Cursor) (k, v []byte)) (index uint64, err error) {
	err = s.view("read the log", func(tx *bbolt.Tx) error {
		if k, _ := seek(tx.Bucket(bucketLog).Cursor()); k != nil {
			index = binary.BigEndian.Uint64(k)
		}
		return nil
	})
	return index, err
}

// GetLog returns raft.ErrLogNotFound if the entry does not exist.
func (s *Store) GetLog(index uint64, out *raft.Log) error {
	return s.view("read the log", func(tx *bbolt.Tx) error {
		b, err := getValue(tx, bucketLog, encodeUint64(index))
		if err == errNotFound {
			return raft.ErrLogNotFound // raft compares with ==
		}
		if err != nil {
			return err
		}
		return decodeStoredJSON(b, out)
	})
}

// StoreLog stores one entry.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores the entries atomically.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	return s.update("write the log", func(tx *bbolt.Tx) error {
		for _, l := range logs {
			b, err := json.Marshal(l)
			if err != nil {
				return err
			}
			if err := putValue(tx, bucketLog, encodeUint64(l.Index), b); err != nil {
				return err
			}
		}
		return nil
	})
}

// DeleteRange deletes the entries from first to last, inclusive. The range may be far larger than the log: after a
// snapshot has emptied the log, raft passes a range that starts at 0.
func (s *Store) DeleteRange(first, last uint64) error {
	return s.update("shorten the log", func(tx *bbolt.Tx) error {
		var keys [][]byte // Collect the keys first, because a cursor may skip the key after a deleted one.
		cursor := tx.Bucket(bucketLog).Cursor()
		for k, _ := cursor.Seek(encodeUint64(first)); k != nil && bytes.Compare(k, encodeUint64(last)) <= 0; k, _ = cursor.Next() {
			keys = append(keys, k)
		}
		for _, k := range keys {
			if err := deleteValue(tx, bucketLog, k); err != nil {
				return err
			}
		}
		return nil
	})
}

// Set stores a value for raft.
func (s *Store) Set(key, value []byte) error {
	return s.update("write the vote", func(tx *bbolt.Tx) error { return putValue(tx, bucketStable, key, value) })
}

// Get returns a value stored by Set. If there is none, the error has the text that raft expects.
func (s *Store) Get(key []byte) (value []byte, err error) { return s.read(bucketStable, key) }

// SetUint64 stores a number for raft.
func (s *Store) SetUint64(key []byte, n uint64) error { return s.Set(key, encodeUint64(n)) }

// GetUint64 returns a number stored by SetUint64, or 0 if there is none.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	switch {
	case err == errNotFound:
		return 0, nil
	case err != nil:
		return 0, err
	case len(b) != 8:
		return 0, s.fail("read the vote", fmt.Errorf("%w: %s has %d bytes", ErrDamaged, key, len(b)))
	}
	return binary.BigEndian.Uint64(b), nil
}

// read returns a copy of a value, or errNotFound.
func (s *Store) read(bucket, key []byte) (value []byte, err error) {
	err = s.view("read "+string(key), func(tx *bbolt.Tx) error {
		b, err := getValue(tx, bucket, key)
		value = append([]byte(nil), b...) // b is valid only until tx ends
		return err
	})
	return value, err
}

// ServerID returns the node's raft server ID, or "" if it has none or the store is nil.
func (s *Store) ServerID() (state.Server, error) {
	if s == nil {
		return "", nil
	}
	b, err := s.read(bucketNode, keyServer)
	if err == errNotFound {
		return "", nil
	}
	return state.Server(b), err
}

// SetServerID stores the ID of the node's raft server.
func (s *Store) SetServerID(id state.Server) error {
	return s.update("write the server id", func(tx *bbolt.Tx) error { return putValue(tx, bucketNode, keyServer, []byte(id)) })
}

// UndoPartialBootstrap repairs a store whose process died inside raft.BootstrapCluster, after it had written the term
// and before it wrote the first log entry. That is the only case in which the term is 1 while the log is empty.
func (s *Store) UndoPartialBootstrap() error {
	if s == nil {
		return nil
	}
	term, err := s.GetUint64([]byte(KeyTerm))
	if err != nil || term != 1 {
		return err
	}
	if last, err := s.LastIndex(); err != nil || last > 0 {
		return err
	}
	return s.SetUint64([]byte(KeyTerm), 0)
}

// CheckNoGapAfter returns an error if an entry between index and the end of the log is missing. Raft would panic on
// such a gap.
func (s *Store) CheckNoGapAfter(index uint64) error {
	last, err := s.LastIndex()
	for i := index + 1; err == nil && i <= last; i++ {
		if err = s.GetLog(i, new(raft.Log)); err == raft.ErrLogNotFound {
			return &StoreError{Path: s.path, Err: fmt.Errorf("%w: entry %d is missing", ErrDamaged, i)}
		}
	}
	return err
}

// DeleteRaftState deletes the raft log, term, vote, snapshot and server ID. The saved State remains.
func (s *Store) DeleteRaftState() error {
	if s == nil {
		return nil
	}
	defer s.removeUnusedFiles()
	return s.update("drop the vote", func(tx *bbolt.Tx) error {
		if err := errors.Join(clearBucket(tx, bucketLog), clearBucket(tx, bucketStable)); err != nil {
			return err
		}
		// A storedState is a State in its stored form. Putting the zero value under a key deletes the State there.
		return errors.Join(deleteValue(tx, bucketNode, keyServer), deleteValue(tx, bucketNode, keySnapshotMeta), storedState{}.put(tx, keySnapshot))
	})
}

// ReplaceRaftState atomically replaces all raft state with that of a new server, whose log starts with snap. The
// snapshot's State also becomes the saved State.
func (s *Store) ReplaceRaftState(id state.Server, snap *Snapshot) error {
	return s.updateWithState("replace the vote", snap.State, func(tx *bbolt.Tx, v storedState) error {
		return errors.Join(
			clearBucket(tx, bucketLog), clearBucket(tx, bucketStable),
			putValue(tx, bucketStable, []byte(KeyTerm), encodeUint64(snap.Meta.Term)),
			putValue(tx, bucketNode, keyServer, []byte(id)),
			snap.put(tx, v), v.put(tx, keyState),
		)
	})
}

func encodeUint64(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// TestDisk writes and syncs twice, as an append to the log does. It uses a temporary file, so that no real write has to
// wait for it.
func (s *Store) TestDisk() error {
	if s == nil || s.db.NoSync {
		return nil
	}
	f, err := os.CreateTemp(filepath.Dir(s.path), "disk-test")
	if err != nil {
		return err
	}
	err = os.Remove(f.Name())
	for range 2 {
		_, writeErr := f.Write([]byte{0})
		err = errors.Join(err, writeErr, f.Sync())
	}
	return errors.Join(err, f.Close())
}
