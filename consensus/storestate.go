package consensus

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

// A store has two States: the saved one and raft's snapshot. The JSON of each is a value. Its backlogs are a second value, or if they are
// large, a file that is named by their hash. A file is complete and synced before a value names it, and is removed when none does.

const (
	// backlogInfix stands between the path of a store and the hash in the name of such a file.
	backlogInfix = ".backlog-"
	// syncBytes is how much of it is written between two syncs. A sync of the log may have to wait for that much.
	syncBytes = 1 << 20
)

func keyBacklogs(key []byte) []byte { return slices.Concat(key, []byte(" backlogs")) }
func keyFile(key []byte) []byte     { return slices.Concat(key, []byte(" file")) }

// storedState is the values of a State. The zero value is no State.
type storedState struct{ head, backlogs, file []byte }

func (v storedState) put(tx *bbolt.Tx, key []byte) error {
	set := func(key, value []byte) error {
		if len(value) == 0 {
			return drop(tx, bucketNode, key)
		}
		return put(tx, bucketNode, key, value)
	}
	return errors.Join(set(key, v.head), set(keyBacklogs(key), v.backlogs), set(keyFile(key), v.file))
}

func (s *Store) stored(key []byte) (v storedState, err error) {
	read := func(key []byte) []byte {
		value, readErr := s.read(bucketNode, key)
		if readErr != nil && readErr != errNotFound {
			err = readErr
		}
		return value
	}
	v = storedState{read(key), read(keyBacklogs(key)), read(keyFile(key))}
	return v, err
}

// load decodes a State, which shares jobs with known.
func (s *Store) load(v storedState, known *State) (*State, error) {
	path := s.path
	var backlogs io.Reader = bytes.NewReader(v.backlogs)
	if len(v.file) > 0 {
		path += backlogInfix + string(v.file)
		f, err := os.Open(path)
		if err != nil {
			return nil, &StoreError{Path: path, Err: diskError(path, err)}
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil {
			boundHeap(info.Size())
		}
		backlogs = f
	}
	loaded, err := state.Decode(io.MultiReader(bytes.NewReader(v.head), backlogs), known)
	switch {
	case errors.Is(err, ErrCannotApply):
		return nil, &StoreError{Path: s.path, Err: err, Newer: true}
	case err != nil:
		return nil, &StoreError{Path: path, Err: fmt.Errorf("%w: %v", ErrDamaged, err)}
	}
	return loaded, nil
}

// state returns the State with which the node starts: the saved one, or an empty one.
func (s *Store) state() (*State, error) {
	none := &State{Version: state.VersionFirst}
	if s == nil {
		return none, nil
	}
	s.tidy()
	v, err := s.stored(keyState)
	if err != nil || v.head == nil {
		return none, err
	}
	var saved struct {
		Version int
		Index   uint64
	}
	if err := decode(v.head, &saved); err != nil {
		return nil, &StoreError{Path: s.path, Err: err}
	}
	if saved.Version < state.VersionFirst || saved.Version > state.NewestVersion() {
		err := fmt.Errorf("its state has version %d, this program knows %d", saved.Version, state.NewestVersion())
		return nil, &StoreError{Path: s.path, Err: err, Newer: true}
	}
	meta, snapshot, err := s.storedSnapshot()
	if err != nil {
		return nil, err
	}
	if meta.Index > saved.Index && (v.file != nil || snapshot.file != nil) { // Raft would replace it, but only after seconds.
		v = snapshot
	}
	return s.load(v, nil)
}

func (s *Store) setState(saved *State) error {
	return s.updateWith("write the state", saved, func(tx *bbolt.Tx, v storedState) error { return v.put(tx, keyState) })
}

// storedSnapshot returns zero values if there is no snapshot.
func (s *Store) storedSnapshot() (meta raft.SnapshotMeta, v storedState, err error) {
	text, err := s.read(bucketNode, keySnapshotMeta)
	if err == errNotFound {
		return meta, v, nil
	}
	if err != nil {
		return meta, v, err
	}
	if err := decode(text, &meta); err != nil {
		return meta, v, &StoreError{Path: s.path, Err: err}
	}
	v, err = s.stored(keySnapshot)
	return meta, v, err
}

// snapshot returns raft's latest snapshot, or nil. It shares jobs with known.
func (s *Store) snapshot(known *State) (*savedSnapshot, error) {
	meta, v, err := s.storedSnapshot()
	if err != nil || v.head == nil {
		return nil, err
	}
	loaded, err := s.load(v, known)
	if err != nil {
		return nil, err
	}
	return &savedSnapshot{meta, loaded}, nil
}

func (s *Store) setSnapshot(snap *savedSnapshot) error {
	return s.updateWith("write a snapshot", snap.state, snap.put)
}

func (snap *savedSnapshot) put(tx *bbolt.Tx, v storedState) error {
	meta := snap.meta
	meta.Size = int64(len(v.head)) + snap.state.BacklogBytes() // Releases before 0.4.0 rely on it.
	text, err := json.Marshal(&meta)
	return errors.Join(err, put(tx, bucketNode, keySnapshotMeta, text), v.put(tx, keySnapshot))
}

// updateWith is update for a write that stores a State. Large backlogs are written first, while the log goes on.
func (s *Store) updateWith(what string, next *State, f func(*bbolt.Tx, storedState) error) error {
	encoded, err := state.Encode(next)
	if err != nil {
		return err
	}
	defer s.tidy()
	v := storedState{head: encoded.Head}
	if isLarge(next) {
		defer s.filing.take()()
		v.file = []byte(encoded.BacklogsHash())
		err = s.writeFile(encoded)
	} else {
		var backlogs bytes.Buffer
		err = encoded.StreamBacklogs(&backlogs)
		v.backlogs = backlogs.Bytes()
	}
	if err != nil {
		return err
	}
	return s.update(what, func(tx *bbolt.Tx) error { return f(tx, v) })
}

// prepare writes the file of a State in advance, so that storing it is quick.
func (s *Store) prepare(next *State) error {
	if s == nil || !isLarge(next) {
		return nil
	}
	encoded, err := state.Encode(next)
	if err != nil {
		return err
	}
	defer s.filing.take()()
	s.prepared = encoded.BacklogsHash()
	return s.writeFile(encoded)
}

// unprepare removes the file of prepare, unless its State was stored.
func (s *Store) unprepare(next *State) {
	if s == nil || !isLarge(next) {
		return
	}
	defer s.tidy()
	defer s.filing.take()()
	s.prepared = ""
}

// writeFile writes backlogs, unless their file exists. The caller holds filing.
func (s *Store) writeFile(encoded *state.Encoded) error {
	if err := s.Err(); err != nil {
		return err
	}
	path := s.path + backlogInfix + encoded.BacklogsHash()
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return s.failOn(err)
	}
	s.hasFiles = true
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return s.failOn(err)
	}
	file := &syncedFile{store: s, file: f}
	err = errors.Join(encoded.StreamBacklogs(file), file.sync(), f.Close())
	if err == nil {
		err = atomicfile.Rename(f.Name(), path, !s.db.NoSync)
	}
	return s.failOn(err)
}

