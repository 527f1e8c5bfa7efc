package dead

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"weir/internal/base/atomicfile"
	"weir/internal/base/simdisk"
	"weir/internal/formatversion"
	"weir/internal/record/fileref"
)

const (
	// fileLockTimeout is how long Open waits for the file's lock, which an exiting process may still hold.
	fileLockTimeout = time.Second
	// groupCommitDelay is how long a Put waits for others to share its fsync, which itself takes longer than this.
	groupCommitDelay = time.Millisecond
)

// The buckets of the file. A dead letter is stored in two pieces: its metadata is a Letter, and the key, headers and body
// of the record that failed are a Content. The values in bucketLetters and bucketRecords start with a checksum.
var (
	bucketLetters = []byte("letters") // ID -> Letter as JSON
	bucketRecords = []byte("records") // ID -> Content
	bucketTimes   = []byte("times")   // index by time: big-endian milliseconds and ID -> empty
	bucketMeta    = []byte("meta")

	keyVersion = []byte("version")
)

// ErrNewer is returned when the file was written in the format of a later release.
var ErrNewer = errors.New("it was written by a newer weir")

// ErrInUse is returned when another process has the file open.
var ErrInUse = errors.New("another process has it open")

// ErrGone is returned when the open file was removed or replaced, so that anything written to it would be lost.
var ErrGone = errors.New("was removed or replaced while its node ran: put it back, or start the node again")

// Store holds a node's dead letters, the records that its roles could not handle, in one bbolt file. Metadata and
// record contents are in separate buckets, so that listing does not read the records. All methods are safe for
// concurrent use.
type Store struct {
	db       *bbolt.DB
	fileInfo os.FileInfo // identifies the open file, to detect its removal
	// alias is optional, and lets a later run find its dead letters although its pipeline has another name. If it is set,
	// callers see only the dead letters of one pipeline, under the name that they use. Those of others are invisible.
	alias pipelineAlias

	mu     sync.Mutex
	counts map[string]int // number of dead letters by pipeline/role; protected by mu

	filesDir string // the path of FilesDir
	// filesMu is held while a file is deleted, so that PinFile never relies on one that is about to disappear.
	filesMu  sync.Mutex
	fileUses map[string]int // by digest, the dead letters and pins of each file in FilesDir
}

// Open opens the store at path, and creates it if necessary. It reads the metadata of all dead letters, but not their
// records. With noSync, writes do not survive a crash of the machine.
func Open(path string, noSync bool) (s *Store, err error) {
	// A corrupt page number can point outside the mapped file, or make bbolt panic.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil { // the database and its locks are leaked, so the process must exit
			s, err = nil, fmt.Errorf("%w: %v", ErrDamaged, r)
		}
	}()
	noSync = noSync || simdisk.Contains(path)
	options := &bbolt.Options{Timeout: fileLockTimeout, NoSync: noSync, FreelistType: bbolt.FreelistMapType, NoStatistics: true}
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		if err := createFile(path, options); err != nil {
			return nil, err
		}
	}
	db, err := bbolt.Open(path, 0o600, options)
	switch _, isErrno := errors.AsType[syscall.Errno](err); {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return nil, ErrInUse
	case err != nil && !isErrno: // bbolt itself found something wrong in the file
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	case err != nil:
		return nil, err
	}
	db.MaxBatchDelay = groupCommitDelay
	s = &Store{db: db, counts: make(map[string]int), filesDir: filepath.Join(filepath.Dir(path), FilesDir), fileUses: make(map[string]int)}
	if s.fileInfo, err = os.Stat(path); err == nil {
		err = s.loadCounts()
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	s.removeUnusedFiles()
	return s, nil
}

// createFile creates an empty store atomically.
func createFile(path string, options *bbolt.Options) error {
	tmpPath := path + ".new"
	if err := os.Remove(tmpPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db, err := bbolt.Open(tmpPath, 0o600, options)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{bucketLetters, bucketRecords, bucketTimes, bucketMeta} {
			if _, err := tx.CreateBucket(name); err != nil {
				return err
			}
		}
		return tx.Bucket(bucketMeta).Put(keyVersion, []byte{formatversion.DeadLetters})
	})
	if err = errors.Join(err, db.Close()); err != nil {
		return err
	}
	return atomicfile.Rename(tmpPath, path, !options.NoSync)
}

// loadCounts validates the buckets and the format version, and counts the dead letters of each role.
func (s *Store) loadCounts() error {
	return s.db.View(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{bucketLetters, bucketRecords, bucketTimes, bucketMeta} {
			if tx.Bucket(name) == nil {
				return fmt.Errorf("%w: %s is missing", ErrDamaged, name)
			}
		}
		switch v := tx.Bucket(bucketMeta).Get(keyVersion); {
		case len(v) != 1:
			return fmt.Errorf("%w: its version", ErrDamaged)
		case v[0] > formatversion.DeadLetters:
			return fmt.Errorf("%w: its format is %d, this one reads %d", ErrNewer, v[0], formatversion.DeadLetters)
		}
		return tx.Bucket(bucketLetters).ForEach(func(id, _ []byte) error {
			l, err := readLetter(tx, id)
			s.adjustFileUses(l.Header, 1)
			// Not every entry is a dead letter. When one branch of a fork fails, the merge stores the outputs of the other
			// branches here, so that it has all its parts when the failed record is replayed. These entries have Part set, and
			// are not counted.
			if !l.Part {
				s.counts[l.Of()]++ // Of returns the name of the role that failed, as pipeline/role
			}
			return err
		})
	})
}

// Close closes the file.
func (s *Store) Close() error {
	_ = os.Remove(s.filesDir) // succeeds only if it is empty
	return s.db.Close()
}

// Put stores a dead letter, unless the same record already has one or its ID is retired. The store remembers the IDs of
// replayed and dropped dead letters as retired, so that they do not reappear if the record fails once more.
//
// Put returns the ID once the dead letter is durable. It fails with ErrGone if the file is no longer at the store's
// path. A failed Put may be retried.
func (s *Store) Put(l Letter, c Content) (id string, err error) {
	ids, err := s.PutAll([]Letter{l}, []Content{c})
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// PutAll is like Put for several dead letters and their contents, in one atomic transaction.
func (s *Store) PutAll(letters []Letter, contents []Content) (ids []string, err error) {
	ids = make([]string, len(letters))
	isNew := make([]bool, len(letters))
	letters = s.alias.toStored(letters)
	s.awaitSimulatedCommit()
	err = s.db.Batch(func(tx *bbolt.Tx) (err error) { // bbolt may call this more than once
		for i := 0; i < len(letters) && err == nil; i++ {
			ids[i], isNew[i], err = putLetter(tx, letters[i], contents[i])
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for i := range letters {
		if isNew[i] {
			s.adjustFileUses(contents[i].Header, 1)
		}
		if isNew[i] && !letters[i].Part {
			s.adjustCount(letters[i].Of(), 1)
		}
	}
	info, err := os.Stat(s.db.Path())
	if err != nil || !os.SameFile(info, s.fileInfo) {
		return nil, fmt.Errorf("%s %w", s.db.Path(), ErrGone)
	}
	return ids, nil
}

// Has reports whether a dead letter for the same record and role is stored, or was replayed or dropped.
func (s *Store) Has(l Letter) (has bool, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		_, isNew, err := assignID(tx, &s.alias.toStored([]Letter{l})[0])
		has = err == nil && !isNew
		return err
	})
	return has, err
}

// putLetter writes a dead letter if it is new.
func putLetter(tx *bbolt.Tx, l Letter, c Content) (id string, isNew bool, err error) {
	if l.ID, isNew, err = assignID(tx, &l); err != nil || !isNew {
		return l.ID, false, err
	}
	l.truncateTexts()
	l.Key, l.Header, l.Bytes = string(c.Key), c.Header, int(min(fileref.Size(c.Header, c.Body), math.MaxInt))
	b, err := json.Marshal(l)
	if err != nil {
		return "", false, err
	}
	return l.ID, true, errors.Join(
		tx.Bucket(bucketLetters).Put([]byte(l.ID), prependChecksum(b)),
		tx.Bucket(bucketRecords).Put([]byte(l.ID), prependChecksum(c.Encode())),
		tx.Bucket(bucketTimes).Put(timeKey(&l), nil),
	)
}

// assignID finds the ID for a dead letter by linear probing from its hash. isNew reports that the dead letter is
// neither stored nor retired.
func assignID(tx *bbolt.Tx, l *Letter) (id string, isNew bool, err error) {
	for n := l.preferredID(); ; n++ { // ends soon, because hash collisions are rare
		id = formatID(n)
		switch other, err := readLetter(tx, []byte(id)); {
		case errors.Is(err, ErrNone): // no dead letter has this ID
			return id, !isRetired(tx, id), nil
		case err != nil:
			return id, false, err
		case other.Record == l.Record && other.Of() == l.Of():
			return id, false, nil
		}
	}
}

// List returns the dead letters that match f, newest first, and the number of further matches beyond f.Limit.
func (s *Store) List(f Filter) (letters []Letter, more int, err error) {
	err = s.Each(f, func(l Letter) {
		if f.Limit > 0 && len(letters) == f.Limit {
			more++
		} else {
			letters = append(letters, l)
		}
	})
	return letters, more, err
}

// Each calls visit for every dead letter that matches f, newest first, and ignores f.Limit. visit must not call the
// store.
func (s *Store) Each(f Filter, visit func(Letter)) error {
	return s.db.View(func(tx *bbolt.Tx) error {
		if len(f.Prefix) == idDigits { // f.Prefix is a prefix of the ID, and a complete ID needs no scan
			l, err := readLetter(tx, []byte(f.Prefix))
			if errors.Is(err, ErrNone) {
				return nil
			} else if err == nil && s.alias.applyAlias(&l) && f.matches(&l) {
				visit(l)
			}
			return err
		}
		cursor := tx.Bucket(bucketTimes).Cursor()
		for k, _ := cursor.Last(); k != nil; k, _ = cursor.Prev() {
			l, err := readLetter(tx, k[8:]) // the ID follows 8 bytes of time
			if err != nil {
				return err
			}
			if s.alias.applyAlias(&l) && f.matches(&l) {
				visit(l)
			}
		}
		return nil
	})
}

// Newest returns the n newest dead letters, newest first. A node can move its dead letters to the store of another node,
// in which case this store retains their metadata. Newest includes those moved dead letters.
func (s *Store) Newest(n int) (letters []Letter, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		cursor := tx.Bucket(bucketTimes).Cursor()
		for k, _ := cursor.Last(); k != nil && len(letters) < n; k, _ = cursor.Prev() {
			l, err := readLetter(tx, k[8:])
			if err != nil {
				return err
			}
			if s.alias.applyAlias(&l) {
				letters = append(letters, l)
			}
		}
		return forEachMoved(tx, func(l Letter) {
			if s.alias.applyAlias(&l) {
				letters = append(letters, l)
			}
		})
	})
	slices.SortStableFunc(letters, func(a, b Letter) int { return cmp.Compare(b.TimeMS, a.TimeMS) })
	return letters[:min(len(letters), n)], err
}

// Get returns a dead letter and its record.
func (s *Store) Get(id string) (l Letter, c Content, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		if l, err = readLetter(tx, []byte(id)); err != nil {
			return err
		}
		if !s.alias.applyAlias(&l) {
			return ErrNone
		}
		b, err := verifyChecksum(tx.Bucket(bucketRecords).Get([]byte(id)))
		if err != nil {
			return err
		}
		c, err = Decode(bytes.Clone(b)) // b is valid only during the transaction
		return err
	})
	return l, c, err
}

// Drop deletes dead letters without retiring their IDs, and returns how many of them existed. Entries with Part set are
// deleted too, but not counted.
func (s *Store) Drop(ids ...string) (int, error) {
	return s.deleteLetters(ids, func(*bbolt.Tx) error { return nil })
}

// deleteLetters implements Drop, and also calls inSameTx within its transaction.
func (s *Store) deleteLetters(ids []string, inSameTx func(*bbolt.Tx) error) (int, error) {
	var rolesOfDeleted []string
	var fileHeaders []map[string]string
	s.awaitSimulatedCommit()
	err := s.db.Batch(func(tx *bbolt.Tx) error {
		rolesOfDeleted, fileHeaders = rolesOfDeleted[:0], fileHeaders[:0]
		for _, id := range ids {
			l, err := readLetter(tx, []byte(id))
			if errors.Is(err, ErrNone) {
				continue
			}
			if err != nil {
				return err
			}
			if err := errors.Join(
				tx.Bucket(bucketLetters).Delete([]byte(id)), tx.Bucket(bucketRecords).Delete([]byte(id)), tx.Bucket(bucketTimes).Delete(timeKey(&l)),
			); err != nil {
				return err
			}
			if fileref.In(l.Header) {
				fileHeaders = append(fileHeaders, l.Header)
			}
			if !l.Part {
				rolesOfDeleted = append(rolesOfDeleted, l.Of())
			}
		}
		return inSameTx(tx)
	})
	if err != nil {
		return 0, err
	}
	for _, role := range rolesOfDeleted {
		s.adjustCount(role, -1)
	}
	for _, header := range fileHeaders {
		s.adjustFileUses(header, -1)
	}
	return len(rolesOfDeleted), nil
}

// Counts returns the number of dead letters by pipeline/role.
func (s *Store) Counts() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.alias.renameCounts(s.counts)
}

func (s *Store) adjustCount(role string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts[role] += n; s.counts[role] == 0 {
		delete(s.counts, role)
	}
}

func timeKey(l *Letter) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(l.TimeMS)), l.ID...)
}

// readLetter returns the metadata of a dead letter, or ErrNone if there is none with that ID.
func readLetter(tx *bbolt.Tx, id []byte) (l Letter, err error) {
	value := tx.Bucket(bucketLetters).Get(id)
	if value == nil {
		return l, ErrNone
	}
	if err := decodeValue(value, &l); err != nil {
		return l, fmt.Errorf("%w: dead letter %.16s (%v)", ErrDamaged, id, err)
	}
	return l, nil
}

func prependChecksum(b []byte) []byte {
	return slices.Concat(binary.BigEndian.AppendUint32(nil, checksum(b)), b)
}

func verifyChecksum(value []byte) ([]byte, error) {
	if len(value) < 4 || binary.BigEndian.Uint32(value) != checksum(value[4:]) {
		return nil, fmt.Errorf("%w: a value does not match its checksum", ErrDamaged)
	}
	return value[4:], nil
}

// checksum computes CRC-32C. bbolt itself checksums only its first two pages.
func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// decodeValue verifies the checksum of a stored value, and decodes its JSON into v.
func decodeValue[T any](value []byte, v *T) error {
	b, err := verifyChecksum(value)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// awaitSimulatedCommit stands for the two syncs of a transaction on a simulated disk.
func (s *Store) awaitSimulatedCommit() {
	simdisk.AwaitSync(s.filesDir)
	simdisk.AwaitSync(s.filesDir)
}
