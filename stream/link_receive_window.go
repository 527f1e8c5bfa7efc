package stream

import (
	"io"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

const (
	// maxReceiveWindow is the largest receive window of a link, in bytes. More would not help, because quic-go keeps at
	// most 10,000 packets in flight, which is 12 MB.
	maxReceiveWindow = 16 << 20
	// windowShrinkInterval is how long a window must be larger than necessary before it shrinks.
	windowShrinkInterval = time.Second
)

// receiveWindow is the byte-level flow control window that a receiver advertises to its sender in WINDOW frames. It
// exists in addition to QUIC's own window, which ignores the node's memory budget and never shrinks. Unread bytes wait
// in QUIC's buffers, so any size beyond the default, wire.WindowBytes, is charged to that budget.
//
// Only the goroutine that writes the link's acks uses it. It reads no clock: the caller passes the time in.
type receiveWindow struct {
	budget      *Budget
	advertised  wire.Window // the last WINDOW frame sent
	size        int64       // bytes
	lowOnMemory bool        // the budget keeps the window smaller than the link needs

	// rttStart and shrinkStart are the samples at the start of the two periods that resize measures: the current round
	// trip, and the current windowShrinkInterval.
	rttStart, shrinkStart readSample
	peakWantedSize        int64 // the largest size that was needed since shrinkStart
}

// readSample is the total number of bytes that had been read from a link at some time.
type readSample struct {
	takenAt time.Time
	read    uint64
}

func newReceiveWindow(b *Budget, now time.Time) *receiveWindow {
	return &receiveWindow{budget: b, advertised: wire.Window{Size: wire.WindowBytes}, size: wire.WindowBytes,
		rttStart: readSample{takenAt: now}, shrinkStart: readSample{takenAt: now}}
}

// resize adjusts the window to three times the bytes read in the last round trip. QUIC may double its rate in each
// round trip, and the window must stay ahead of that. isStalled reports whether the receiving role has stopped reading
// although bytes have arrived. Those bytes still occupy memory, so the window then shrinks by no more than what has been
// read.
func (rw *receiveWindow) resize(sample readSample, rtt time.Duration, isStalled func() bool) {
	elapsed := sample.takenAt.Sub(rw.rttStart.takenAt)
	// Measure over one round trip, and at least 10 ms. A link whose round trip is shorter than lanRoundTrip (2 ms) keeps
	// the default window, wire.WindowBytes.
	if elapsed < max(rtt, 5*lanRoundTrip) || rtt < lanRoundTrip && !rw.isEnlarged() {
		return
	}
	bytesPerRTT := int64(float64(sample.read-rw.rttStart.read) * float64(rtt) / float64(elapsed))
	want := min(max(3*bytesPerRTT, wire.WindowBytes), maxReceiveWindow)
	if want > rw.size {
		rw.size += rw.budget.reserveWindow(want - rw.size)
	}
	// The link is short of memory if the budget did not grant the wanted size, and it uses over half of its window in
	// one round trip.
	rw.lowOnMemory = rw.lowOnMemory || rw.size < want && 2*bytesPerRTT > rw.size
	rw.rttStart, rw.peakWantedSize = sample, max(rw.peakWantedSize, want)
	if sample.takenAt.Sub(rw.shrinkStart.takenAt) < windowShrinkInterval {
		return
	}
	rw.lowOnMemory = rw.lowOnMemory && rw.size < rw.peakWantedSize
	if excess := rw.size - rw.peakWantedSize; excess > 0 {
		if isStalled() {
			excess = min(excess, int64(sample.read-rw.shrinkStart.read))
		}
		rw.size += rw.budget.reserveWindow(-excess)
	}
	rw.shrinkStart, rw.peakWantedSize = sample, 0
}

// isEnlarged reports whether the window is above its default size, or is flagged as low on memory. In both cases
// resize must still be called while the link is idle, so that the window returns to its default state.
func (rw *receiveWindow) isEnlarged() bool { return rw.size > wire.WindowBytes || rw.lowOnMemory }

// updateThreshold returns the total number of bytes read at which a WINDOW frame must be sent immediately, and not just
// with the next ACK. That is when a quarter of the advertised window has been read.
func (rw *receiveWindow) updateThreshold() uint64 { return rw.advertised.Read + rw.advertised.Size/4 }

// appendUpdate appends a WINDOW frame, unless it would equal the last one. Besides the window, the frame tells the
// sender the round-trip time from this node to the sinks (Ahead), and whether this node is low on memory (Short).
func (rw *receiveWindow) appendUpdate(b []byte, read uint64, downstreamRTT time.Duration) []byte {
	w := wire.Window{Read: read, Size: uint64(rw.size), Ahead: downstreamRTT, Short: rw.lowOnMemory}
	if w == rw.advertised {
		return b
	}
	rw.advertised = w
	return w.Append(b)
}

// close returns the window's memory to the budget.
func (rw *receiveWindow) close() { rw.budget.reserveWindow(wire.WindowBytes - rw.size) }

// countingReader counts the bytes read from a link, and signals thresholdReached when the count reaches a threshold.
type countingReader struct {
	io.Reader
	n                atomic.Uint64
	threshold        atomic.Uint64
	thresholdReached chan struct{}
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	if c.n.Add(uint64(n)) >= c.threshold.Load() {
		wait.Notify(c.thresholdReached)
	}
	return n, err
}

// setThreshold sets the threshold, and signals immediately if it has already been reached.
func (c *countingReader) setThreshold(threshold uint64) {
	if c.threshold.Store(threshold); c.n.Load() >= threshold {
		wait.Notify(c.thresholdReached)
	}
}
