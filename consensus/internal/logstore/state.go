package logstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"weir/consensus/state"
	"weir/internal/base/atomicfile"
)

// A Store is a node's on-disk storage for Raft, a bbolt database. A State is the result of applying the Raft log. The
// Store holds two States: one that the node saves periodically, and raft's snapshot. Each is stored in two parts:
//
//   - The head is everything except the backlogs and large read histories. It is a bbolt value in JSON.
//   - The backlogs, the queues of waiting jobs, are a second value if they are small. If they are large, they go into a
//     separate file that is named after their hash, and a value holds that hash.
//
// A backlog file is complete and synced before any value refers to it, and is removed once no value does.

const (
	// backlogFileInfix separates the store's path from the hash in the name of a backlog file.
	backlogFileInfix = ".backlog-"
	// backlogSyncBytes is how much of a backlog file is written between two syncs. A sync of the raft log may have to
	// wait for that much data to be flushed.
	backlogSyncBytes = 1 << 20
)

func backlogsKey(key []byte) []byte { return slices.Concat(key, []byte(" backlogs")) }
func fileHashKey(key []byte) []byte { return slices.Concat(key, []byte(" file")) }

// storedState holds the bbolt values that make up one State. The zero value means that there is no State.
type storedState struct{ head, backlogs, fileHash, historiesID []byte }

// put stores the values under key and the keys derived from it. Empty values are deleted.
func (v storedState) put(tx *bbolt.Tx, key []byte) error {
	set := func(key, value []byte) error {
		if len(value) == 0 {
			return deleteValue(tx, bucketNode, key)
		}
		return putValue(tx, bucketNode, key, value)
	}
	return errors.Join(set(key, v.head), set(backlogsKey(key), v.backlogs), set(fileHashKey(key), v.fileHash),
		set(historiesKey(key), v.historiesID))
}

func (s *Store) readStoredState(key []byte) (v storedState, err error) {
	read := func(key []byte) []byte {
		value, readErr := s.read(bucketNode, key)
		if readErr != nil && readErr != errNotFound {
			err = readErr
		}
		return value
	}
	v = storedState{read(key), read(backlogsKey(key)), read(fileHashKey(key)), read(historiesKey(key))}
	return v, err
}

