package stream

import (
	"sync"
	"sync/atomic"

	"weir/stream/wire"
)

// What waits for other records cannot be held back, since the records that it waits for may be behind it. So the buffer that takes a node
// beyond its budget spills to disk: at a sender once it is written, at a role that gathers when it is read, and in a handler when it is
// emitted. Spilled bytes still count where a node decides whether to take more, so they stop the tap.

// BugNoSpill is a bug that can be planted: what waits for other records stays in memory.
const BugNoSpill Bug = "nothing spills"

// keptStashMin is the size from which an output that waits for its handler counts, and may spill. Smaller ones are not worth a write.
const keptStashMin = 1 << 10

// stash is the buffers of an inlet or an outlet that count in the budget by themselves, or are spilled. It gives them all back when its
// role ends. It is safe for concurrent use.
type stash struct {
	budget *Budget
	hooks  *Hooks
	blocks atomic.Int64 // what the blocks among them cost, in memory and on disk, with waitingBytes for each record

	mu     sync.Mutex
	all    map[*stashed]struct{}
	closed bool
	left   []*segment // one for each spilled buffer that close has found, until freeDisk
}

// stashed is one buffer of a stash. Its methods accept nil.
type stashed struct {
	stash   *stash
	pinned  int64    // bytes that it counts in the budget; 0: its outlet counts them
	spilled int64    // bytes on disk
	cost    int64    // its part of stash.blocks
	segment *segment // nil: it is in memory
}

// fits reports whether the node is within its budget with more bytes.
func (s *stash) fits(more int64) bool {
	return s.budget.Held()+more <= s.budget.max || s.hooks.Has(BugNoSpill)
}

// spill returns a copy of buf, which is counted already, on disk if the node is beyond its budget. Otherwise both results are nil.
func (s *stash) spill(buf []byte) ([]byte, *stashed) {
	if s.fits(0) {
		return nil, nil
	}
	return s.write(buf)
}

// write returns a copy of buf on disk. Both results are nil if the disk does not take it.
func (s *stash) write(buf []byte) ([]byte, *stashed) {
	mapped, g := s.budget.spill.write(buf)
	if g == nil {
		return nil, nil
	}
	s.hooks.Sometimes("records spill to disk")
	return mapped, &stashed{stash: s, spilled: int64(len(buf)), segment: g}
}

// add counts a buffer until its release. It reports false if the role has ended: then the buffer is not to be used.
func (s *stash) add(x *stashed) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addLocked(x)
}

// addIfRoom is add for a buffer that must fit. It looks under the lock, or all handlers that wait for the lock would take the same room.
func (s *stash) addIfRoom(x *stashed) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fits(x.pinned) && s.addLocked(x)
}

func (s *stash) addLocked(x *stashed) bool {
	if s.closed {
		if x.segment != nil {
			s.budget.spill.free(x.segment)
		}
		return false
	}
	if s.all == nil {
		s.all = make(map[*stashed]struct{})
	}
	s.all[x] = struct{}{}
	s.budget.spill.bytes.Add(x.spilled)
	s.budget.pin(x.pinned)
	return true
}

// keep counts buf in the budget. If that has no room for it, keep also returns a copy on disk, which takes the place of buf. look, which
// may be nil, gets the copy before close can free it.
func (s *stash) keep(buf []byte, look func(mapped []byte)) (mapped []byte, x *stashed) {
	if x = (&stashed{stash: s, pinned: int64(cap(buf))}); !s.addIfRoom(x) {
		var onDisk *stashed
		if mapped, onDisk = s.write(buf); onDisk != nil {
			x = onDisk
			if x.pinned = x.spilled; look != nil {
				look(mapped)
			}
		}
		if !s.add(x) {
			return nil, nil
		}
	}
	s.hooks.watchHeld(s.budget)
	return mapped, x
}

// close takes all buffers out of the budget. The spilled ones can be read until freeDisk.
func (s *stash) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for x := range s.all {
		if x.uncount(); x.onDisk() {
			s.left = append(s.left, x.segment)
		}
	}
	s.all, s.closed = nil, true
}

