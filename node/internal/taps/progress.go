package taps

import (
	"slices"

	"weir/node/internal/checkpoint"
	"weir/node/internal/lag"
	"weir/stream/send"
)

// IsInputDone reports whether every partition that the tap has listed on this node has been read to its end, by any node,
// and acked.
func (t *Reader) IsInputDone() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.awaitsPartitionsLocked() { // The tap has no partitions at present, but may get new ones.
		return false
	}
	// hasListed is set once the tap has listed its partitions. The output of a role with state is read in partitions too.
	// Such a partition is not done while the role holds lines that it has not passed on (HasPendingOutput).
	return t.hasListed && !slices.ContainsFunc(t.partitions, func(p *partitionState) bool { return !p.done || t.HasPendingOutput(p.name) })
}

// hasStoppedReading reports whether this node will read nothing more for the role, and all that it read is acked.
func (t *Reader) hasStoppedReading() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	// readCtx is cancelled when the node starts to drain. Until then, the tap would read any partition that appears.
	if t.awaitsPartitionsLocked() && t.ReadCtx.Err() == nil {
		return false
	}
	return !t.readFailed && t.hasListed && !slices.ContainsFunc(t.partitions, func(p *partitionState) bool {
		return p.run != nil || !p.done && t.ReadCtx.Err() == nil
	})
}

// HasPendingOutput reports whether a partition of a role with state holds lines that it has not passed on yet.
func (t *Reader) HasPendingOutput(partition string) bool {
	if t.RoleState == nil || t.RoleState.Tap(partition) == nil {
		return false
	}
	hasInput, hasResults := t.RoleState.Tap(partition).Holds()
	return hasInput || hasResults
}

// UnackedRecords returns how many records the role's sources have in flight, including those that still wait for a
// link.
func (t *Reader) UnackedRecords() (records int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.partitions {
		switch {
		case p.run == nil || p.run.source == nil: // The partition is not being read.
		case t.paused || t.Holds.Has(t.Key):
			records += p.run.source.InFlight()
		// Pausing a pipeline pauses only its taps. A source that still runs belongs to a role with state, and reads that role's
		// stored output. InFlight never returns 0 for a running source, so use its counters.
		default:
			st := p.run.source.Stats()
			records += int(st.Read - st.Acked)
		}
	}
	return records
}

// Sources returns the sources of the partitions that the role is reading.
func (t *Reader) Sources() (all []*send.Source) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.partitions {
		if p.run != nil && p.run.source != nil {
			all = append(all, p.run.source)
		}
	}
	return all
}

func (t *Reader) mustPauseSourcesLocked() bool {
	return t.paused || t.leaseExpired || t.Holds.Has(t.Key)
}

// syncSourcePauseLocked pauses or resumes the role's sources.
func (t *Reader) syncSourcePauseLocked() {
	for _, p := range t.partitions {
		if p.run != nil && p.run.source != nil {
			p.run.source.Pause(t.mustPauseSourcesLocked())
		}
	}
}

// QueueMissingCheckpoints reports whether a source of the role is ahead of its committed checkpoint. A source queues
// its own checkpoints after an ack, so this queues only those of sources that have resumed from a later position.
func (t *Reader) QueueMissingCheckpoints() (missing bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.partitions {
		if t.caps.ReadsOnce || p.run == nil || p.run.source == nil {
			continue
		}
		claim, mark := p.run.claim, p.run.source.Progress()
		if mark.Next <= max(claim.Next, t.Checkpoints.LastCommitted(t.Key, claim).Next) {
			continue
		}
		missing = true
		if p.run.source.Stats().Acked == 0 {
			t.Checkpoints.Add(checkpoint.Of(t.Key, claim, mark.Next, mark.Position))
		}
	}
	return missing
}

// SetPaused pauses or resumes reading, for the command "weir pause".
func (t *Reader) SetPaused(paused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.paused = paused
	t.syncSourcePauseLocked()
}

// ApplyHolds pauses or resumes reading after a change of Env.Holds.
func (t *Reader) ApplyHolds() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.syncSourcePauseLocked()
}

// AckedRecords returns how many records of the present partitions are acked.
func (t *Reader) AckedRecords() (n uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.partitions {
		n += p.stats().Acked
	}
	return n
}

// EndInput tells a role with state that its input has ended. It returns how many partitions have had their entire output
// acked.
func (t *Reader) EndInput() (finished int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.partitions {
		if tap, ok := t.RoleState.Tap(p.name).(interface{ MarkLastRun() }); ok {
			tap.MarkLastRun()
		}
		if p.done && !t.HasPendingOutput(p.name) {
			finished++
		} else if p.run != nil && p.run.source != nil {
			t.RoleState.Tap(p.name).End()
		}
	}
	return finished
}

// QueueHistories adds the current read histories to the pending checkpoints.
func (t *Reader) QueueHistories() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.partitions {
		if p.run != nil && p.run.source != nil {
			p.run.checkpoints.queueDelayedHistory()
		}
	}
}

// LagMeter returns the meter of the tap's lag, or nil if it cannot be measured.
func (t *Reader) LagMeter() *lag.Meter { return t.lag }
