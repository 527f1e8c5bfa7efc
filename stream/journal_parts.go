package stream

import (
	"context"

	"weir/internal/responsecache"
	"weir/stream/wire"
)

// partsKeySalt goes into the journal key. It separates the entries that handlers add through Parts from those
// that the inlet adds.
const partsKeySalt = 1 << 32

// journalContextKey is the context key under which a handler's context carries the output journal.
type journalContextKey struct{}

// Parts journals the partial results of one record. It is unrelated to the parts of a merge. The output journal
// stores the outputs of a slow role so that a redelivered record needs no second call, but the inlet adds a
// record only after the handler has finished it. A handler that makes several calls for one record uses Parts to
// journal each call, so that finished calls are not repeated if the record is redelivered before that.
//
// A nil *Parts is valid, and neither finds nor stores anything. Add may be called concurrently.
type Parts struct {
	inlet   *Inlet
	journal responsecache.Journal
	key     responsecache.Record   // the record's journal key
	calls   *responsecache.Attempt // counts the record's pending calls, which a retry would repeat; may be nil
	chunks  map[[2]int][]byte      // encoded outputs, by first line and number of lines
}

// PartsOf returns the Parts for a record, or nil if the role is not using a journal at the moment. ctx must be the
// handler's context.
func PartsOf(ctx context.Context, r *Record) *Parts {
	journal, _ := ctx.Value(journalContextKey{}).(responsecache.Journal)
	in, _ := ctx.Value(inletContextKey{}).(*Inlet)
	if journal == nil || in == nil {
		return nil
	}
	p := &Parts{inlet: in, journal: journal, key: journalKey(r, partsKeySalt), calls: r.Calls, chunks: make(map[[2]int][]byte)}
	for _, chunk := range journal.Find(ctx, p.key) {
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
	p.inlet.mu.Lock()
	defer p.inlet.mu.Unlock()
	p.inlet.recordJournalHit(lines)
	// If the rate limit counts lines, return the tokens for these. If it counts records, the record's token covers
	// one call, and the handler takes tokens only for the further calls that it makes.
	if p.inlet.rate.Lines {
		p.inlet.refundTokens(lines)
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
	// The call for a single line is no longer pending, because a retry finds it in the journal. A handler calls for
	// a range of several lines only after its call for the entire block has failed. A retry repeats that failed
	// call, so one call stays pending.
	if lines == 1 {
		p.calls.Take(1) // remove one pending call
	}
}
