package stream

import (
	"context"

	"weir/internal/responsecache"
	"weir/stream/wire"
)

// partsKeySalt is hashed into the journal key of a record's partial results. It keeps them apart from the record's complete
// outputs, which the inlet journals under a key without this salt.
const partsKeySalt = 1 << 32

// journalContextKey is the context key under which a handler's context carries a Parts without a record.
type journalContextKey struct{}

// Parts journals the partial results of one record. It is unrelated to the parts of a merge. The output journal
// stores the outputs of a slow role so that a redelivered record needs no second call, but the inlet adds a
// record only after the handler has finished it. A handler that makes several calls for one record, each for some of its
// lines, uses Parts to journal each call. Finished calls are then not repeated if the record is redelivered unfinished.
//
// A nil *Parts is valid, and neither finds nor stores anything. Add may be called concurrently.
type Parts struct {
	owner   *outputJournal
	journal responsecache.Journal
	key     responsecache.Record // identifies the record in the journal
	// unsavedCalls counts the calls for the record whose results are not stored yet. If the record is retried, they are reported
	// to the user as repeated calls. It may be nil.
	unsavedCalls *responsecache.Attempt
	chunks       map[[2]int][]byte // encoded outputs, by first line and number of lines
}

// PartsOf returns the Parts for a record, or nil if the role is not using a journal at the moment. ctx must be the
// handler's context.
func PartsOf(ctx context.Context, r *Record) *Parts {
	blank, ok := ctx.Value(journalContextKey{}).(Parts)
	if !ok {
		return nil
	}
	p := new(blank)
	p.key, p.unsavedCalls, p.chunks = journalKey(r, partsKeySalt), r.Calls, make(map[[2]int][]byte)
	for _, chunk := range p.journal.Find(ctx, p.key) {
		p.chunks[[2]int{chunk.First, chunk.Lines}] = chunk.Outputs
	}
	return p
}

// Find returns the stored outputs of the call that covered exactly the given number of lines, starting at index
// first.
func (p *Parts) Find(first, lines int) (outs []Out, ok bool) {
	if p == nil {
		return nil, false
	}
	outputs, ok := decodeOutputs(p.chunks[[2]int{first, lines}])
	if !ok {
		return nil, false
	}
	for i := range outputs {
		outs = append(outs, unpackOutput(&outputs[i]))
	}
	p.owner.lock.mu.Lock()
	defer p.owner.lock.mu.Unlock()
	p.owner.recordHit(lines)
	// The role's rate limit is a token bucket. If it limits lines, tokens were already taken for all lines of the record, so
	// refund those of the lines that need no call. Otherwise there is nothing to refund, because the handler takes a token for a
	// further call only when it makes that call.
	if p.owner.rate.Lines {
		p.owner.rate.refund(lines)
	}
	return outs, true
}

// Add stores a copy of the outputs of a successful call for the given lines.
func (p *Parts) Add(first, lines int, outs []Out) {
	if p == nil {
		return
	}
	outputs := make([]wire.Record, len(outs))
	for i := range outs {
		outputs[i] = cloneOutput(&outs[i], nil)
	}
	p.journal.Add(p.key, responsecache.Piece{First: first, Lines: lines, Outputs: encodeOutputs(outputs)})
	// A retry will find this result in the journal, so a call for a single line no longer counts as unsaved. A call for several
	// lines does not reduce the count. A handler makes such a call only after its call for the entire block has failed, and a
	// retry would repeat that failed call, which covers the same lines.
	if lines == 1 {
		p.unsavedCalls.Take(1) // subtracts 1 from the count
	}
}
