package taps

import (
	"context"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/internal/connector/badinput"
	"weir/node/internal/checkpoint"
	"weir/node/internal/lag"
	"weir/stream"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// partitionState is what this node knows about one partition of a tap.
//
// A node reads a partition under a claim, whose number is a fencing token in the Raft log. A generation is one numbering
// of the partition's records. A low-water mark holds the sequence number (Next) below which all records of a generation
// are acked, and the tap's position there.
//
// Reader.mu protects all fields except name, localName, isPrevious, lowWater, firstRecord, lag and skipped.
type partitionState struct {
	name      string // the name in the Raft log; prefixed with the node's name if only this node can read it
	localName string // the name that the tap uses

	isPrevious bool // the partition dates from before an edit of the tap, and is read only to finish its generation
	// claimSeen is set once the Raft log has had a claim on the partition, so that a missing claim can be told from one that
	// was never made. It is tracked only for taps whose partitions can be deleted.
	claimSeen bool

	run       *partitionRun    // the current attempt to read the partition; nil unless this node is working on it
	pastStats send.SourceStats // totals of earlier attempts
	lostClaim uint64           // number of the newest claim that this node has lost
	done      bool             // some node has read it to its end, and all records are acked

	doneGen   uint64 // the generation that is done
	doneClaim uint64 // number of the claim under which it finished
	// upstreamGenChecksum is used if the partition is the output of a role with state. It is a checksum of the generations
	// of the upstream taps when the role's input ended. If the checksum changes, there is new input.
	upstreamGenChecksum uint64
	checkedForInput     bool // since it started, this node has checked the done partition for new input, or need not check
	// firstDoneClaim is the number of the claim under which this node first saw the partition done. Not every node receives
	// every checkpoint, so only a later claim is sure to carry the final position.
	firstDoneClaim uint64
	lastClaim      state.Claim // the claim under which this node last read it; zero if the log has a newer generation
	previousClaim  state.Claim // the last claim of another node or incarnation that this node has seen
	recoveryIndex  uint64      // first log index after the last cluster recovery (State.Began), as last seen
	genRolledBack  bool        // a recovery has rolled the log back to before the generation of lastClaim

	counts fileCountCorrector // the files read, for the status; avoids counting one twice when the partition moves to another node

	// lowWater is the newest low-water mark that this node has reached in the partition, and may be ahead of the log. Only the
	// reading goroutine uses it.
	lowWater wire.LowWater
	// firstRecord holds the position after the generation's first record. Until something is acked, only that position shows
	// whether the input has been replaced. Only the reading goroutine uses it.
	firstRecord wire.LowWater

	lag     lag.Gauge
	skipped badinput.Counter // counts bad input that was skipped
}

// resumePoint returns the low-water mark from which to read under claim c. That is the newest of three marks: the one in
// the claim, the one that downstream nodes report, and this node's own.
//
// If nothing is acked yet, the mark's position is the end of the first record, which serves to detect replaced input.
// After a cluster recovery, the log may have the generation but not that position. resumePoint then returns the copy in
// firstRecord. Without it, a different input could be read under the same record IDs, and sinks would drop it as
// duplicates.
func (p *partitionState) resumePoint(c state.Claim, downstream wire.LowWater) wire.LowWater {
	from := checkpoint.Newest(c, downstream, p.lowWater)
	switch {
	case from.Next > 0:
	case len(from.Position) > 0:
		p.firstRecord = from
	case p.firstRecord.Gen == c.Gen:
		return p.firstRecord
	}
	return from
}

// stats returns what this node has read of the partition under all claims.
func (p *partitionState) stats() send.SourceStats {
	st := p.pastStats
	if p.run != nil && p.run.source != nil {
		cur := p.run.source.Stats()
		st.Read += cur.Read
		st.Acked += cur.Acked
		st.Lines += cur.Lines
		st.Bytes += cur.Bytes
	}
	return st
}

// partitionRun is one attempt to read a partition under one claim.
type partitionRun struct {
	part        *partitionState
	claim       state.Claim     // Number is 0 if the tap makes no claims
	ctx         context.Context // canceled with errClaimLost if the claim is lost
	cancel      context.CancelCauseFunc
	source      *send.Source    // nil until the partition is open; protected by Reader.mu
	checkpoints *runCheckpoints // set together with source
	leaderless  bool            // no leader has confirmed the claim, so its position may be old
	readerLost  bool            // the previous reader may have crashed with records in flight

	// The reading goroutine sets the remaining fields.
	isPrevious bool          // the generation was started before an edit of the tap
	acked      wire.LowWater // how far the generation is acked
	history    []byte        // read history to store in the log; empty if the log is up to date
	done       bool          // the partition is read to its end, and all records are acked
	openFiles  stream.Input  // how many files were open when the attempt ended, for the status
	err        error         // why the attempt ended
}

// reopenAndVerify opens a partition at its start. firstRecordEnd is the position after its first record, from an earlier
// read. If the tap rejects that position, the input has been replaced, and an error is returned.
func (t *Reader) reopenAndVerify(ctx context.Context, tap stream.Tap, name string, firstRecordEnd stream.Position) (stream.Reader, error) {
	// A tap that implements Comparer has the method Again, which does both: it verifies the input, and reopens it at its start.
	if comparer := connector.TapCapabilitiesOf(tap).Comparer; comparer != nil {
		return comparer.Again(ctx, name, firstRecordEnd)
	}
	// A role with state counts all output before its newest reader as read, so the reader that stays must be opened last.
	if t.RoleState != nil {
		if err := verifyPosition(ctx, tap, name, firstRecordEnd); err != nil {
			return nil, err
		}
		return tap.Open(ctx, name, nil)
	}
	r, err := tap.Open(ctx, name, nil) // Open before checking, to detect an input that is replaced in between.
	if err != nil {
		return nil, err
	}
	if err := verifyPosition(ctx, tap, name, firstRecordEnd); err != nil {
		_ = r.Close() // Nothing was read.
		return nil, err
	}
	return r, nil
}

// verifyPosition opens a partition at a position, which makes the tap verify that the position belongs to the current input.
func verifyPosition(ctx context.Context, tap stream.Tap, name string, position stream.Position) error {
	r, err := tap.Open(ctx, name, position)
	if err != nil {
		return err
	}
	return r.Close()
}

// mustReadToEndAgain reports whether the log gave this node a newer claim before it received the checkpoint that marks
// the partition done. That checkpoint carries the older claim, so the log ignores it. The node must read to the end
// once more, under the new claim.
func (p *partitionState) mustReadToEndAgain(c state.Claim, self topology.Node) bool {
	return !c.Done && c.Number > p.doneClaim && c.Holder == self.ID && c.Boot == self.Boot
}