// decodeState decodes a stored State. base is a State that is already in memory, or nil. To save memory, the result
// points to the waiting jobs of base where they are identical, instead of holding copies.
func (s *Store) decodeState(v storedState, base *state.State) (*state.State, error) {
	path := s.path
	var backlogs io.Reader = bytes.NewReader(v.backlogs)
	if len(v.fileHash) > 0 {
		path += backlogFileInfix + string(v.fileHash)
		f, err := os.Open(path)
		if err != nil {
			return nil, &StoreError{Path: path, Err: describeDiskError(path, err)}
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil {
			LimitHeapForBacklog(info.Size()) // keeps the garbage collector from doubling the memory that the backlogs take
		}
		backlogs = f
	}
	loaded, err := state.Decode(io.MultiReader(bytes.NewReader(v.head), backlogs), base)
	switch {
	case errors.Is(err, state.ErrCannotApply):
		return nil, &StoreError{Path: s.path, Err: err, Newer: true}
	case err != nil:
		return nil, &StoreError{Path: path, Err: fmt.Errorf("%w: %v", ErrDamaged, err)}
	}
	return s.attachHistories(loaded, v.historiesID)
}

// LoadState returns the State that the node starts with: the saved one, or an empty one.
func (s *Store) LoadState() (*state.State, error) {
	empty := &state.State{Version: state.VersionFirst}
	if s == nil {
		return empty, nil
	}
	s.removeUnusedFiles()
	v, err := s.readStoredState(keyState)
	if err != nil || v.head == nil {
		return empty, err
	}
	var saved struct {
		Version int
		Index   uint64
	}
	if err := decodeStoredJSON(v.head, &saved); err != nil {
		return nil, &StoreError{Path: s.path, Err: err}
	}
	if saved.Version < state.VersionFirst || saved.Version > state.NewestVersion() {
		err := fmt.Errorf("its state has version %d, this program knows %d", saved.Version, state.NewestVersion())
		return nil, &StoreError{Path: s.path, Err: err, Newer: true}
	}
	meta, snapshot, err := s.readStoredSnapshot()
	if err != nil {
		return nil, err
	}
	// If the snapshot is newer, raft is going to replace the saved State with it anyway. A State with a backlog file takes
	// seconds to load, so if either has one, start from the snapshot directly.
	if meta.Index > saved.Index && (v.fileHash != nil || snapshot.fileHash != nil) {
		v = snapshot
	}
	return s.decodeState(v, nil)
}

// SaveState replaces the State that the node starts with.
func (s *Store) SaveState(saved *state.State) error {
	return s.updateWithState("write the state", saved, func(tx *bbolt.Tx, v storedState) error { return v.put(tx, keyState) })
}

// Snapshot is a snapshot of raft: the State after the entry that Meta describes.
type Snapshot struct {
	Meta  raft.SnapshotMeta
	State *state.State
}

// readStoredSnapshot returns the stored values of raft's snapshot, or zero values if there is none.
func (s *Store) readStoredSnapshot() (meta raft.SnapshotMeta, v storedState, err error) {
	data, err := s.read(bucketNode, keySnapshotMeta)
	if err == errNotFound {
		return meta, v, nil
	}
	if err != nil {
		return meta, v, err
	}
	if err := decodeStoredJSON(data, &meta); err != nil {
		return meta, v, &StoreError{Path: s.path, Err: err}
	}
	v, err = s.readStoredState(keySnapshot)
	return meta, v, err
}

// LoadSnapshot returns raft's latest snapshot, or nil. base is as for decodeState.
func (s *Store) LoadSnapshot(base *state.State) (*Snapshot, error) {
	meta, v, err := s.readStoredSnapshot()
	if err != nil || v.head == nil {
		return nil, err
	}
	loaded, err := s.decodeState(v, base)
	if err != nil {
		return nil, err
	}
	return &Snapshot{Meta: meta, State: loaded}, nil
}

// SaveSnapshot replaces raft's snapshot.
func (s *Store) SaveSnapshot(snap *Snapshot) error {
	return s.updateWithState("write a snapshot", snap.State, snap.put)
}

func (snap *Snapshot) put(tx *bbolt.Tx, v storedState) error {
	data, err := json.Marshal(&snap.Meta)
	return errors.Join(err, putValue(tx, bucketNode, keySnapshotMeta, data), v.put(tx, keySnapshot))
}

// updateWithState encodes the State next, and passes the resulting values to f, which stores them in a bbolt write
// transaction. op names the operation in errors. Large backlogs are written to their file before the transaction starts,
// so that they do not block appends to the log.
func (s *Store) updateWithState(op string, next *state.State, f func(*bbolt.Tx, storedState) error) (err error) {
	defer s.removeUnusedFiles()
	if HasLargeBacklog(next) || detachesHistories(next) {
		defer s.fileLock.Acquire()() // locks now, and unlocks on return
	}
	var v storedState
	if detachesHistories(next) {
		if next, v.historiesID, err = s.detachHistories(next); err != nil {
			return err
		}
	}
	encoded, err := state.Encode(next)
	if err != nil {
		return err
	}
	v.head = encoded.Head
	if HasLargeBacklog(next) {
		v.fileHash = []byte(encoded.BacklogsHash())
		err = s.writeBacklogFile(encoded)
	} else {
		var backlogs bytes.Buffer
		err = encoded.StreamBacklogs(&backlogs)
		v.backlogs = backlogs.Bytes()
	}
	if err != nil {
		return err
	}
	return s.update(op, func(tx *bbolt.Tx) error { return f(tx, v) })
}

// PrepareBacklogFile writes the backlog file of a large State in advance, so that storing the State is fast. The file
// is protected from removal until ReleaseBacklogFile is called.
func (s *Store) PrepareBacklogFile(next *state.State) error {
	if s == nil || !HasLargeBacklog(next) {
		return nil
	}
	encoded, err := state.Encode(next)
	if err != nil {
		return err
	}
	defer s.fileLock.Acquire()()
	s.preparedBacklogHash = encoded.BacklogsHash()
	return s.writeBacklogFile(encoded)
}

// ReleaseBacklogFile removes the file written by PrepareBacklogFile, unless its State has been stored in the meantime.
func (s *Store) ReleaseBacklogFile(next *state.State) {
	if s == nil || !HasLargeBacklog(next) {
		return
	}
	defer s.removeUnusedFiles()
	defer s.fileLock.Acquire()()
	s.preparedBacklogHash = ""
}

// writeBacklogFile writes the backlogs to their file, unless it already exists. The caller holds fileLock.
func (s *Store) writeBacklogFile(encoded *state.Encoded) error {
	if err := s.Err(); err != nil {
		return err
	}
	path := s.path + backlogFileInfix + encoded.BacklogsHash()
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return s.failOnFileError(err)
	}
	s.mayHaveBacklogFiles = true
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return s.failOnFileError(err)
	}
	file := &periodicSyncFile{store: s, file: f}
	err = errors.Join(encoded.StreamBacklogs(file), file.sync(), f.Close())
	if err == nil {
		err = atomicfile.Rename(f.Name(), path, !s.noSync)
	}
	return s.failOnFileError(err)
}

