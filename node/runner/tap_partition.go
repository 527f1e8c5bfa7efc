package runner

import (
	"context"

	"weir/consensus"
	"weir/internal/badinput"
	"weir/internal/connector"
	"weir/stream"
	"weir/stream/wire"
	"weir/topology"
)

// tapPartition is what this node knows about one partition of a tap.
//
// A node reads a partition under a claim, whose number is a fencing token in the Raft log. A generation is one numbering
// of the partition's records. A low-water mark holds the sequence number (Next) below which all records of a generation
// are acked, and the tap's position there.
//
// roleRunner.mu protects all fields except the names, isPrevious, lowWater, firstRecord, lag and skipped.
type tapPartition struct {
	name      string // the name in the Raft log; prefixed with the node's name if only this node can read it
	localName string // the name that the tap uses

	isPrevious bool // an edit of the tap has replaced this partition, which only has to finish its generation
	claimSeen  bool // this node has seen the claim; tracked only for taps whose partitions can be deleted

	run       *partitionRun      // nil unless this node is working on the partition
	pastStats stream.SourceStats // totals of earlier runs
	lostClaim uint64             // number of the newest claim that this node has lost
	done      bool               // some node has read it to its end, and all records are acked

	doneGen             uint64          // the generation that is done
	doneClaim           uint64          // number of the claim under which it finished
	upstreamGenChecksum uint64          // for a role with state: checksum of the upstream taps' generations at the end of its input
	checkedForInput     bool            // since it started, this node has checked the done partition for new input, or need not check
	staleClaim          uint64          // number of the claim under which this node first saw it done; that claim's position may be out of date
	lastClaim           consensus.Claim // under which this node last read it; zero if the log has a newer generation
	previousClaim       consensus.Claim // the last claim of another node or incarnation that this node has seen
	recoveryIndex       uint64          // first log index after the last cluster recovery (State.Began), as last seen
	genRolledBack       bool            // a recovery has rolled the log back to before the generation of lastClaim

	counts fileCounts // keeps a file from being counted twice when the partition moves to another node

	// lowWater is the newest low-water mark that this node has reached in the partition, and may be ahead of the log. Only the
	// reading goroutine uses it.
	lowWater wire.LowWater
	// firstRecord holds the position after the generation's first record. Until something is acked, only that position shows
	// whether the input has been replaced. Only the reading goroutine uses it.
	firstRecord wire.LowWater

	lag     lagGauge
	skipped badinput.Counter // counts bad input that was skipped
}

// resumePoint returns the low-water mark from which to read under claim c. That is the newest of three marks: the one in
// the claim, the one that downstream nodes report, and this node's own.
//
// If nothing is acked yet, it falls back on firstRecord. After a cluster recovery, the log may have the generation but
// not the position that identifies its input. A different input would then be read under the same record IDs, and sinks
// would drop it as duplicates.
func (p *tapPartition) resumePoint(c consensus.Claim, downstream wire.LowWater) wire.LowWater {
	from := newestLowWater(c, downstream, p.lowWater)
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
func (p *tapPartition) stats() stream.SourceStats {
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
	part       *tapPartition
	claim      consensus.Claim // Number is 0 if the tap makes no claims
	ctx        context.Context // canceled with errClaimLost if the claim is lost
	cancel     context.CancelCauseFunc
	source     *stream.Source // nil until the partition is open; protected by roleRunner.mu
	leaderless bool           // no leader has confirmed the claim, so its position may be old
	readerLost bool           // the previous reader may have crashed with records in flight

	// The reading goroutine sets the remaining fields.
	isPrevious bool          // the generation was started before an edit of the tap
	acked      wire.LowWater // how far the generation is acked
	history    []byte        // read history to store in the log; empty if the log is up to date
	done       bool          // the partition is read to its end, and all records are acked
	openFiles  stream.Input  // the files that were open when the run ended, for the count of files in the status
	err        error         // why the run ended
}

// reopenAndVerify opens a partition at its start. first is where its first record ended when it was read before. If
// that no longer holds, the input has been replaced, and an error is returned.
func reopenAndVerify(ctx context.Context, tap stream.Tap, name string, first stream.Position) (stream.Reader, error) {
	// Some taps can verify the input and reopen it at its start in one call, the method Again of the capability Comparer.
	if t := connector.TapCapabilitiesOf(tap).Comparer; t != nil {
		return t.Again(ctx, name, first)
	}
	r, err := tap.Open(ctx, name, nil) // Open before checking, to detect an input that is replaced in between.
	if err != nil {
		return nil, err
	}
	check, err := tap.Open(ctx, name, first)
	if err == nil {
		err = check.Close()
	}
	if err != nil {
		_ = r.Close() // Nothing was read.
		return nil, err
	}
	return r, nil
}

// mustFinishAgain reports whether the log gave this node a newer claim before it received the checkpoint that marks the
// partition done. The log ignores that checkpoint, so the node must read to the end once more.
func (p *tapPartition) mustFinishAgain(c consensus.Claim, self topology.Node) bool {
	return !c.Done && c.Number > p.doneClaim && c.Holder == self.ID && c.Boot == self.Boot
}
