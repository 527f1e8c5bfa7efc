package consensus

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

const (
	// storeWait is how long a write may take. A busy disk needs far less. A leader whose disk hangs commits nothing
	// but does not lose its leadership, so its process must end.
	storeWait = 5 * time.Second
	// storeStep is the unit in which storeWait is counted. If the process itself stood still during a write (SIGSTOP, a
	// paused machine), this counts as one step, however long it was.
	storeStep = time.Second
	// storeVersion is the version of the file's format.
	storeVersion = 1
)

// The buckets of the file and their keys. Every value has a checksum, see sealed.go.
var (
	bucketSum    = []byte("sum")    // the sum of all values in the others
	bucketLog    = []byte("log")    // raft.Log by index, big-endian
	bucketStable = []byte("stable") // raft's StableStore
	bucketNode   = []byte("node")

	keyVersion      = []byte("version")
	keyServer       = []byte("server") // the server ID of the node's vote, if it has one
	keyState        = []byte("state")  // the newest State
	keySnapshot     = []byte("snapshot")
	keySnapshotMeta = []byte("snapshot meta")
	keySum          = []byte("sum")
	keyTerm         = []byte("CurrentTerm") // raft's key in bucketStable (raft.go)
)

// errNotFound has the text that raft looks for (api.go, HasExistingState).
var errNotFound = errors.New("not found")

// StoreError says why a store cannot be used.
type StoreError struct {
	Path  string
	Err   error
	Newer bool // it was written by a later version of this program
}

func (e *StoreError) Error() string { return fmt.Sprintf("log store %s: %v", e.Path, e.Err) }
func (e *StoreError) Unwrap() error { return e.Err }

// ExitCode is EX_IOERR of sysexits.h, or EX_CONFIG for a store of a newer program.
func (e *StoreError) ExitCode() int {
	if e.Newer {
		return 78
	}
	return 74
}

// Store keeps what a node must not forget: raft's log, vote and snapshot, the server ID that they belong
// to, and the newest State. All methods may be called concurrently.
//
// After the first failed write, or one that takes more than 5 s, every call fails with that error. A second fsync
// after a failed one may seem to work although data is lost. StoreConfig.Broken is called once.
type Store struct {
	db     *bbolt.DB
	path   string
	broken func(error)
	commit func(path string, next func() error) error // as StoreConfig has it

	failed chan struct{} // closed by the first error

	// writing is held during a write, so that storeWait does not count the wait for other writes. An election brings several at once.
	writing       sync.Mutex
	reservedBytes int64 // how much of the file has its disk space; see reserve.go

	filing   turn   // held while files of backlogs are written or removed; taken before writing
	hasFiles bool   // There may be such files.
	prepared string // the hash of one that no value names yet

	mu  sync.Mutex
	err error // the first
}

// Close closes the file.
func (s *Store) Close() error {
	if err := s.db.Close(); err != nil {
		return &StoreError{Path: s.path, Err: err}
	}
	return nil
}

// failure returns a channel that is closed at the first error. It is nil without a store.
func (s *Store) failure() <-chan struct{} {
	if s == nil {
		return nil
	}
	return s.failed
}

// Err returns the first error.
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// fail notes err, unless there was an error before, and returns the first one.
func (s *Store) fail(what string, err error) error {
	last := &StoreError{Path: s.path, Err: fmt.Errorf("%s: %w", what, diskError(s.path, err))}
	s.mu.Lock()
	first := s.err == nil
	if first {
		s.err = last
	}
	err = s.err
	s.mu.Unlock()
	if first {
		close(s.failed)
		if s.broken != nil {
			s.broken(err)
		}
	}
	return err
}

// update runs f and returns when its changes are on the disk.
func (s *Store) update(what string, f func(*bbolt.Tx) error) error {
	if err := s.Err(); err != nil {
		return err
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.inTime(what, func() error { return s.transact(f) })
}

// inTime fails the store if a write fails or takes longer than storeWait.
func (s *Store) inTime(what string, write func() error) error {
	done := make(chan struct{})
	var timer sync.WaitGroup
	timer.Go(func() { s.failLate(what, done) }) // ended by done
	err := write()
	close(done)
	timer.Wait()
	if err != nil {
		return s.fail(what, err)
	}
	return s.Err()
}

func (s *Store) transact(f func(*bbolt.Tx) error) error {
	if s.commit == nil {
		defer s.reserve()
		return s.db.Update(f)
	}
	return s.commit(s.path, func() error { return s.db.Update(f) })
}

// failLate fails the store if done is not closed within storeWait.
func (s *Store) failLate(what string, done <-chan struct{}) {
	for range storeWait / storeStep {
		select {
		case <-done:
			return
		case <-time.After(storeStep):
		}
	}
	_ = s.fail(what, fmt.Errorf("the disk does not answer within %v", storeWait))
}

// view runs f, which only reads. Damage is an error of the store.
func (s *Store) view(what string, f func(*bbolt.Tx) error) error {
	if err := s.Err(); err != nil {
		return err
	}
	err := s.db.View(f)
	if errors.Is(err, ErrDamaged) {
		return s.fail(what, err)
	}
	return err
}

// The methods from here to GetUint64 implement raft.LogStore and raft.StableStore.

// FirstIndex returns 0 for an empty log.
func (s *Store) FirstIndex() (uint64, error) { return s.indexAt((*bbolt.Cursor).First) }

// LastIndex returns 0 for an empty log.
func (s *Store) LastIndex() (uint64, error) { return s.indexAt((*bbolt.Cursor).Last) }

func (s *Store) indexAt(end func(*bbolt.Cursor) (k, v []byte)) (index uint64, err error) {
	err = s.view("read the log", func(tx *bbolt.Tx) error {
		if k, _ := end(tx.Bucket(bucketLog).Cursor()); k != nil {
			index = binary.BigEndian.Uint64(k)
		}
		return nil
	})
	return index, err
}

// GetLog returns raft.ErrLogNotFound if there is no entry.
func (s *Store) GetLog(index uint64, out *raft.Log) error {
	return s.view("read the log", func(tx *bbolt.Tx) error {
		b, err := get(tx, bucketLog, indexKey(index))
		if err == errNotFound {
			return raft.ErrLogNotFound // raft compares with ==
		}
		if err != nil {
			return err
		}
		return decode(b, out)
	})
}

// StoreLog stores one entry.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores all or none.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	return s.update("write the log", func(tx *bbolt.Tx) error {
		for _, l := range logs {
			b, err := json.Marshal(l)
			if err != nil {
				return err
			}
			if err := put(tx, bucketLog, indexKey(l.Index), b); err != nil {
				return err
			}
		}
		return nil
	})
}