const opWriteBacklog = "write the backlog of jobs"

// failOnFileError marks the store as failed if err is not nil.
func (s *Store) failOnFileError(err error) error {
	if err == nil {
		return nil
	}
	return s.fail(opWriteBacklog, err)
}

// periodicSyncFile syncs a file after every backlogSyncBytes written.
type periodicSyncFile struct {
	store         *Store
	file          *os.File
	unsyncedBytes int
}

func (f *periodicSyncFile) Write(p []byte) (int, error) {
	n, err := f.file.Write(p)
	if f.unsyncedBytes += n; err == nil && f.unsyncedBytes >= backlogSyncBytes {
		err = f.sync()
	}
	return n, err
}

func (f *periodicSyncFile) sync() error {
	f.unsyncedBytes = 0
	if f.store.noSync {
		return nil
	}
	return f.store.withWatchdog(opWriteBacklog, func() error { return atomicfile.Sync(f.file) })
}

// removeUnusedFiles deletes the backlog files that no stored value refers to. If an error occurs or a file is being
// written, it leaves them for the next call.
func (s *Store) removeUnusedFiles() {
	select {
	case s.fileLock <- struct{}{}:
		defer func() { <-s.fileLock }()
	default:
		return
	}
	if !s.mayHaveBacklogFiles {
		return
	}
	used := []string{s.preparedBacklogHash}
	for _, key := range [][]byte{keyState, keySnapshot} {
		// bbolt makes a write visible to readers before it is synced. Wait for any write in progress, so as not to delete a file
		// that the database would still refer to after a crash.
		release := s.writeLock.Acquire()
		hash, err := s.read(bucketNode, fileHashKey(key))
		release()
		if err != nil && err != errNotFound {
			return
		}
		used = append(used, string(hash))
	}
	files, err := os.ReadDir(filepath.Dir(s.path))
	s.mayHaveBacklogFiles = err != nil
	for _, file := range files {
		hash, isBacklog := strings.CutPrefix(file.Name(), filepath.Base(s.path)+backlogFileInfix)
		if isBacklog && (slices.Contains(used, hash) || os.Remove(s.path+backlogFileInfix+hash) != nil) {
			s.mayHaveBacklogFiles = true
		}
	}
}
