package store

import (
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

// These constants tune the Pebble database in which a node stores the state of its roles. The type DB wraps that database.
const (
	// cacheBytes is the memory budget of a DB. Up to three memtables count against it, and the rest holds the Bloom filters
	// of 30 million keys.
	cacheBytes    = 96 << 20
	memtableBytes = 16 << 20
	// shortLivedCacheBytes and shortLivedMemtableBytes replace these two with Config.ShortLived.
	shortLivedCacheBytes    = 8 << 20
	shortLivedMemtableBytes = 2 << 20
	// bloomBitsPerKey gives a false positive rate of 1%: one in a hundred lookups of an absent key reads a block.
	bloomBitsPerKey = 10
	// targetTableBytes is the size of an sstable. It keeps the filter of each file much smaller than the cache.
	targetTableBytes = 8 << 20
	// baseLevelBytes limits the level into which Pebble merges flushed files. It rewrites that level after every second flush,
	// however small, and each short run makes one. With its default of 64 MiB, that level would be the entire state.
	baseLevelBytes = 32 << 10
	// maxOpenFiles leaves most of the usual 1,024 file descriptors to the rest of the node.
	maxOpenFiles = 256
	// rangeDeleteFlushDelay is how soon the disk space of a deleted range starts to be reclaimed, even without further
	// writes.
	rangeDeleteFlushDelay = 10 * time.Second
)

// storageEngine is the subset of Pebble that this package's DB uses. Its only implementation is pebbleEngine. A DB
// holds many stores (type Local) in one Pebble database, and separates them by key prefixes called keyspaces.
//
// The interface exists to keep builds fast. Go recompiles the methods of a generic type in every package that can
// reach the type through fields and signatures. Pebble's DB and Iterator reach so many generic types that every
// package that imports this one would take a second longer to build. So no field or method of DB or Local may
// mention those two Pebble types.
type storageEngine interface {
	// prepareCommit copies the batches, and returns a function that applies them atomically.
	prepareCommit(sync bool, batches []keyspaceBatch) func() error
	// newIterator returns a consistent view of the keys in [lower, upper).
	newIterator(lower, upper []byte) (iterator, error)

	Flush() error
	Close() error
}

// iterator is the subset of Pebble's Iterator that a DB uses. See storageEngine for the reason.
type iterator interface {
	// clone returns an iterator over the same view, with different bounds.
	clone(lower, upper []byte) (iterator, error)

	First() bool
	Next() bool
	SeekPrefixGE(key []byte) bool
	Key() []byte
	ValueAndErr() ([]byte, error)
	Error() error
	Close() error
}

type pebbleEngine struct{ *pebble.DB }

// openPebble opens the database in fs.dir. Pebble exits the process if a write fails, so fs never returns such an error
// to it. Instead fs records the failure, and blocks the calling goroutine forever. If temporary is set, the database has
// no write-ahead log.
func openPebble(fs *guardedFS, temporary, shortLived bool) (storageEngine, error) {
	opt := pebbleOptions(fs, temporary)
	if shortLived {
		opt.CacheSize, opt.MemTableSize = shortLivedCacheBytes, shortLivedMemtableBytes
	}
	db, err := pebble.Open(fs.dir, opt)
	if err != nil {
		return nil, err
	}
	return pebbleEngine{db}, nil
}

func pebbleOptions(fs *guardedFS, temporary bool) *pebble.Options {
	opt := &pebble.Options{
		FS:                    fs,
		Logger:                fs,
		FormatMajorVersion:    pebble.FormatTableFormatV6,
		DisableWAL:            temporary,
		CacheSize:             cacheBytes,
		MemTableSize:          memtableBytes,
		MaxOpenFiles:          maxOpenFiles,
		MaxManifestFileSize:   1 << 20, // The manifest lists every file that ever existed, until it is rewritten at this size.
		FlushDelayDeleteRange: rangeDeleteFlushDelay,
		EventListener: &pebble.EventListener{
			DataCorruption: func(info pebble.DataCorruptionInfo) {
				fs.fail(errors.New(fs.PathBase(info.Path) + " is lost or damaged"))
			},
			BackgroundError: func(err error) {
				if fs.failure() != nil {
					// The disk has failed for good. If this callback returned, Pebble would retry the operation in a tight loop.
					fs.failAndBlock(err)
				}
				fs.log.Debug("the state store is retrying", "err", err)
			},
		},
	}
	if !temporary { // The further levels cost a bulk load about a tenth more writes.
		opt.LBaseMaxBytes = baseLevelBytes
	}
	opt.Experimental.ReadSamplingMultiplier = -1 // Reads trigger no compactions, because the Bloom filters make them cheap.
	opt.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	for i := range opt.Levels {
		opt.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
		opt.TargetFileSizes[i] = targetTableBytes
	}
	return opt
}

func (e pebbleEngine) prepareCommit(sync bool, batches []keyspaceBatch) func() error {
	size := 0
	for _, kb := range batches {
		size += kb.batch.Size()
	}
	// Each key gains a 4-byte keyspace prefix. An extra quarter of the size is an estimate that covers even short keys.
	batch := e.NewBatchWithSize(size + size/4)
	var prefixedKey []byte
	for _, kb := range batches {
		err := kb.batch.forEachOp(func(kind opKind, key, value []byte) error {
			prefixedKey = kb.keyspace.appendKey(prefixedKey[:0], key)
			switch kind {
			case opSet:
				return batch.Set(prefixedKey, value, nil)
			case opDelete:
				return batch.Delete(prefixedKey, nil)
			}
			lower, upper := kb.keyspace.bounds(key, value) // For a range deletion, key and value are the bounds.
			return batch.DeleteRange(lower, upper, nil)
		})
		if err != nil {
			return func() error { return err }
		}
	}
	return func() error {
		return errors.Join(batch.Commit(&pebble.WriteOptions{Sync: sync}), batch.Close())
	}
}

func (e pebbleEngine) newIterator(lower, upper []byte) (iterator, error) {
	return wrapIterator(e.NewIter(iteratorOptions(lower, upper)))
}

type pebbleIterator struct{ *pebble.Iterator }

func (it pebbleIterator) clone(lower, upper []byte) (iterator, error) {
	return wrapIterator(it.Clone(pebble.CloneOptions{IterOptions: iteratorOptions(lower, upper)}))
}

func wrapIterator(it *pebble.Iterator, err error) (iterator, error) {
	if err != nil {
		return nil, err
	}
	return pebbleIterator{it}, nil
}

func iteratorOptions(lower, upper []byte) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: lower, UpperBound: upper, UseL6Filters: true}
}
