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
	// minReceiveWindow is the smallest window, in bytes. A larger frame passes through it while it is being read.
	minReceiveWindow = 16 << 10
	// baseWindowDivisor limits the base windows of all inbound links together to an eighth of the memory budget.
	baseWindowDivisor = 8
	// minWindowSampleTime is the shortest period over which the throughput of a link is measured.
	minWindowSampleTime = 5 * lanRoundTrip
	// windowShrinkInterval is how long a window must be larger than necessary before it shrinks.
	windowShrinkInterval = time.Second
)

// receiveWindow is the byte-level flow control window that a receiver advertises to its sender in WINDOW frames. It
// exists in addition to QUIC's own window, which ignores the node's memory budget and never shrinks. Unread bytes wait
// in QUIC's buffers, so the window is taken from that budget, in two parts:
//
//   - The base window is an equal share for each of the node's inbound links (Budget.baseWindow).
//   - A link that is read faster than its base window allows reserves more, as far as the budget has free memory.
//
// Only the goroutine that writes the link's acks uses it. It reads no clock: the caller passes the time in.
type receiveWindow struct {
	budget      *Budget
	remote      bool        // the link crosses a network; other links buffer nothing and ignore the window
	advertised  wire.Window // the last WINDOW frame sent
	reserved    int64       // bytes beyond the base window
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

// newReceiveWindow returns the window of a new link, which the caller must close.
func newReceiveWindow(b *Budget, remote bool, now time.Time) *receiveWindow {
	if remote {
		b.inboundLinks.Add(1)
	}
	return &receiveWindow{budget: b, advertised: wire.Window{Size: wire.WindowBytes}, remote: remote,
		rttStart: readSample{takenAt: now}, shrinkStart: readSample{takenAt: now}}
}

// size returns the current size of the window, in bytes.
func (rw *receiveWindow) size() int64 {
	if !rw.remote {
		return wire.WindowBytes
	}
	return rw.budget.baseWindow() + rw.reserved
}

// resize adjusts the window to three times the bytes read in the last round trip. QUIC may double its rate in each
// round trip, and the window must stay ahead of that. isStalled reports whether the receiving role has stopped reading
// although bytes have arrived. Those bytes still occupy memory, so the window then shrinks by no more than what has been
// read.
func (rw *receiveWindow) resize(sample readSample, rtt time.Duration, isStalled func() bool) {
	elapsed := sample.takenAt.Sub(rw.rttStart.takenAt)
	if elapsed < max(rtt, minWindowSampleTime) {
		return
	}
	// On a LAN, scheduling delays a WINDOW frame for longer than the network does, and wire.WindowBytes is always enough.
	updateDelay, maxSize := minWindowSampleTime, int64(wire.WindowBytes)
	distant := rtt >= lanRoundTrip
	if distant {
		updateDelay, maxSize = rtt, maxReceiveWindow
	}
	bytesPerRTT := int64(float64(sample.read-rw.rttStart.read) * float64(updateDelay) / float64(elapsed))
	want := min(3*bytesPerRTT, maxSize)
	if missing := want - rw.size(); missing > 0 {
		rw.reserved += rw.budget.reserveWindow(missing)
	}
	// The link is short of memory if the budget did not grant the wanted size, and it uses over half of its window in
	// one round trip.
	rw.lowOnMemory = rw.lowOnMemory || distant && rw.size() < want && 2*bytesPerRTT > rw.size()
	rw.rttStart, rw.peakWantedSize = sample, max(rw.peakWantedSize, want)
	if sample.takenAt.Sub(rw.shrinkStart.takenAt) < windowShrinkInterval {
		return
	}
	rw.lowOnMemory = rw.lowOnMemory && rw.size() < rw.peakWantedSize
	if excess := min(rw.size()-rw.peakWantedSize, rw.reserved); excess > 0 {
		if isStalled() {
			excess = min(excess, int64(sample.read-rw.shrinkStart.read))
		}
		rw.reserved += rw.budget.reserveWindow(-excess)
	}
	rw.shrinkStart, rw.peakWantedSize = sample, 0
}

// isEnlarged reports whether the window is above its base size, or is flagged as low on memory. In both cases
// resize must still be called while the link is idle, so that the window returns to its default state.
func (rw *receiveWindow) isEnlarged() bool { return rw.reserved > 0 || rw.lowOnMemory }

// updateThreshold returns the total number of bytes read at which a WINDOW frame must be sent immediately, and not just
// with the next ACK. That is when a quarter of the advertised window has been read.
func (rw *receiveWindow) updateThreshold() uint64 { return rw.advertised.Read + rw.advertised.Size/4 }

// appendUpdate appends a WINDOW frame, unless it would equal the last one. Besides the window, the frame tells the
// sender the round-trip time from this node to the sinks (Ahead), and whether this node is low on memory (Short).
func (rw *receiveWindow) appendUpdate(b []byte, read uint64, downstreamRTT time.Duration) []byte {
	w := wire.Window{Read: read, Size: uint64(rw.size()), Ahead: downstreamRTT, Short: rw.lowOnMemory}
	if w == rw.advertised {
		return b
	}
	rw.advertised = w
	return w.Append(b)
}

// close returns the window's memory to the budget.
func (rw *receiveWindow) close() {
	rw.budget.reserveWindow(-rw.reserved)
	if rw.remote {
		rw.budget.inboundLinks.Add(-1)
	}
}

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