const writeBacklog = "write the backlog of jobs"

func (s *Store) failOn(err error) error {
	if err == nil {
		return nil
	}
	return s.fail(writeBacklog, err)
}

// syncedFile syncs a file while it is written.
type syncedFile struct {
	store *Store
	file  *os.File
	dirty int
}

func (f *syncedFile) Write(p []byte) (int, error) {
	n, err := f.file.Write(p)
	if f.dirty += n; err == nil && f.dirty >= syncBytes {
		err = f.sync()
	}
	return n, err
}

func (f *syncedFile) sync() error {
	f.dirty = 0
	if f.store.db.NoSync {
		return nil
	}
	return f.store.inTime(writeBacklog, f.file.Sync)
}

// tidy removes the files that no value names. After an error, or while a file is written, it leaves them to the next call.
func (s *Store) tidy() {
	select {
	case s.filing <- struct{}{}:
		defer func() { <-s.filing }()
	default:
		return
	}
	if !s.hasFiles {
		return
	}
	used := []string{s.prepared}
	for _, key := range [][]byte{keyState, keySnapshot} {
		s.writing.Lock() // bbolt shows a write to readers before it is synced.
		hash, err := s.read(bucketNode, keyFile(key))
		s.writing.Unlock()
		if err != nil && err != errNotFound {
			return
		}
		used = append(used, string(hash))
	}
	files, err := os.ReadDir(filepath.Dir(s.path))
	s.hasFiles = err != nil
	for _, file := range files {
		hash, ours := strings.CutPrefix(file.Name(), filepath.Base(s.path)+backlogInfix)
		if ours && (slices.Contains(used, hash) || os.Remove(s.path+backlogInfix+hash) != nil) {
			s.hasFiles = true
		}
	}
}
