package linelimit

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"os"
	"sync"

	"weir/internal/base/atomicfile"
	"weir/internal/exitcode"
)

// Run has the quotas of a run's taps, and the notes of its data directory.
type Run struct {
	limit  int64 // It is 0 in a run that only follows the notes of earlier ones.
	pinned bool  // Blocks without a note may be in flight, so none is cut short.
	notes  notes
}

// Open returns the quotas of a run, or nil if it has neither a limit nor notes. path is the file of the notes, or "" if nothing is kept.
// inFlight says that sinks may have records of an earlier run which its taps will read again.
func Open(path string, limit int64, inFlight bool) (*Run, error) {
	data, err := os.ReadFile(path)
	missing := errors.Is(err, fs.ErrNotExist)
	switch {
	case err != nil && !missing:
		return nil, diskError(err)
	case missing && limit == 0:
		return nil, nil
	}
	r := &Run{limit: limit, notes: notes{lines: make(map[sourceID]map[uint64]int64), inFlight: inFlight, begun: make(map[sourceID]bool)}}
	unnoted := r.notes.load(data)
	r.pinned = inFlight && (missing || unnoted)
	if path == "" {
		return r, nil
	}
	if err := atomicfile.Replace(path, r.notes.encode(r.pinned || limit == 0), true); err != nil {
		return nil, diskError(err)
	}
	r.notes.file, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	return r, diskError(err)
}

// HasUnloggedBlocksInFlight reports whether a run without a limit has left records in flight.
func (r *Run) HasUnloggedBlocksInFlight() bool { return r.pinned }

// NewTap returns the quota of a tap. blocks says that its records are blocks of lines.
func (r *Run) NewTap(blocks, endless bool) *Tap {
	t := &Tap{run: r, blocks: blocks, endless: endless && r.limit > 0}
	t.spent, t.spend = context.WithCancel(context.Background())
	return t
}

// Close closes the notes. No source may use them any more.
func (r *Run) Close() {
	if r != nil && r.notes.file != nil {
		_ = r.notes.file.Close() // Each note was synced.
	}
}

func diskError(err error) error {
	if err == nil {
		return nil
	}
	return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
}

type sourceID struct{ source, gen uint64 }

// note says how many lines a block may have. With 0 lines, it withdraws the notes of its source from that number on.
// The zero note says that a run has sent blocks without notes.
type note struct {
	sourceID
	seq   uint64
	lines int64
}

// noteBytes is the size of a note on disk: four numbers, in little-endian order.
const noteBytes = 32

func (n note) append(b []byte) []byte {
	for _, number := range [...]uint64{n.source, n.gen, n.seq, uint64(n.lines)} {
		b = binary.LittleEndian.AppendUint64(b, number)
	}
	return b
}

// notes is a file of notes, and what they amount to.
type notes struct {
	inFlight bool

	mu    sync.Mutex
	file  *os.File // It is nil if nothing is kept.
	lines map[sourceID]map[uint64]int64
	begun map[sourceID]bool // This run has opened these sources.
}

// load reads a file, and reports whether it has the zero note. The block of a torn note was never sent.
func (ns *notes) load(data []byte) (unnoted bool) {
	number := binary.LittleEndian.Uint64
	for ; len(data) >= noteBytes; data = data[noteBytes:] {
		n := note{sourceID{number(data), number(data[8:])}, number(data[16:]), int64(number(data[24:]))}
		unnoted = unnoted || n == note{}
		ns.apply(n)
	}
	return unnoted
}

func (ns *notes) encode(unnoted bool) (data []byte) {
	if unnoted {
		data = note{}.append(data)
	}
	for id, blocks := range ns.lines {
		for seq, lines := range blocks {
			data = note{id, seq, lines}.append(data)
		}
	}
	return data
}

// apply reports whether a note changes anything.
func (ns *notes) apply(n note) (changed bool) {
	blocks := ns.lines[n.sourceID]
	if n.lines <= 0 {
		before := len(blocks)
		maps.DeleteFunc(blocks, func(seq uint64, _ int64) bool { return seq >= n.seq })
		return len(blocks) < before
	}
	if blocks == nil {
		blocks = make(map[uint64]int64)
		ns.lines[n.sourceID] = blocks
	}
	blocks[n.seq] = n.lines
	return true
}

// add returns when a note is on the disk.
func (ns *notes) add(n note) error {
	ns.mu.Lock()
	defer ns.mu.Unlock()
	if !ns.apply(n) || ns.file == nil {
		return nil
	}
	_, err := ns.file.Write(n.append(nil))
	return diskError(errors.Join(err, ns.file.Sync()))
}

// begin withdraws the notes of blocks that a source has yet to read, if no sink has these.
func (ns *notes) begin(id sourceID, next uint64) error {
	ns.mu.Lock()
	first := !ns.begun[id]
	ns.begun[id] = true
	ns.mu.Unlock()
	if !first || ns.inFlight {
		return nil
	}
	return ns.add(note{id, next, 0})
}

// most returns the lines that are noted for a block, or 0.
func (ns *notes) most(id sourceID, seq uint64) int64 {
	ns.mu.Lock()
	defer ns.mu.Unlock()
	return ns.lines[id][seq]
}
