package linkio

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
	// MinWindowSampleTime is the shortest period over which the throughput of a link is measured.
	MinWindowSampleTime = 5 * LANRoundTrip
	// windowShrinkInterval is how long a window must be larger than necessary before it shrinks.
	windowShrinkInterval = time.Second
)

// WindowBudget is the memory that the receive windows of a node share.
type WindowBudget interface {
	// AddLinks changes the number of links that have a base window.
	AddLinks(n int64)
	// BaseWindow returns the size that each link gets without a reservation.
	BaseWindow() int64
	// Reserve reserves up to that many bytes, or releases them if the number is negative. It returns the actual change.
	Reserve(bytes int64) int64
}

// ReceiveWindow is the byte-level flow control window that a receiver advertises to its sender in WINDOW frames. It
// exists in addition to QUIC's own window, which ignores the node's memory budget and never shrinks. Unread bytes wait
// in QUIC's buffers, so the window is taken from that budget, in two parts:
//
//   - The base window is an equal share for each of the node's inbound links (WindowBudget.BaseWindow).
//   - A link that is read faster than its base window allows reserves more, as far as the budget has free memory.
//
// Only the goroutine that writes the link's acks uses it. It reads no clock: the caller passes the time in.
type ReceiveWindow struct {
	budget      WindowBudget
	remote      bool        // the link crosses a network; other links buffer nothing and ignore the window
	advertised  wire.Window // the last WINDOW frame sent
	reserved    int64       // bytes beyond the base window
	lowOnMemory bool        // the budget keeps the window smaller than the link needs

	// rttStart and shrinkStart are the samples at the start of the two periods that Resize measures: the current round
	// trip, and the current windowShrinkInterval.
	rttStart, shrinkStart ReadSample
	peakWantedSize        int64 // the largest size that was needed since shrinkStart
}

// ReadSample is the total number of bytes that had been read from a link at some time.
type ReadSample struct {
	TakenAt time.Time
	Read    uint64
}

// NewReceiveWindow returns the window of a new link, which the caller must close.
func NewReceiveWindow(b WindowBudget, remote bool, now time.Time) *ReceiveWindow {
	if remote {
		b.AddLinks(1)
	}
	return &ReceiveWindow{budget: b, advertised: wire.Window{Size: wire.WindowBytes}, remote: remote,
		rttStart: ReadSample{TakenAt: now}, shrinkStart: ReadSample{TakenAt: now}}
}

// Size returns the current size of the window, in bytes.
func (rw *ReceiveWindow) Size() int64 {
	if !rw.remote {
		return wire.WindowBytes
	}
	return rw.budget.BaseWindow() + rw.reserved
}

// Resize adjusts the window to three times the bytes read in the last round trip. QUIC may double its rate in each
// round trip, and the window must stay ahead of that. isStalled reports whether the receiving role has stopped reading
// although bytes have arrived. Those bytes still occupy memory, so the window then shrinks by no more than what has been
// read.
func (rw *ReceiveWindow) Resize(sample ReadSample, rtt time.Duration, isStalled func() bool) {
	elapsed := sample.TakenAt.Sub(rw.rttStart.TakenAt)
	if elapsed < max(rtt, MinWindowSampleTime) {
		return
	}
	// On a LAN, scheduling delays a WINDOW frame for longer than the network does, and wire.WindowBytes is always enough.
	updateDelay, maxSize := MinWindowSampleTime, int64(wire.WindowBytes)
	distant := rtt >= LANRoundTrip
	if distant {
		updateDelay, maxSize = rtt, maxReceiveWindow
	}
	bytesPerRTT := int64(float64(sample.Read-rw.rttStart.Read) * float64(updateDelay) / float64(elapsed))
	want := min(3*bytesPerRTT, maxSize)
	if missing := want - rw.Size(); missing > 0 {
		rw.reserved += rw.budget.Reserve(missing)
	}
	// The link is short of memory if the budget did not grant the wanted size, and it uses over half of its window in
	// one round trip.
	rw.lowOnMemory = rw.lowOnMemory || distant && rw.Size() < want && 2*bytesPerRTT > rw.Size()
	rw.rttStart, rw.peakWantedSize = sample, max(rw.peakWantedSize, want)
	if sample.TakenAt.Sub(rw.shrinkStart.TakenAt) < windowShrinkInterval {
		return
	}
	rw.lowOnMemory = rw.lowOnMemory && rw.Size() < rw.peakWantedSize
	if excess := min(rw.Size()-rw.peakWantedSize, rw.reserved); excess > 0 {
		if isStalled() {
			excess = min(excess, int64(sample.Read-rw.shrinkStart.Read))
		}
		rw.reserved += rw.budget.Reserve(-excess)
	}
	rw.shrinkStart, rw.peakWantedSize = sample, 0
}

// IsEnlarged reports whether the window is above its base size, or is flagged as low on memory. In both cases
// Resize must still be called while the link is idle, so that the window returns to its default state.
func (rw *ReceiveWindow) IsEnlarged() bool { return rw.reserved > 0 || rw.lowOnMemory }

// UpdateThreshold returns the total number of bytes read at which a WINDOW frame must be sent immediately, and not just
// with the next ACK. That is when a quarter of the advertised window has been read.
func (rw *ReceiveWindow) UpdateThreshold() uint64 { return rw.advertised.Read + rw.advertised.Size/4 }

// AppendUpdate appends a WINDOW frame, unless it would equal the last one. Besides the window, the frame tells the
// sender the round-trip time from this node to the sinks (Ahead), and whether this node is low on memory (Short).
func (rw *ReceiveWindow) AppendUpdate(b []byte, read uint64, downstreamRTT time.Duration) []byte {
	w := wire.Window{Read: read, Size: uint64(rw.Size()), Ahead: downstreamRTT, Short: rw.lowOnMemory}
	if w == rw.advertised {
		return b
	}
	rw.advertised = w
	return w.Append(b)
}

// Close returns the window's memory to the budget.
func (rw *ReceiveWindow) Close() {
	rw.budget.Reserve(-rw.reserved)
	if rw.remote {
		rw.budget.AddLinks(-1)
	}
}

// CountingReader counts the bytes read from a link, and signals ThresholdReached when the count reaches a threshold.
type CountingReader struct {
	io.Reader
	Count            atomic.Uint64
	threshold        atomic.Uint64
	ThresholdReached chan struct{}
}

func (c *CountingReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	if c.Count.Add(uint64(n)) >= c.threshold.Load() {
		wait.Notify(c.ThresholdReached)
	}
	return n, err
}

// SetThreshold sets the threshold, and signals immediately if it has already been reached.
func (c *CountingReader) SetThreshold(threshold uint64) {
	if c.threshold.Store(threshold); c.Count.Load() >= threshold {
		wait.Notify(c.ThresholdReached)
	}
}
