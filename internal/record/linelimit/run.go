package linelimit

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"weir/internal/base/atomicfile"
	"weir/internal/failure/exitcode"
)

// CapLogName is the name of the cap log in a data directory.
const CapLogName = "limit.blocks"

// Run holds the state of --limit, which stops each tap after a number of lines, for one run of a pipeline.
//
// To stop at the exact line, a tap may have to end a block early. The most lines that a block was allowed to have is its
// line cap. Caps are written to the cap log, a file in the data directory, so that a later run which reads the block
// again ends it at the same line. A run without a limit logs no caps, so the blocks that it sends are called unlogged.
//
// In this file, a source is the reader of one generation of a partition.
type Run struct {
	limit int64 // lines per tap; 0 in a run that only applies the caps of earlier runs
	// unloggedBlocksInFlight means that an earlier run may have left blocks in flight without logging their caps. They must
	// be read again with the same boundaries, so this run may not shorten any new block.
	unloggedBlocksInFlight bool
	caps                   capLog
}

// Open loads the cap log at path, rewrites it in compact form, and returns the Run. It returns nil if there is neither
// a limit nor a log. An empty path means that nothing is stored. recordsInFlight means that sinks may already have
// records from an earlier run which the taps will read again.
func Open(path string, limit int64, recordsInFlight bool) (*Run, error) {
	data, err := os.ReadFile(path)
	missing := errors.Is(err, fs.ErrNotExist)
	switch {
	case err != nil && !missing:
		return nil, diskError(err)
	case missing && limit == 0:
		return nil, nil
	}
	r := &Run{limit: limit, caps: capLog{bySource: make(map[sourceID]map[uint64]int64), retainCaps: recordsInFlight, openedSources: make(map[sourceID]bool)}}
	hasUnlogged := r.caps.load(data)
	r.unloggedBlocksInFlight = recordsInFlight && (missing || hasUnlogged)
	if path == "" {
		return r, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, diskError(err)
	}
	// The next run must know if there may be unlogged blocks: either some are still in flight, or this run has no limit and
	// will send some. encode records that in a special entry. The last argument of Replace makes it sync the file.
	if err := atomicfile.Replace(path, r.caps.encode(r.unloggedBlocksInFlight || limit == 0), true); err != nil {
		return nil, diskError(err)
	}
	r.caps.file, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	return r, diskError(err)
}

// HasUnloggedBlocksInFlight reports whether an earlier run without a limit has left records in flight.
func (r *Run) HasUnloggedBlocksInFlight() bool { return r.unloggedBlocksInFlight }

// NewTapQuota returns a TapQuota, which tracks how much of the limit one tap has used. countsLines means that the tap's
// records are blocks of lines, and unbounded that its input never ends.
func (r *Run) NewTapQuota(countsLines, unbounded bool) *TapQuota {
	t := &TapQuota{run: r, countsLines: countsLines, unbounded: unbounded && r.limit > 0}
	t.exhaustedCtx, t.markExhausted = context.WithCancel(context.Background()) // canceled when the tap has used up its quota
	return t
}

// Close closes the cap log. No source may use the Run afterwards.
func (r *Run) Close() {
	if r != nil && r.caps.file != nil {
		_ = r.caps.file.Close() // Every entry has already been synced.
	}
}

func diskError(err error) error {
	if err == nil {
		return nil
	}
	return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
}

// sourceID identifies a source by its ID and its generation.
type sourceID struct{ source, gen uint64 }

// capEntry is an entry of the cap log. It sets the line cap of the block with sequence number seq. Two forms are
// special:
//
//   - A lineCap of 0 deletes the caps of the source from seq onwards.
//   - The all-zero entry records that a run has sent blocks without logging their caps.
type capEntry struct {
	sourceID
	seq     uint64
	lineCap int64
}

// capEntryBytes is the size of a capEntry on disk: four little-endian 64-bit integers.
const capEntryBytes = 32

func (e capEntry) appendTo(b []byte) []byte {
	for _, number := range [...]uint64{e.source, e.gen, e.seq, uint64(e.lineCap)} {
		b = binary.LittleEndian.AppendUint64(b, number)
	}
	return b
}

// capLog is an append-only file of capEntry values, together with the caps that result from applying them.
type capLog struct {
	retainCaps bool // Sinks may have blocks of an earlier run, which must be read again with the same caps.

	mu            sync.Mutex                    // protects the fields below
	file          *os.File                      // nil if nothing is stored
	bySource      map[sourceID]map[uint64]int64 // the line caps of each source, by sequence number
	openedSources map[sourceID]bool             // the sources that this run has opened
}

// load applies the entries in data, and reports whether the all-zero entry is among them. It ignores a torn entry at
// the end, because the block of that entry was never sent.
func (l *capLog) load(data []byte) (hasUnlogged bool) {
	readUint64 := binary.LittleEndian.Uint64
	for ; len(data) >= capEntryBytes; data = data[capEntryBytes:] {
		e := capEntry{sourceID{readUint64(data), readUint64(data[8:])}, readUint64(data[16:]), int64(readUint64(data[24:]))}
		hasUnlogged = hasUnlogged || e == capEntry{}
		l.apply(e)
	}
	return hasUnlogged
}

// encode returns the current caps as a compacted log, which begins with the all-zero entry if hasUnlogged is set.
func (l *capLog) encode(hasUnlogged bool) (data []byte) {
	if hasUnlogged {
		data = capEntry{}.appendTo(data)
	}
	for id, blocks := range l.bySource {
		for seq, lines := range blocks {
			data = capEntry{id, seq, lines}.appendTo(data)
		}
	}
	return data
}

// apply updates the caps in memory. It returns false for a deletion that found nothing to delete.
func (l *capLog) apply(e capEntry) (changed bool) {
	blocks := l.bySource[e.sourceID]
	if e.lineCap <= 0 {
		before := len(blocks)
		maps.DeleteFunc(blocks, func(seq uint64, _ int64) bool { return seq >= e.seq })
		return len(blocks) < before
	}
	if blocks == nil {
		blocks = make(map[uint64]int64)
		l.bySource[e.sourceID] = blocks
	}
	blocks[e.seq] = e.lineCap
	return true
}

// add applies an entry, and returns once the entry is durable.
func (l *capLog) add(e capEntry) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.apply(e) || l.file == nil {
		return nil
	}
	_, err := l.file.Write(e.appendTo(nil))
	return diskError(errors.Join(err, l.file.Sync()))
}

// openSource deletes the caps of the blocks that a source has yet to read. If no sink has those blocks, they need not
// end where they did before, and this run's limit decides instead. If a sink may have them, the caps are kept.
// openSource acts only the first time that this run opens the source.
func (l *capLog) openSource(id sourceID, nextSeq uint64) error {
	l.mu.Lock()
	first := !l.openedSources[id]
	l.openedSources[id] = true
	l.mu.Unlock()
	if !first || l.retainCaps {
		return nil
	}
	return l.add(capEntry{id, nextSeq, 0})
}

// lookup returns the logged line cap of a block, or 0 if there is none.
func (l *capLog) lookup(id sourceID, seq uint64) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bySource[id][seq]
}
