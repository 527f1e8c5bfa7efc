package taps

import (
	"cmp"

	"weir/node/api"
	"weir/node/internal/report"
)

// LinesRead returns how many lines the role has read on this node.
func (t *Reader) LinesRead() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	lines := t.retiredStats.Lines
	for _, p := range t.partitions {
		lines += p.stats().Lines
	}
	return lines
}

// Report adds to the report what the role has read, in total and for each partition.
func (t *Reader) Report(out *report.Role) {
	out.Times = out.Times.Plus(t.Outlet.Times())
	// Done means that all input has been read and acked, by any node. Over means only that this node will read nothing more,
	// and that what it has read is acked.
	out.Done, out.Over = t.IsInputDone(), t.hasStoppedReading()
	t.mu.Lock()
	defer t.mu.Unlock()
	out.Waits = cmp.Or(out.Waits, t.claimRejection, t.blockedReason)
	// The node's lease on its claims expires when it cannot reach a leader, which may then give them to another node.
	if t.leaseExpired && !t.paused {
		out.Waits = cmp.Or(out.Waits, "no leader is reachable, and another node may read its shared partitions by now")
	}
	// retiredStats holds the totals of the partitions that the role no longer tracks.
	out.Records += t.retiredStats.Read
	out.Lines += t.retiredStats.Lines
	out.Bytes += t.retiredStats.Bytes
	var limit api.TapLimit
	if quota := t.Role.Quota; quota != nil && quota.Spent() {
		limit.Reached = true
		limit.Lines, limit.OversizeLines = quota.Short()
	}
	for _, p := range t.partitions {
		st := p.stats()
		tapStats := api.Tap{Partition: p.name, Read: st.Read, Acked: st.Acked, Done: p.done, Idle: out.Idle, Limit: limit}
		// Rereads is set for a tap whose finished partitions may receive more input, and such a tap counts the files that it
		// reads. A file that is open when its partition changes nodes is counted twice, so corrected subtracts one count.
		if tap := t.caps.Rereads; tap != nil {
			tapStats.Files = p.counts.correctedCounts(tap.Input(p.localName))
		}
		if t.caps.Unreadable != nil {
			tapStats.Files.Unreadable, tapStats.Unreadable = t.caps.Unreadable(p.localName)
		}
		if t.caps.OpenBytes != nil && p.done {
			// If the input ends within a line or a multi-line event, the tap leaves that text for the next run. Report its size.
			tapStats.OpenBytes = t.caps.OpenBytes()
		}
		// SetAside counts the malformed items of input that the tap has skipped.
		tapStats.SetAside, tapStats.SetAsideReason = p.skipped.Stats()
		tapStats.Lag, tapStats.LagError = p.lag.Status(st, p.done)
		// Lag.Far flags a partition that is far behind. Clear the flag if the lag is only what a downstream sink has buffered
		// and not yet acked.
		if tapStats.Lag.Far && t.Outlet.FeedsBuffer() && p.lag.IsLagInFlight(st) {
			tapStats.Lag.Far = false
		}
		if p.run != nil { // this node is reading the partition
			// Blocks holds the counters from which the status estimates how much of a large block has been processed.
			out.Blocks = out.Blocks.Plus(p.lag.LastBlocks())
		}
		out.Taps = append(out.Taps, tapStats)
		out.Records += st.Read
		out.Lines += st.Lines
		out.Bytes += st.Bytes
	}
}