// DeleteRange deletes the entries from first to last. The range may be far longer than the log: after a snapshot has emptied the log,
// raft's range begins with 0.
func (s *Store) DeleteRange(first, last uint64) error {
	return s.update("shorten the log", func(tx *bbolt.Tx) error {
		var keys [][]byte // a cursor may skip what follows a deleted key
		cursor := tx.Bucket(bucketLog).Cursor()
		for k, _ := cursor.Seek(indexKey(first)); k != nil && bytes.Compare(k, indexKey(last)) <= 0; k, _ = cursor.Next() {
			keys = append(keys, k)
		}
		for _, k := range keys {
			if err := drop(tx, bucketLog, k); err != nil {
				return err
			}
		}
		return nil
	})
}

// Set writes a value for raft.
func (s *Store) Set(key, value []byte) error {
	return s.update("write the vote", func(tx *bbolt.Tx) error { return put(tx, bucketStable, key, value) })
}

// Get returns a value of raft, or an error with the text that raft expects.
func (s *Store) Get(key []byte) (value []byte, err error) { return s.read(bucketStable, key) }

// SetUint64 writes a number for raft.
func (s *Store) SetUint64(key []byte, n uint64) error { return s.Set(key, indexKey(n)) }

// GetUint64 returns 0 if there is no number.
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
		b, err := get(tx, bucket, key)
		value = append([]byte(nil), b...) // b lives as long as tx
		return err
	})
	return value, err
}

// server returns the server ID of the node's vote, or "" if it has no vote or no store.
func (s *Store) server() (raft.ServerID, error) {
	if s == nil {
		return "", nil
	}
	b, err := s.read(bucketNode, keyServer)
	if err == errNotFound {
		return "", nil
	}
	return raft.ServerID(b), err
}

func (s *Store) setServer(id raft.ServerID) error {
	return s.update("write the server id", func(tx *bbolt.Tx) error { return put(tx, bucketNode, keyServer, []byte(id)) })
}

// undoHalfBootstrap repairs a store whose process died between the two writes that make a cluster (raft.BootstrapCluster). Only
// then is the term 1 while the log is empty.
func (s *Store) undoHalfBootstrap() error {
	if s == nil {
		return nil
	}
	term, err := s.GetUint64(keyTerm)
	if err != nil || term != 1 {
		return err
	}
	if last, err := s.LastIndex(); err != nil || last > 0 {
		return err
	}
	return s.SetUint64(keyTerm, 0)
}

// checkLogAfter returns an error if an entry between index and the end of the log is missing. Raft would panic.
func (s *Store) checkLogAfter(index uint64) error {
	last, err := s.LastIndex()
	for i := index + 1; err == nil && i <= last; i++ {
		if err = s.GetLog(i, new(raft.Log)); err == raft.ErrLogNotFound {
			return &StoreError{Path: s.path, Err: fmt.Errorf("%w: entry %d is missing", ErrDamaged, i)}
		}
	}
	return err
}

// deleteVote deletes the vote and all that belongs to it. The State stays.
func (s *Store) deleteVote() error {
	if s == nil {
		return nil
	}
	defer s.tidy()
	return s.update("drop the vote", func(tx *bbolt.Tx) error {
		if err := errors.Join(empty(tx, bucketLog), empty(tx, bucketStable)); err != nil {
			return err
		}
		return errors.Join(drop(tx, bucketNode, keyServer), drop(tx, bucketNode, keySnapshotMeta), storedState{}.put(tx, keySnapshot))
	})
}

// replaceVote replaces the node's vote by that of another server, whose log begins with a snapshot.
func (s *Store) replaceVote(id raft.ServerID, snap *savedSnapshot) error {
	return s.updateWith("replace the vote", snap.state, func(tx *bbolt.Tx, v storedState) error {
		return errors.Join(
			empty(tx, bucketLog), empty(tx, bucketStable),
			put(tx, bucketStable, keyTerm, indexKey(snap.meta.Term)),
			put(tx, bucketNode, keyServer, []byte(id)),
			snap.put(tx, v), v.put(tx, keyState),
		)
	})
}

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }
