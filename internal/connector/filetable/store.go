package filetable

// A table is a bbolt database with two buckets: the inputs, by tap and path, and the outputs, by folded location. Under
// `weir up`, taps and sinks are separate processes, and bbolt admits one process at a time. So each transaction opens and
// locks the file anew, which costs far less than its sync.

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/bbolt"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
)

// DirName is the directory of the tables, within a data directory. It has a file for each pipeline.
const DirName = "weir-files"

const (
	// maxRows limits the inputs, and likewise the outputs, to a few hundred megabytes. The oldest quarter is then evicted.
	maxRows = 1 << 20
	// MaxEdited is the capacity of Table.Edited. It exceeds the files that a tap finishes between two polls of its node.
	MaxEdited = 1 << 15
	// lockTimeout is how long a transaction waits for another. It exceeds a scan of a full table on a slow disk.
	lockTimeout = time.Minute
	// lockPollInterval is about as long as a transaction takes. bbolt itself would try only every 50 ms.
	lockPollInterval = time.Millisecond
)

var (
	// ErrBusy means that another process has held a table for lockTimeout.
	ErrBusy    = errors.New("another process has locked it")
	errDamaged = errors.New("it is damaged: delete it, and weir only forgets the names of the outputs")
)

// Table is the table of one pipeline. It holds no resources between transactions, and is safe for concurrent use, also by
// several processes.
type Table struct {
	Pipeline string

	path        string // of the database; "" for a table in memory
	pipelineDir string
	maxRows     uint64

	mu              sync.Mutex // held during a transaction in memory
	inputs, outputs memoryBucket

	// Edited, if set, receives the path of each input whose row gets another content. A full channel misses paths.
	Edited chan string
}

// New returns the table of a pipeline in a data directory. If dataDir is "", it returns an empty table in memory.
// pipelineDir is the directory of the pipeline file. New does no I/O.
func New(dataDir, pipeline, pipelineDir string) *Table {
	t := &Table{Pipeline: pipeline, pipelineDir: pipelineDir, maxRows: maxRows}
	if dataDir != "" {
		t.path = filepath.Join(dataDir, DirName, pipeline+".db")
	}
	return t
}

// All returns the tables in a data directory.
func All(dataDir, pipelineDir string) (tables []*Table) {
	for _, path := range glob.FindIn(filepath.Join(dataDir, DirName), "*.db") {
		tables = append(tables, New(dataDir, strings.TrimSuffix(filepath.Base(path), ".db"), pipelineDir))
	}
	return tables
}

// PerInputDir returns the directory in which package perinput keeps the pipeline's files. The table must not be in memory.
func (t *Table) PerInputDir() string {
	return filepath.Join(filepath.Dir(t.path), t.Pipeline+".inputs")
}

// Tx is a transaction. A write that fails makes the entire transaction fail.
type Tx struct {
	table           *Table
	inputs, outputs bucket
	changed         bool
	err             error
}

// View calls read with a transaction that must not write. It does not create the table.
func (t *Table) View(read func(*Tx)) error {
	if _, err := os.Stat(t.path); t.path != "" && errors.Is(err, fs.ErrNotExist) {
		t = &Table{}
	}
	return t.Update(read)
}

// UpdateIfExists is Update, but does not create the table. It deletes one that is damaged.
func (t *Table) UpdateIfExists(change func(*Tx)) error {
	if _, err := os.Stat(t.path); err != nil {
		return nil
	}
	err := t.Update(change)
	if errors.Is(err, errDamaged) {
		return os.Remove(t.path)
	}
	return err
}

// Update calls change with a transaction, and returns once its writes are durable. change must not start another one.
func (t *Table) Update(change func(*Tx)) error {
	if t.path == "" {
		t.mu.Lock()
		defer t.mu.Unlock()
		change(&Tx{table: t, inputs: &t.inputs, outputs: &t.outputs})
		return nil
	}
	if err := t.updateFile(change); err != nil {
		return fmt.Errorf("use the table of files %s: %w", t.path, err)
	}
	return nil
}

func (t *Table) updateFile(change func(*Tx)) (err error) {
	// bbolt has no checksums on its pages, and panics or faults on a damaged one.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%w (%v)", errDamaged, cause)
		}
	}()
	file, err := openLocked(t.path)
	if err != nil {
		return err
	}
	// bbolt closes the file, unless it panics. Its memory map would then keep the lock even after a Close.
	defer func() {
		_ = syscall.Flock(int(file.Fd()), syscall.LOCK_UN)
		_ = file.Close()
	}()
	db, err := bbolt.Open(t.path, 0o600, &bbolt.Options{OpenFile: func(string, int, fs.FileMode) (*os.File, error) { return file, nil }})
	if _, isErrno := errors.AsType[syscall.Errno](err); isErrno {
		return err
	} else if err != nil {
		return fmt.Errorf("%w (%w)", errDamaged, err)
	}
	defer db.Close() // Commit has reported any write error.
	stored, err := db.Begin(true)
	if err != nil {
		return err
	}
	defer stored.Rollback() // does nothing after Commit
	inputs, inputsErr := stored.CreateBucketIfNotExists([]byte("inputs"))
	outputs, outputsErr := stored.CreateBucketIfNotExists([]byte("outputs"))
	if err := cmp.Or(inputsErr, outputsErr); err != nil {
		return err
	}
	tx := &Tx{table: t, inputs: inputs, outputs: outputs}
	if change(tx); tx.err != nil || !tx.changed {
		return tx.err
	}
	isNew := stored.ID() <= 2 // bbolt has written two transactions into an empty file
	if err := stored.Commit(); err != nil || !isNew {
		return err
	}
	if err := atomicfile.SyncDir(filepath.Dir(t.path)); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(filepath.Dir(t.path)))
}

// openLocked opens or creates a file, and takes the lock that bbolt needs.
func openLocked(path string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	for range lockTimeout / lockPollInterval {
		if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
			return file, nil
		} else if err != syscall.EWOULDBLOCK {
			return nil, errors.Join(err, file.Close())
		}
		time.Sleep(lockPollInterval)
	}
	return nil, errors.Join(ErrBusy, file.Close())
}

// ReleaseNames lets any input replace the outputs in all tables of a data directory. The outputs stay in the tables, so
// that they do not become input. A name that {input} has given stays with its input. A damaged table is deleted.
func ReleaseNames(dataDir string) error {
	for _, path := range glob.FindIn(filepath.Join(dataDir, DirName), "*.db") {
		err := (&Table{path: path, maxRows: maxRows}).Update(func(tx *Tx) {
			for _, out := range tx.AllOutputs(func(out Output) bool { return out.Source != "" && !out.IsObsolete && !out.IsPerInput }) {
				if out.Source == out.Location { // The output has replaced its own input, which is to be read again.
					tx.DeleteOutput(out.Location)
				} else {
					tx.PutOutput(Output{Location: out.Location, Version: Version{ReadAt: out.ReadAt}})
				}
			}
		})
		if errors.Is(err, errDamaged) {
			err = os.Remove(path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// bucket is what a table needs of a bbolt.Bucket. The sequence number counts the keys.
type bucket interface {
	Get(key []byte) []byte
	Put(key, value []byte) error
	Delete(key []byte) error
	ForEach(func(key, value []byte) error) error
	Sequence() uint64
	SetSequence(uint64) error
}

func (tx *Tx) put(b bucket, key, value []byte) {
	if b.Get(key) == nil {
		if b.Sequence() >= tx.table.maxRows {
			tx.evictOldest(b)
		}
		tx.recordChange(b.SetSequence(b.Sequence() + 1))
	}
	tx.recordChange(b.Put(key, value))
}

// recordChange records the result of a write. After an error the transaction is rolled back, so later writes do no harm.
func (tx *Tx) recordChange(err error) { tx.changed, tx.err = true, cmp.Or(tx.err, err) }

func (tx *Tx) remove(b bucket, key []byte) {
	if b.Get(key) != nil {
		tx.recordChange(b.SetSequence(b.Sequence() - 1))
		tx.recordChange(b.Delete(key))
	}
}

func (tx *Tx) each(b bucket, visit func(key, value []byte)) {
	_ = b.ForEach(func(key, value []byte) error { visit(key, value); return nil }) // fails only if the callback does
}

// evictOldest removes the quarter of a bucket whose files were read first.
func (tx *Tx) evictOldest(b bucket) {
	type row struct {
		readAt uint64
		key    string
	}
	var rows []row
	tx.each(b, func(key, value []byte) { rows = append(rows, row{readAtOf(value), string(key)}) })
	slices.SortFunc(rows, func(a, b row) int { return cmp.Compare(a.readAt, b.readAt) })
	for _, r := range rows[:len(rows)/4] {
		tx.remove(b, []byte(r.key))
	}
}

// memoryBucket is the bucket of a table without a data directory.
type memoryBucket struct {
	values   map[string][]byte
	sequence uint64
}

func (b *memoryBucket) Get(key []byte) []byte      { return b.values[string(key)] }
func (b *memoryBucket) Delete(key []byte) error    { delete(b.values, string(key)); return nil }
func (b *memoryBucket) Sequence() uint64           { return b.sequence }
func (b *memoryBucket) SetSequence(n uint64) error { b.sequence = n; return nil }

func (b *memoryBucket) Put(key, value []byte) error {
	if b.values == nil {
		b.values = make(map[string][]byte)
	}
	b.values[string(key)] = value
	return nil
}

func (b *memoryBucket) ForEach(visit func(key, value []byte) error) error {
	for key, value := range b.values {
		if err := visit([]byte(key), value); err != nil {
			return err
		}
	}
	return nil
}
