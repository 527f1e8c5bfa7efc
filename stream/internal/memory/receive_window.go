package memory

import "weir/stream/wire"

const (
	// MinReceiveWindow is the smallest window, in bytes. A larger frame passes through it while it is being read.
	MinReceiveWindow = 16 << 10
	// baseWindowDivisor limits the base windows of all inbound links together to an eighth of the memory budget.
	baseWindowDivisor = 8
)

// ReceiveWindows is a Budget as the receive windows of its node's links use it.
type ReceiveWindows struct{ *Budget }

func (b ReceiveWindows) AddLinks(n int64) { b.InboundLinks.Add(n) }

// BaseWindow returns the receive window that each inbound link gets without a reservation. Base windows are not part of
// used, because a link must be able to deliver the record that a full node is waiting for.
func (b ReceiveWindows) BaseWindow() int64 {
	return min(max(b.Limit/baseWindowDivisor/max(b.InboundLinks.Load(), 1), MinReceiveWindow), wire.WindowBytes)
}

// Reserve reserves up to the given number of bytes for a link that needs more than its base window,
// or releases them if the number is negative. It returns the actual change. All such windows together get at most half
// of the budget. The rest remains for outputs, without which the node could not process what it receives.
func (b ReceiveWindows) Reserve(bytes int64) int64 {
	if bytes > 0 {
		b.mu.Lock()
		bytes = max(0, min(bytes, b.Limit/2-b.windowBytes.Load(), b.Limit-b.Used.Load()))
		b.windowBytes.Add(bytes)
		b.Used.Add(bytes)
		b.mu.Unlock()
	} else if bytes < 0 {
		b.windowBytes.Add(bytes)
		b.Charge(bytes)
	}
	return bytes
}
