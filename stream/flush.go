package stream

import (
	"context"
	"slices"
	"time"

	"weir/internal/base/wait"
)

// How a sink that buffers (sink_buffered.go) learns that somebody waits for its acks. A sender sends FLUSH when it cannot go on without
// the acks of a link, and all records that it waits for are handled. A role that gets FLUSH passes it on in the same way. It is repeated
// while the wait lasts, so nobody has to remember one. Links that lead to no such sink do nothing of this.

// bufferedTrip is the distance that such a sink claims in its WINDOWs. So the links upstream know of it, and get the widest window.
// No real path is as long.
const bufferedTrip = time.Minute

// flushes is what a sender owes of FLUSH, in link seqs. The outlet's mu guards it.
type flushes struct {
	stalled uint64 // An emitter waited for room when this was the next seq. A later record shows that the wait is over.
	asked   uint64 // Somebody waits for the records below this.
	handled uint64 // All records below this are handled.
}

// demand counts the sources of an outlet by what they wait for. The outlet's mu guards it.
type demand struct {
	running int // Their Run has not returned.
	ended   int // So many of these read no more.
	blocked int // So many of these read on only after acks.
}

// buffered reports whether the link leads to a sink that buffers.
func (s *Sender) buffered() bool { return s.distance.trip >= bufferedTrip }

// FeedsBuffer reports whether the acks of the outlet's records wait for a [BufferedSink].
func (o *Outlet) FeedsBuffer() bool { return o.ahead() >= bufferedTrip }

// flushKey finds a source's flush function in the context of Reader.Next.
type flushKey struct{}

// AskFlush asks each [BufferedSink] downstream to store the records that a Reader has returned, since somebody waits for their acks.
// ctx is that of Reader.Next.
func AskFlush(ctx context.Context) {
	if flush, ok := ctx.Value(flushKey{}).(func()); ok {
		flush()
	}
}

func (o *Outlet) askFlush() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.eachBuffered((*Sender).ask)
}

// ask has a FLUSH sent when the records that the link has now are handled, unless one for earlier records is still due.
func (s *Sender) ask() {
	if s.flushes.asked <= s.win.base {
		s.flushes.asked = s.win.next
	}
	wait.Notify(s.wake)
}

// awaited reports whether something other than an emitter waits for the acks of the link.
func (s *Sender) awaited() bool {
	d, k := s.o.demand, s.e.keyed
	if s.draining || s.e.closed || s.o.cfg.Awaited || d.blocked > 0 || d.ended > 0 && d.ended == d.running {
		return true
	}
	if l := s.e.lossy; l != nil { // It drops records where others wait.
		return s.win.full() || !l.mayPin(2*pendingBytes(0))
	}
	return k != nil && slices.ContainsFunc(k.queued, func(slot uint8) bool { return k.slots[slot].at == s && k.slots[slot].owner != s })
}

// flushDue reports whether the writer is to send a FLUSH now. The link is buffered.
func (s *Sender) flushDue() bool {
	f := &s.flushes
	if f.asked <= s.win.base && s.awaited() {
		f.asked = s.win.next
	}
	for f.handled = max(f.handled, s.win.base); f.handled < s.win.next; f.handled++ {
		if en := s.win.at(f.handled); en.t != nil && !en.handled {
			break
		}
	}
	due := f.asked > s.win.base && f.handled >= f.asked || f.stalled == s.win.next && f.handled == s.win.next && s.win.records > 0
	if due {
		f.asked, f.stalled = 0, 0
	}
	return due
}

// eachBuffered calls do for each link that has records for a sink that buffers. The caller has mu.
func (o *Outlet) eachBuffered(do func(*Sender)) {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.buffered() && s.win.records > 0 {
				do(s)
			}
		}
	}
}

// stall notes that an emitter waits with a record of need bytes. That is no reason for a FLUSH where it only lacks credit. The caller has mu.
func (o *Outlet) stall(need int) {
	o.eachBuffered(func(s *Sender) {
		if s.win.full() || s.overdrawn || !s.fits(pendingBytes(need)) {
			s.flushes.stalled = s.win.next
			wait.Notify(s.wake)
		}
	})
}

// count adds to the numbers of the outlet's sources.
func (o *Outlet) count(d demand) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.demand = demand{o.demand.running + d.running, o.demand.ended + d.ended, o.demand.blocked + d.blocked}
	o.eachBuffered(func(s *Sender) { wait.Notify(s.wake) })
}

// flush passes on a FLUSH, to the sink or by the outlet. A role that gathers says that records are handled when it has only taken them.
// So it waits until its handlers have nothing more to do.
func (in *Inlet) flush() {
	in.mu.Lock()
	_, some := in.waiting()
	later := in.gather != nil && (some && !in.paused || in.pool.busy > 0)
	in.flushLater = later
	in.mu.Unlock()
	if later {
		return
	}
	if in.cfg.OnFlush != nil {
		in.cfg.OnFlush()
	}
	if o := in.cfg.Outlet; o != nil { // That of a sink has its dead letters.
		o.mu.Lock()
		defer o.mu.Unlock()
		o.eachBuffered((*Sender).ask)
	}
}

// tellAhead has all links send a WINDOW if their distance has changed. Their next ACK might only come after a FLUSH.
func (in *Inlet) tellAhead() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, r := range in.links {
		wait.Notify(r.wake)
	}
}

// ahead is the longest round trip from the role to a sink.
func (in *Inlet) ahead() time.Duration {
	if in.cfg.OnFlush != nil {
		return bufferedTrip
	}
	return in.cfg.Outlet.ahead()
}
