package journal

import (
	"context"

	"weir/internal/responsecache"
	"weir/stream"
	"weir/stream/internal/captured"
	"weir/stream/wire"
)

// partsKeySalt is hashed into the journal key of a record's partial results. It keeps them apart from the record's complete
// outputs, which the inlet journals under a key without this salt.
const partsKeySalt = 1 << 32

// recordParts implements stream.Parts for one record.
type recordParts struct {
	owner   *Journal
	journal responsecache.Journal
	key     responsecache.Record // identifies the record in the journal
	// unsavedCalls counts the calls for the record whose results are not stored yet. If the record is retried, they are reported
	// to the user as repeated calls. It may be nil.
	unsavedCalls *responsecache.Attempt
	chunks       map[[2]int][]byte // encoded outputs, by first line and number of lines
}

// openParts implements stream.PartsOf.
func (oj *Journal) openParts(ctx context.Context, store responsecache.Journal, r *stream.Record) *recordParts {
	p := &recordParts{owner: oj, journal: store, key: journalKey(r, partsKeySalt), unsavedCalls: r.Calls, chunks: make(map[[2]int][]byte)}
	for _, chunk := range p.journal.Find(ctx, p.key) {
		p.chunks[[2]int{chunk.First, chunk.Lines}] = chunk.Outputs
	}
	return p
}

func (p *recordParts) Find(first, lines int) (outs []stream.Out, ok bool) {
	outputs, ok := captured.Decode(p.chunks[[2]int{first, lines}])
	if !ok {
		return nil, false
	}
	for i := range outputs {
		outs = append(outs, captured.Unpack(&outputs[i]))
	}
	p.owner.mu.Lock()
	defer p.owner.mu.Unlock()
	p.owner.RecordHit(lines)
	// The role's rate limit is a token bucket. If it limits lines, tokens were already taken for all lines of the record, so
	// refund those of the lines that need no call. Otherwise there is nothing to refund, because the handler takes a token for a
	// further call only when it makes that call.
	if p.owner.rate.Lines {
		p.owner.rate.Refund(lines)
	}
	return outs, true
}

func (p *recordParts) Add(first, lines int, outs []stream.Out) {
	outputs := make([]wire.Record, len(outs))
	for i := range outs {
		outputs[i] = captured.Clone(&outs[i], nil)
	}
	p.journal.Add(p.key, responsecache.Piece{First: first, Lines: lines, Outputs: captured.Encode(outputs)})
	// A retry will find this result in the journal, so a call for a single line no longer counts as unsaved. A call for several
	// lines does not reduce the count. A handler makes such a call only after its call for the entire block has failed, and a
	// retry would repeat that failed call, which covers the same lines.
	if lines == 1 {
		p.unsavedCalls.Take(1) // subtracts 1 from the count
	}
}
