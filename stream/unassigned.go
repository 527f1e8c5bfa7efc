package stream

import (
	"slices"
	"time"

	"weir/internal/wait"
	"weir/stream/wire"
	"weir/topology"
)

// adoptMissesMax is how many nacked records adopt tries without success before it skips the rest. So an ack stays cheap where
// no link has credit.
const adoptMissesMax = 16

// unassigned is a record whose link died, or that was nacked, until another link takes it. Its chunk keeps
// its bytes, and stays charged.
type unassigned struct {
	parent
	c         *chunk
	rec       wire.Record     // its slices are parts of the chunk
	avoid     topology.NodeID // the node that nacked it
	due       time.Time       // it goes to no link before
	suspicion *suspicion
	fresh     bool // it was on no link yet
}

// charge counts bytes that s pins more, or less.
func (o *Outlet) charge(s *Sender, bytes int64) {
	s.pinned += bytes
	o.pin(bytes)
}

// pin counts bytes that the outlet pins more, or less.
func (o *Outlet) pin(bytes int64) {
	o.pinned += bytes
	o.cfg.Budget.pin(bytes)
}

// place appends a record to the pending chunk of s.
func (o *Outlet) place(s *Sender, r *wire.Record, from parent, need int) {
	if s.pending == nil {
		s.pending = o.cfg.Budget.chunks.get(max(wire.BatchPrefix+need, wire.BatchBytes))
		o.charge(s, int64(cap(s.pending.buf)))
		wait.Raise(s.wake)
	}
	bytes := s.pending.append(s.win.next, r)
	en := s.win.at(s.win.add(from))
	en.c, en.bytes, en.keyed, en.slot, en.trailed = s.pending, uint32(bytes), r.Keyed, r.Slot, r.Trail != nil
	if r.Keyed {
		en.lane = r.Lane
		s.e.keyed.slots[r.Slot].sent(s)
	}
	s.live += int64(bytes)
	s.e.inflight++
	s.e.deliveries++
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

// wrote updates a chunk after its write: a small one moves to a small buffer, and one without un-acked records is freed.
func (s *Sender) wrote(c *chunk) {
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	c.writing = false
	if c.live > 0 && len(c.buf)*4 <= cap(c.buf) {
		small := s.o.cfg.Budget.chunks.get(len(c.buf))
		s.o.charge(s, int64(cap(small.buf)-cap(c.buf)))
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
		s.o.charge(s, -int64(cap(c.buf)))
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
		if c == nil || c.writing || c == s.pending || c.liveBytes*4 >= cap(c.buf) ||
			chunkBytes(wire.BatchPrefix+c.liveBytes) >= cap(c.buf) {
			continue
		}
		packed := s.o.cfg.Budget.chunks.get(wire.BatchPrefix + c.liveBytes)
		packed.at = c.at
		c.each(func(seq uint64, r *wire.Record) bool {
			if seq < s.win.base || s.win.at(seq).c != c {
				return true
			}
			sl := s.win.at(seq)
			s.live -= int64(sl.bytes) // it may take more now, coded against another
			sl.c, sl.bytes = packed, uint32(packed.append(seq, r))
			s.live += int64(sl.bytes)
			return true
		})
		s.o.charge(s, int64(cap(packed.buf)-cap(c.buf)))
		s.o.cfg.Budget.chunks.put(c)
	}
	s.packed = s.pinned
}

// disconnect takes a link out. Its un-acked records go to others; died says that its peer may be dead.
func (o *Outlet) disconnect(s *Sender, died bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s.watch(EventClose, 0, 0)
	e := s.e
	e.senders = slices.DeleteFunc(e.senders, func(other *Sender) bool { return other == s })
	e.quarantine.changed = time.Now()
	if e.lossy != nil {
		o.loseLink(s)
		return
	}
	if o.closed {
		o.charge(s, -s.pinned)
		return
	}
	ended := e.quarantine.ended(s, died)
	var back []unassigned // of a keyed edge
	for seq := s.win.base; seq < s.win.next; seq++ {
		c := s.win.at(seq).c
		if c == nil {
			continue
		}
		c.each(func(seq uint64, r *wire.Record) bool { // all of it at once: it is decoded in order
			if sl, ok := s.remove(seq); ok {
				u := unassigned{parent: sl.parent, c: c, rec: *r, suspicion: ended.classify(&sl, seq)}
				if e.keyed != nil && e.keyed.key.Gathers() {
					u.suspicion = nil // it may have to come beside others
				}
				if e.keyed != nil {
					if u.suspicion != nil {
						u.suspicion.until = e.quarantine.changed.Add(steadyMax)
					}
					back = append(back, u)
				} else if !e.quarantine.keep(&u, e.senders) {
					e.unassigned = append(e.unassigned, u)
				}
				e.inflight--
			}
			return true
		})
	}
	if c := s.pending; c != nil && c.live == 0 { // all of it has moved
		s.pending = nil
		s.freeUnused(c)
	}
	if e.keyed != nil {
		e.keyed.takeBack(back)
		e.keyed.aim(e.senders)
	}
	for _, other := range e.senders {
		wait.Raise(other.wake) // it may be drained now
	}
	o.adopt(e)
	o.wake()
}

// adopt gives unassigned records to links, as far as these can take them. A record that must avoid a node
// holds up no other.
func (o *Outlet) adopt(e *outEdge) {
	if o.failed || o.closed {
		return
	}
	if e.keyed != nil {
		o.adoptKeyed(e)
		return
	}
	if e.lossy != nil {
		o.adoptLossy(e)
	} else {
		n := 0
		for n < len(e.unassigned) && o.adoptOne(e, &e.unassigned[n]) {
			n++
		}
		e.unassigned = slices.Delete(e.unassigned, 0, n)
	}
	misses := 0
	e.nacked = slices.DeleteFunc(e.nacked, func(u unassigned) bool {
		if misses < adoptMissesMax && o.adoptOne(e, &u) {
			return true
		}
		misses++
		return false
	})
	if q := &e.quarantine; q.held() > 0 {
		now := time.Now()
		o.alarm(q.condemn(now, e.senders), now)
		o.alarm(q.next(now, e.senders, func(u *unassigned) bool { return o.adoptOne(e, u) }), now)
	}
}

func (o *Outlet) adoptOne(e *outEdge, u *unassigned) bool {
	need := wire.RecordBytes(&u.rec)
	not := excluded{node: u.avoid, isolated: u.suspicion.quarantined()}
	not.suspects = not.isolated && (u.suspicion.level == isolated || withoutSuspect(e.senders))
	s := o.pick(e, need, not)
	if s == nil {
		o.cfg.Hooks.Sometimes("a record without a link waits for one")
		return false
	}
	o.cfg.Hooks.Sometimes("a record goes to another link")
	o.assign(s, u, need)
	return true
}

// assign puts an unassigned record on a link.
func (o *Outlet) assign(s *Sender, u *unassigned, need int) {
	u.rec.Suspect = u.suspicion.quarantined()
	o.place(s, &u.rec, u.parent, need)
	sl := s.win.at(s.win.next - 1)
	sl.again, sl.suspicion = !u.fresh, u.suspicion
	s.e.quarantine.place(s, u.suspicion)
	if !u.fresh {
		s.e.redelivered++
	}
	if u.c.live--; u.c.live == 0 {
		o.pin(-int64(cap(u.c.buf)))
		o.cfg.Budget.chunks.put(u.c)
	}
}

// copyOut makes an unassigned record with a chunk of its own, since the rest of the old chunk stays.
func (o *Outlet) copyOut(sl entry, seq uint64) unassigned {
	var r wire.Record
	sl.c.find(seq, &r)
	return o.keepCopy(&r, sl.parent)
}

// keepCopy makes an unassigned record with a chunk of the exact size: thousands of records may wait, and the smallest pooled
// chunk has 2 KiB.
func (o *Outlet) keepCopy(r *wire.Record, from parent) unassigned {
	u := unassigned{parent: from, c: newChunk(wire.BatchPrefix + wire.RecordBytes(r))}
	u.c.append(0, r)
	o.pin(int64(cap(u.c.buf)))
	u.c.find(0, &u.rec)
	return u
}
