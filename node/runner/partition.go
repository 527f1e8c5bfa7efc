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

// partition is a partition of a tap on this node. The role's mu guards all fields but the names, former, lowWater, first, lag and aside.
type partition struct {
	name string // in the log; it begins with the owner's name if the tap is not shared
	here string // in the tap

	former bool // The role has read it before an edit, and it only remains to end its generation.
	logged bool // This node has seen its claim. Only a tap whose partitions may be deleted notes that.

	run  *sourceRun         // nil: it is not read here
	past stream.SourceStats // of earlier sources
	lost uint64             // the newest claim that this node has lost
	done bool               // read to its end on any node, and acked

	doneGen   uint64          // the generation that is done
	doneClaim uint64          // the claim under which it is
	upstream  uint64          // of a whole role: see upstream, as of the end of its input
	looked    bool            // this start of the node has looked for new input, or need not
	stale     uint64          // the claim under which it was first seen done; that claim's position may be old
	last      consensus.Claim // under which this node read it last; zero: the log has a newer generation
	began     uint64          // of the last State
	forgotten bool            // the log went back to before the generation of last

	counts fileCounts

	lowWater wire.LowWater // the newest of any source here, which the log may lack; only the goroutine that reads uses it
	first    wire.LowWater // likewise the position that identifies the input of its generation, while nothing is acked

	lag   lagGauge
	aside badinput.Counter
}

// resumeAt returns where the reading of a claim begins. known is what the nodes downstream know. A recovered log may have got its
// generation back without the first position. Another input would then be read as that generation, and dropped as duplicates.
func (p *partition) resumeAt(c consensus.Claim, known wire.LowWater) wire.LowWater {
	from := newest(c, known, p.lowWater)
	switch {
	case from.Next > 0:
	case len(from.Position) > 0:
		p.first = from
	case p.first.Gen == c.Gen:
		return p.first
	}
	return from
}

// stats returns the counts of this node under all claims.
func (p *partition) stats() stream.SourceStats {
	st := p.past
	if p.run != nil && p.run.source != nil {
		now := p.run.source.Stats()
		st.Read += now.Read
		st.Acked += now.Acked
		st.Lines += now.Lines
		st.Bytes += now.Bytes
	}
	return st
}

// sourceRun reads a partition under one claim.
type sourceRun struct {
	part   *partition
	claim  consensus.Claim // Number 0: the tap makes no claims
	ctx    context.Context // its cause is errNotOurs if the claim was lost
	cancel context.CancelCauseFunc
	source *stream.Source // nil until the partition is open; the role's mu guards it
	alone  bool           // no leader has confirmed the claim, so its position may be old

	// The goroutine that reads sets these.
	former bool          // the generation is of a connector.RelationPrevious
	acked  wire.LowWater // how far the generation is acked
	ledger []byte        // for the log; empty: it has the newest
	done   bool          // the partition is read to its end, and acked
	open   stream.Input  // see connector.FileCounter
	err    error         // why the source ended
}

// reopen opens a partition at its start. It returns an error if the first record does not end at first, as it did before: then the
// input is another one.
func reopen(ctx context.Context, tap stream.Tap, name string, first stream.Position) (stream.Reader, error) {
	if t := connector.TapCapabilitiesOf(tap).Comparer; t != nil {
		return t.Again(ctx, name, first)
	}
	r, err := tap.Open(ctx, name, nil) // before the check, so that an input which is replaced in between is found
	if err != nil {
		return nil, err
	}
	check, err := tap.Open(ctx, name, first)
	if err == nil {
		err = check.Close()
	}
	if err != nil {
		_ = r.Close() // nothing was read
		return nil, err
	}
	return r, nil
}

// endIsLost reports whether the log has given this node a newer claim before it learned that the partition is done. It then ignores
// that checkpoint, so the node must come to the end once more.
func (p *partition) endIsLost(c consensus.Claim, self topology.Node) bool {
	return !c.Done && c.Number > p.doneClaim && c.Holder == self.ID && c.Boot == self.Boot
}
