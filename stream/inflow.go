package stream

import (
	"io"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

const (
	// inflowMax is the widest window of a link: quic-go keeps at most 10,000 packets in flight, which are 12 MB.
	inflowMax = 16 << 20
	// narrowEvery is how long a window must be too wide before it narrows.
	narrowEvery = time.Second
)

// inflow is the window that a receiver gives its sender, in bytes on the path. Unread bytes wait in QUIC's buffers, so what is beyond
// wire.WindowBytes is taken from the node's budget. It belongs to the link's ack writer, and reads no clock.
type inflow struct {
	budget *Budget
	told   wire.Window // the last one sent
	size   int64
	short  bool

	trip, second mark  // where the present round trip began, and the present narrowEvery
	peak         int64 // the most that was wanted since second
}

// mark is how much of a link was read at some time.
type mark struct {
	at   time.Time
	read uint64
}

func newInflow(b *Budget, now time.Time) *inflow {
	return &inflow{budget: b, told: wire.Window{Size: wire.WindowBytes}, size: wire.WindowBytes, trip: mark{at: now}, second: mark{at: now}}
}

// follow sets the window to three times what is read in a round trip: QUIC may double its rate in each. stalled reports whether the
// role leaves bytes unread. These keep their memory until they are read.
func (f *inflow) follow(now mark, trip time.Duration, stalled func() bool) {
	since := now.at.Sub(f.trip.at)
	if since < max(trip, 5*nearTrip) || trip < nearTrip && !f.wide() {
		return
	}
	perTrip := int64(float64(now.read-f.trip.read) * float64(trip) / float64(since))
	want := min(max(3*perTrip, wire.WindowBytes), inflowMax)
	if want > f.size {
		f.size += f.budget.promise(want - f.size)
	}
	f.short = f.short || f.size < want && 2*perTrip > f.size
	f.trip, f.peak = now, max(f.peak, want)
	if now.at.Sub(f.second.at) < narrowEvery {
		return
	}
	f.short = f.short && f.size < f.peak
	if spare := f.size - f.peak; spare > 0 {
		if stalled() {
			spare = min(spare, int64(now.read-f.second.read))
		}
		f.size += f.budget.promise(-spare)
	}
	f.second, f.peak = now, 0
}

// wide reports whether follow has something to take back when the link falls idle.
func (f *inflow) wide() bool { return f.size > wire.WindowBytes || f.short }

// due is how much must be read for a WINDOW to be sent at once, and not with the next ACK.
func (f *inflow) due() uint64 { return f.told.Read + f.told.Size/4 }

// appendNews appends a WINDOW unless the sender knows all that it would say.
func (f *inflow) appendNews(b []byte, read uint64, ahead time.Duration) []byte {
	w := wire.Window{Read: read, Size: uint64(f.size), Ahead: ahead, Short: f.short}
	if w == f.told {
		return b
	}
	f.told = w
	return w.Append(b)
}

// close gives the window's memory back.
func (f *inflow) close() { f.budget.promise(wire.WindowBytes - f.size) }

// promise pins up to so many bytes for the window of a far link, or gives them back if negative. It returns how many. These windows
// together get at most half of the budget, so that records can still leave the node.
func (b *Budget) promise(bytes int64) int64 {
	if bytes > 0 {
		b.mu.Lock()
		bytes = max(0, min(bytes, b.max/2-b.promised.Load(), b.max-b.held.Load()))
		b.promised.Add(bytes)
		b.held.Add(bytes)
		b.mu.Unlock()
	} else if bytes < 0 {
		b.promised.Add(bytes)
		b.pin(bytes)
	}
	return bytes
}

// counted counts the bytes that are read of a link, and raises a flag when the count has reached a mark.
type counted struct {
	io.Reader
	n      atomic.Uint64
	tellAt atomic.Uint64
	told   chan struct{}
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	if c.n.Add(uint64(n)) >= c.tellAt.Load() {
		wait.Notify(c.told)
	}
	return n, err
}

// tell sets the mark.
func (c *counted) tell(at uint64) {
	if c.tellAt.Store(at); c.n.Load() >= at {
		wait.Notify(c.told)
	}
}
