package store

import (
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

const (
	// cacheBytes is the memory of a DB. Up to three memtables count against it, and the rest holds the filters of 30 million keys.
	cacheBytes    = 96 << 20
	memtableBytes = 16 << 20
	// filterBits for each key let one lookup of an absent key in a hundred read a block.
	filterBits = 10
	// tableBytes is the size of a file. It keeps each file's filter much smaller than the cache.
	tableBytes = 8 << 20
	// openFilesMax leaves most of the usual 1,024 descriptors to the rest of the node.
	openFilesMax = 256
	// freeAfter is how soon the room of a deleted range begins to be freed, even if nothing more is written.
	freeAfter = 10 * time.Second
)

// engine is the part of Pebble that a DB uses. Its only implementation is pebbleEngine.
//
// The interface keeps the build quick. Go compiles the methods of a generic type again in each package that can reach the type through
// fields and signatures. Pebble's DB and Iterator reach so many that each package above this one would take a second longer, so no
// field or method of DB or Local may name them.
type engine interface {
	// prepare copies parts, and returns a call that applies them atomically.
	prepare(sync bool, parts []part) func() error
	// newIterator returns a consistent view of the keys from lower to before upper.
	newIterator(lower, upper []byte) (iterator, error)

	EstimateDiskUsage(lower, upper []byte) (uint64, error)
	Flush() error
	Close() error
}

// iterator is the part of Pebble's Iterator that a DB uses. See engine for the reason.
type iterator interface {
	// clone returns an iterator over the same view, with other bounds.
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

func openPebble(d *disk, temporary bool) (engine, error) {
	db, err := pebble.Open(d.dir, pebbleOptions(d, temporary))
	if err != nil {
		return nil, err
	}
	return pebbleEngine{db}, nil
}

func pebbleOptions(d *disk, temporary bool) *pebble.Options {
	opt := &pebble.Options{
		FS:                    d,
		Logger:                d,
		FormatMajorVersion:    pebble.FormatTableFormatV6,
		DisableWAL:            temporary,
		CacheSize:             cacheBytes,
		MemTableSize:          memtableBytes,
		MaxOpenFiles:          openFilesMax,
		MaxManifestFileSize:   1 << 20, // The manifest lists every file that ever existed, until it is rewritten at this size.
		FlushDelayDeleteRange: freeAfter,
		EventListener: &pebble.EventListener{
			DataCorruption: func(info pebble.DataCorruptionInfo) {
				d.fail(errors.New(d.PathBase(info.Path) + " is lost or damaged"))
			},
			BackgroundError: func(err error) {
				if d.failure() != nil {
					d.halt(err) // Pebble would retry without a pause.
				}
				d.log.Debug("the store of state retries", "err", err)
			},
		},
	}
	opt.Experimental.ReadSamplingMultiplier = -1 // Reads cause no compactions, since the filters make them cheap.
	opt.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	for i := range opt.Levels {
		opt.Levels[i].FilterPolicy = bloom.FilterPolicy(filterBits)
		opt.TargetFileSizes[i] = tableBytes
	}
	return opt
}

func (e pebbleEngine) prepare(sync bool, parts []part) func() error {
	size := 0
	for _, p := range parts {
		size += p.batch.Size()
	}
	batch := e.NewBatchWithSize(size + size/4) // The spaces make short keys that much longer.
	var full []byte
	for _, p := range parts {
		err := p.batch.each(func(o op, key, value []byte) error {
			full = p.space.append(full[:0], key)
			switch o {
			case opSet:
				return batch.Set(full, value, nil)
			case opDelete:
				return batch.Delete(full, nil)
			}
			lower, upper := p.space.bounds(key, value)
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
