package stream

import (
	"context"

	"weir/internal/responsecache"
	"weir/stream/wire"
)

// partsKeySalt separates the journal entries that handlers add through Parts from those that the inlet adds.
const partsKeySalt = 1 << 32

// journalContextKey is the context key under which a handler's context carries the output journal.
type journalContextKey struct{}

// Parts gives a handler access to the output journal, which stores the outputs of a slow role so that a redelivered
// record needs no second call. The inlet journals a record only after the handler has finished it. A handler that makes
// several calls for one record uses Parts to journal each call, so that finished calls are not repeated if the record
// is redelivered earlier.
//
// A nil *Parts is valid, and neither finds nor stores anything. Add may be called concurrently.
type Parts struct {
	inlet   *Inlet
	journal responsecache.Journal
	key     responsecache.Record
	calls   *responsecache.Attempt // the record's pending calls; may be nil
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

// Find returns the stored outputs of the call that covered exactly the given lines.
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
	if p.inlet.rate.Lines { // otherwise the record has paid for one call, and Pace charges for the others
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
	// The call for a single line is no longer pending, because a retry finds it in the journal. A call for several
	// lines follows a failed call for their entire block. A retry repeats that one, so it stays pending.
	if lines == 1 {
		p.calls.Take(1)
	}
}