// freeDisk gives back the space of the buffers that close has found.
func (s *stash) freeDisk() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.left {
		s.budget.spill.free(g)
	}
	s.left = nil
}

// release gives the buffer back, unless close has.
func (x *stashed) release() {
	if x == nil {
		return
	}
	x.stash.mu.Lock()
	defer x.stash.mu.Unlock()
	if !x.stash.closed {
		delete(x.stash.all, x)
		x.stash.blocks.Add(-x.cost)
		if x.uncount(); x.onDisk() {
			x.stash.budget.spill.free(x.segment)
		}
	}
}

func (x *stashed) uncount() {
	x.stash.budget.pin(-x.pinned)
	x.stash.budget.spill.bytes.Add(-x.spilled)
}

// onDisk reports whether the buffer is spilled.
func (x *stashed) onDisk() bool { return x != nil && x.segment != nil }

// evict follows a read of the buffer, so that a spilled one does not stay in memory.
func (x *stashed) evict() {
	if x != nil {
		x.segment.evict()
	}
}

// stashBlock counts a block that a role which gathers has read, before any of its records is decoded. The caller does not have mu.
func (in *Inlet) stashBlock(bl *block) {
	var batch wire.Batch
	mapped, x := in.stash.keep(bl.c.buf, func(mapped []byte) {
		batch, _ = wire.ParseBatch(mapped[wire.HeaderBytes:]) // the receiver has parsed the same bytes
	})
	if mapped != nil {
		in.cfg.Budget.chunks.put(bl.c)
		bl.c, bl.batch = &chunk{buf: mapped}, batch
		if bl.r.first {
			bl.batch.FromFirstRelease()
		}
	}
	if bl.c.stashed = x; x != nil {
		x.cost = x.pinned + int64(bl.left)*waitingBytes
		in.stash.blocks.Add(x.cost)
	}
}

// overdrawn reports whether more waits for other records than the memory has room for: here, at the role's outlet, or further downstream.
// A sink that reads ahead is not overdrawn by that.
func (in *Inlet) overdrawn() bool {
	ahead := in.cfg.Outlet.overdrawn()
	if in.crowded.Swap(ahead) && !ahead {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.more.Signal() // it wakes who handles
	}
	return ahead || in.stash.blocks.Load() > max(in.cfg.Budget.max, 2*sinkBytesMax)
}

// holdsBack reports whether a role that expands takes no more records until its handlers have returned, since its outputs would only
// wait. That cannot deadlock: with idle handlers it takes the next batch. The caller has mu.
func (in *Inlet) holdsBack() bool {
	return in.pool.busy > 0 && in.pool.made > in.cfg.Budget.max/int64(2*in.cfg.Capacity) && in.crowded.Load()
}

// moveToDisk has a chunk of an outlet use the copy that stash.spill made, and returns how many bytes more it pins. The caller has mu.
func (o *Outlet) moveToDisk(c *chunk, mapped []byte, x *stashed) (more int64) {
	if x == nil || !o.stash.add(x) {
		return 0
	}
	more = int64(len(mapped) - cap(c.buf))
	o.cfg.Budget.chunks.put(&chunk{buf: c.buf})
	c.buf, c.stashed, c.found, c.finder = mapped, x, 0, wire.Batch{}
	return more
}

// closeStash gives back what a closed outlet has spilled, once its last link has ended. The caller has mu.
func (o *Outlet) closeStash() {
	for _, e := range o.edges {
		if len(e.senders) > 0 {
			return
		}
	}
	o.stash.close()
	o.stash.freeDisk()
}

// stashHeld counts the held output, which is to wait for the end of its handler. The caller has the batch's mu.
func (e *emitter) stashHeld() {
	if len(e.buf) < keptStashMin {
		return
	}
	mapped, x := e.b.in.stash.keep(e.buf, nil)
	e.b.stashed = append(e.b.stashed, x)
	if n := len(e.held.Body); mapped != nil {
		if e.held.Body = mapped[:n:n]; e.held.Key != nil {
			e.held.Key = mapped[n:]
		}
	}
}
