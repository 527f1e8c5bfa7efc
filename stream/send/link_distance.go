package send

import (
	"time"

	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
)

// The default limits on a link's unacked records, and on the bytes that its sender retains, suit a LAN. Over a long
// distance they would cap the throughput at one window per round trip. They are therefore multiplied by a distance
// factor, which grows with the round-trip time (RTT). A link also limits the bytes that its receiver has not read yet,
// but that limit adapts to the measured throughput instead (linkio.ReceiveWindow).

const (
	// inflightRecordOverhead is about twice the memory, in bytes, that the bookkeeping for a record in flight needs.
	inflightRecordOverhead = 512
	// memoryLimitedReportDuration is how long Outlet.Stats keeps reporting that a distant link was limited by memory.
	memoryLimitedReportDuration = 2 * time.Second
	// shortBatchesReportDuration does the same for a batch that could not fill. The sender may then block for the length of a call.
	shortBatchesReportDuration = 30 * time.Second
)

// linkDistance is what a sender knows about the route from its link to the sinks. Protected by Outlet.mu.
type linkDistance struct {
	rtt             time.Duration // the link's RTT plus the longest downstream RTT, rounded down to a multiple of linkio.LANRoundTrip
	peerLowOnMemory bool          // as last reported by the receiver
	memoryLimitedAt time.Time     // when the link last waited for memory although acks arrived promptly
}

// recordMemoryShortage records that the link could not get more memory. The shortage counts only if the oldest unacked
// record was sent within about two round trips. Otherwise memory is not the real limit: a downstream role is slow, or is
// a BufferedSink, which collects records and delays their acks until it flushes.
func (s *Sender) recordMemoryShortage() {
	d := &s.distance
	if d.rtt > 0 && !s.feedsBufferedSink() && s.link.Unacked() > 0 && time.Since(s.link.At(s.link.Base()).buffer.SentAt) < 2*(d.rtt+linkio.LANRoundTrip) {
		d.memoryLimitedAt = time.Now()
	}
}

// updateDistance applies a WINDOW frame, the receiver's flow control message, and resizes the send window. w.Ahead is
// the RTT from the receiver to the sinks, and w.Short is set if the receiver is short of memory. A record is acked only
// after it has reached the sinks, so the send window must cover the RTT of the entire downstream route.
func (s *Sender) updateDistance(w wire.Window) {
	rtt := (linkio.RoundTripOf(s.conn) + w.Ahead).Truncate(linkio.LANRoundTrip)
	if rtt == s.distance.rtt && w.Short == s.distance.peerLowOnMemory { // no lock needed: only this goroutine writes them
		return
	}
	o := s.outlet
	// A BufferedSink advertises the artificially large RTT linkio.BufferedSinkRTT. That is how the senders upstream learn that they
	// must ask the sink to flush when they need acks. Pass such an RTT on to the nodes upstream of this role without delay.
	if in := o.attachedInlet(); in != nil && rtt >= linkio.BufferedSinkRTT {
		defer in.AnnounceDownstream() // runs after o.mu is released
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s.distance.rtt, s.distance.peerLowOnMemory = rtt, w.Short
	// ExtraRecords is how far the window may exceed its size on a LAN, link.MaxWindowRecords. The bookkeeping for the enlarged
	// window must fit into cfg.Share, the outlet's part of the node's memory budget in bytes.
	s.link.ExtraRecords = max(0, min(link.MaxWindowRecords*linkio.DistanceFactor(rtt), int(o.cfg.Share/inflightRecordOverhead))-link.MaxWindowRecords)
	o.updateDownstreamRTT()
	s.edge.resume() // a larger window may let queued records go out
	// Wake the goroutine that writes frames, which may have to ask for a flush, and the one that watches for a silent link.
	if s.feedsBufferedSink() {
		wait.Notify(s.wakeWriter)
		wait.Notify(s.wakeMonitor)
	}
}

// updateDownstreamRTT recomputes the longest RTT from this outlet to a sink. It ignores lossy edges, which may drop
// records, because nothing waits for their acks. The caller must hold o.mu.
func (o *Outlet) updateDownstreamRTT() {
	var longest time.Duration
	for _, e := range o.edges {
		for _, s := range e.senders {
			if e.lossy == nil {
				longest = max(longest, s.distance.rtt)
			}
		}
	}
	o.maxRTT.Store(int64(longest))
}

// DownstreamRTT returns the longest RTT from this outlet to a sink. o may be nil.
func (o *Outlet) DownstreamRTT() time.Duration {
	if o == nil {
		return 0
	}
	return time.Duration(o.maxRTT.Load())
}

// memoryLimitReport describes the link if memory limits it, and returns nil otherwise. The caller must hold Outlet.mu.
func (s *Sender) memoryLimitReport() *datapath.MemoryLimited {
	if time.Since(s.demand.deniedAt) < shortBatchesReportDuration {
		return &datapath.MemoryLimited{Peer: s.peer, ShortBatches: true}
	}
	if d := s.distance; d.peerLowOnMemory || time.Since(d.memoryLimitedAt) < memoryLimitedReportDuration {
		return &datapath.MemoryLimited{Peer: s.peer, RoundTrip: d.rtt % linkio.BufferedSinkRTT, AtPeer: d.peerLowOnMemory} // % removes a BufferedSink's artificial RTT
	}
	return nil
}
