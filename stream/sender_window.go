package stream

import (
	"weir/internal/base/wait"
	"weir/stream/wire"
)

// How records enter and leave the window of a link, and the memory that they pin there. The caller has the outlet's mu, except for wrote.

// ready reports whether s can take a record of need bytes now.
func (s *Sender) ready(need int) bool {
	if s.draining || s.win.next >= s.limit || s.win.full() || s.health.barred {
		s.o.cfg.Hooks.Sometimes("a link has no credit")
		return false
	}
	if c := s.pending; c != nil {
		return len(c.buf)+need <= cap(c.buf)
	}
	if s.e.inflight == s.e.parked {
		return true // an edge may always have one record in flight
	}
	size := pendingBytes(need)
	if s.e.lossy != nil && !s.e.lossy.mayPin(size) {
		return false
	}
	if s.fits(size) {
		return true
	}
	s.o.cfg.Hooks.Sometimes("a window has no room for another chunk")
	if s.live*2 < s.pinned && s.pinned != s.packed {
		s.o.cfg.Hooks.Sometimes("chunks are packed")
		s.pack()
	}
	return s.fits(size)
}

// pendingBytes is what a new pending chunk pins, for a first record of need bytes.
func pendingBytes(need int) int64 {
	return int64(chunkBytes(max(wire.BatchPrefix+need, wire.BatchBytes)))
}

// fits reports whether s may pin size bytes more.
func (s *Sender) fits(size int64) bool {
	if !s.o.room(size) {
		s.lacksMemory()
		return false
	}
	return s.pinned+size <= windowBytes*int64(reach(s.distance.trip)) || s.win.records == 0 || s.o.cfg.BlockMax > 0
}

// push puts a new record on the link.
func (s *Sender) push(r *wire.Record, from parent, need int) {
	s.e.note(r, from.t)
	s.place(r, from, need)
}

// place appends a record to the pending chunk of s.
func (s *Sender) place(r *wire.Record, from parent, need int) {
	if s.pending == nil {
		s.pending = s.o.cfg.Budget.chunks.get(max(wire.BatchPrefix+need, wire.BatchBytes))
		s.charge(int64(cap(s.pending.buf)))
		wait.Notify(s.wake)
	}
	if s.health.probeDue {
		s.health.sendsProbe()
	}
	if s.version < wire.VersionRepeats {
		r.Lineage.Redelivered, r.Lineage.OutputsRedelivered = false, false
	}
	bytes := s.pending.append(s.win.next, r)
	en := s.win.at(s.win.add(from))
	en.c, en.bytes, en.keyed, en.slot, en.trailed = s.pending, uint32(bytes), r.Keyed, r.Slot, r.Trail != nil
	s.pending.trailed = s.pending.trailed || en.trailed
	if r.Keyed {
		en.lane = r.Lane
		s.e.keyed.slots[r.Slot].sent(s)
	}
	s.live += int64(bytes)
	s.e.inflight++
	s.e.deliveries++
}

// charge counts bytes that s pins more, or less.
func (s *Sender) charge(bytes int64) {
	s.pinned += bytes
	s.o.pin(bytes)
}

// remove takes a record out of the window; false when it is not there.
func (s *Sender) remove(seq uint64) (entry, bool) {
	en, ok := s.win.free(seq)
	switch {
	case en.trailed && en.handled:
		s.win.parked--
		s.e.parked--
	case en.keyed:
		s.e.keyed.slots[en.slot].inflight--
	}
	return en, ok
}

// wrote updates a chunk after its write: a small one moves to a small buffer, and one without un-acked records is freed. One that may wait
// for other records spills if the node is beyond its budget. written is its size on the wire.
func (s *Sender) wrote(c *chunk, written int) {
	var mapped []byte
	var spilled *stashed
	if c.trailed {
		mapped, spilled = s.o.stash.spill(c.buf)
	}
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	c.writing = false
	if _, remote := s.conn.(path); remote && written > 0 {
		s.e.batchBytes, s.e.wireBytes = s.e.batchBytes+uint64(len(c.buf)), s.e.wireBytes+uint64(written)
	}
	if spilled != nil {
		s.charge(s.o.moveToDisk(c, mapped, spilled))
	} else if c.live > 0 && len(c.buf)*4 <= cap(c.buf) {
		small := s.o.cfg.Budget.chunks.get(len(c.buf))
		s.charge(int64(cap(small.buf) - cap(c.buf)))
		c.buf, small.buf = append(small.buf[:0], c.buf...), c.buf
		s.o.cfg.Budget.chunks.put(small)
		c.found = 0 // it looked at the other
	}
	s.freeUnused(c)
	s.o.wake()
}

// freeUnused frees a chunk without un-acked records.
func (s *Sender) freeUnused(c *chunk) {
	if c.live == 0 && !c.writing && c != s.pending {
		s.charge(-int64(cap(c.buf)))
		s.o.cfg.Budget.chunks.put(c)
	}
}

// drop counts records that left the window off their chunk.
func (s *Sender) drop(c *chunk, records, bytes int) {
	if records == 0 {
		return
	}
	s.e.inflight -= records
	s.live -= int64(bytes)
	c.live -= records
	c.liveBytes -= bytes
	s.freeUnused(c)
}

// pack copies the un-acked records out of chunks of which they are less than a quarter. Otherwise one record that takes long
// would pin a whole batch.
func (s *Sender) pack() {
	for seq := s.win.base; seq < s.win.next; seq++ {
		c := s.win.at(seq).c
		if c == nil || !s.mayMove(c) || c.liveBytes*4 >= cap(c.buf) || chunkBytes(wire.BatchPrefix+c.liveBytes) >= cap(c.buf) {
			continue
		}
		s.move(c, s.o.cfg.Budget.chunks.get(wire.BatchPrefix+c.liveBytes))
	}
	s.packed = s.pinned
}

// dropCopied is drop for a record that now has a copy of its own. Beyond the memory, its chunk shrinks once a quarter is unused.
// Otherwise a few records that stay in each chunk would have the node hold all others twice.
func (s *Sender) dropCopied(en entry) {
	c := en.c
	last := c.live == 1
	s.drop(c, 1, int(en.bytes))
	if last || s.o.room(0) || !s.mayMove(c) {
		return
	}
	if size := wire.BatchPrefix + c.liveBytes + c.live*recodedBytes; size*4 <= cap(c.buf)*3 {
		s.move(c, newChunk(size))
	}
}

// recodedBytes is about how much a record grows at most when it is coded against another one than before.
const recodedBytes = 32

func (s *Sender) mayMove(c *chunk) bool { return !c.writing && !c.stashed.onDisk() && c != s.pending }

// move copies the un-acked records of a chunk into an empty one, and frees the first.
func (s *Sender) move(c, to *chunk) {
	to.at = c.at
	c.each(func(seq uint64, r *wire.Record) bool {
		if seq < s.win.base || s.win.at(seq).c != c {
			return true
		}
		sl := s.win.at(seq)
		s.live -= int64(sl.bytes) // it may take more now, coded against another
		sl.c, sl.bytes = to, uint32(to.append(seq, r))
		s.live += int64(sl.bytes)
		return true
	})
	s.charge(int64(cap(to.buf) - cap(c.buf)))
	s.o.cfg.Budget.chunks.put(c)
}

// unhandled reports whether the window has a record that no handler has finished.
func (s *Sender) unhandled(seq uint64) bool {
	return seq >= s.win.base && s.win.at(seq).t != nil && !s.win.at(seq).handled
}
