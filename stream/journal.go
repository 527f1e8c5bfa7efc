package stream

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/brokermsg"
	"weir/internal/responsecache"
	"weir/stream/wire"
)

// How a slow role answers a record that comes again from its journal, and not by a call. Outputs are stored as the result of a loan
// travels (errand.go), and emitted as it is. So they have the IDs of the first time, and sinks drop them.

// call is what the journal knows of a batch.
type call struct {
	halted        bool                  // The records go back to their senders.
	store         responsecache.Journal // It is nil if the batch has no journal.
	found         []found               // It has an entry for each record, if there is a store.
	replayed      int                   // So many records need no call.
	replayedLines int
	lookup        time.Duration // The journal took so long. That is no cost of the role, or a slow journal would keep a cheap role slow.
}

// found is what the journal has of a record.
type found struct {
	key      responsecache.Record
	pieces   []responsecache.Piece
	replayed bool
}

// beginCall decides about a batch that a handler loop has taken. The caller has mu.
func (in *Inlet) beginCall(b *Batch) {
	b.call = call{halted: in.halt.stops()}
	in.trackCalls(b)
	if in.cfg.Serial {
		in.noteRoots(b)
	}
	// A tap without claims never reads a record again, and has no checkpoint that would drop the entries.
	if in.cost.store != nil && !b.call.halted && in.slow() && !slices.Contains(b.claims, 0) {
		b.call.store = in.cost.store
	}
}

// journalKey returns the key of a record. Its sum covers all that a handler sees, and the salt.
func journalKey(r *Record, salt uint64) responsecache.Record {
	sum := xxh3.HashSeed(r.Key, r.ID.Sum^salt)
	for i := range r.Parts {
		sum = xxh3.HashSeed(r.Parts[i].Body, sum)
	}
	for name, value := range r.Header {
		if !strings.HasPrefix(name, brokermsg.HeaderJobStepPrefix) { // Its times differ in each run.
			sum += xxh3.HashStringSeed(value, xxh3.HashString(name))
		}
	}
	return responsecache.Record{Source: r.ID.Source, Gen: r.ID.Gen, Seq: r.ID.Seq, Path: r.ID.Path, Sum: sum}
}

// recall emits the outputs of those records that the journal has whole, and gives their tokens back. It reports whether all are done.
func (in *Inlet) recall(ctx context.Context, b *Batch) bool {
	c := &b.call
	if c.store == nil {
		return false
	}
	defer func() { c.lookup = time.Since(b.began) }()
	c.found = make([]found, b.Len())
	for i, e := range b.emitters[:b.Len()] {
		f := &c.found[i]
		room, _ := e.NoteRoom() // After an edit downstream, a merge may need notes that the entry lacks.
		f.key = journalKey(&b.Records[i], uint64(room))
		f.pieces = c.store.Find(ctx, f.key)
		whole := slices.IndexFunc(f.pieces, func(p responsecache.Piece) bool { return p.Lines == 0 })
		if whole < 0 {
			continue
		}
		outputs, ok := decodeOutputs(f.pieces[whole].Outputs)
		if !ok {
			continue
		}
		for k := range outputs {
			if err := e.replay(ctx, &outputs[k]); err != nil {
				b.Nack(i, err)
				break
			}
		}
		lines := int(b.Records[i].lines())
		f.replayed = true
		c.replayed++
		c.replayedLines += lines
		in.mu.Lock()
		in.recalled(lines)
		in.cost.replayed++
		in.refund(lines)
		in.mu.Unlock()
	}
	return c.replayed == b.Len()
}

// refund returns the tokens of a record with so many lines. The caller has mu.
func (in *Inlet) refund(lines int) {
	p := &in.rate
	if p.PerSecond == 0 {
		return
	}
	if !p.Lines {
		lines = 1
	}
	p.tokens += float64(lines)
	p.rest()
}

// journalPiece is what the journal has of some adjacent lines of a block.
type journalPiece struct {
	first, lines int
	outputs      []wire.Record
}

// journalPieces returns the pieces of a batch's only record, in their order and without an overlap.
func (b *Batch) journalPieces() (pieces []journalPiece) {
	if b.call.store == nil {
		return nil
	}
	next, end := 0, int(b.Records[0].lines())
	for _, p := range b.call.found[0].pieces {
		if p.Lines <= 0 || p.First < next || p.Lines > end-p.First {
			continue
		}
		if outputs, ok := decodeOutputs(p.Outputs); ok {
			pieces = append(pieces, journalPiece{p.First, p.Lines, outputs})
			next = p.First + p.Lines
		}
	}
	return pieces
}

// addPiece adds the outputs of some lines of a batch's only record to the journal, unless one has failed. It does not block.
func (b *Batch) addPiece(first, lines int, outputs []wire.Record) (added bool) {
	dead := func(o wire.Record) bool { return string(o.Body[:o.Path]) == PortDead }
	if c := &b.call; c.store != nil && !slices.ContainsFunc(outputs, dead) {
		c.store.Add(c.found[0].key, responsecache.Piece{First: first, Lines: lines, Outputs: encodeOutputs(outputs)})
		return true
	}
	return false
}

// encodeOutputs returns the number of the outputs, followed by these.
func encodeOutputs(outputs []wire.Record) []byte {
	data := binary.AppendUvarint(nil, uint64(len(outputs)))
	var coder wire.Coder
	for i := range outputs {
		data = coder.Append(data, &outputs[i])
	}
	return data
}

// decodeOutputs reverses encodeOutputs. It reports false for damaged data.
func decodeOutputs(data []byte) ([]wire.Record, bool) {
	count, size := binary.Uvarint(data)
	if size <= 0 {
		return nil, false
	}
	outputs, err := carried(wire.Share{Count: count, Data: data[size:]})
	misfits := func(o wire.Record) bool { return o.Seq != 0 || o.Path > uint64(len(o.Body)) }
	return outputs, err == nil && !slices.ContainsFunc(outputs, misfits)
}

// partsSalt keeps the entries of Parts apart from those of the inlet.
const partsSalt = 1 << 32

// journalOfKey finds the journal in the context of a handler.
type journalOfKey struct{}

// Parts is the journal of a record for which a handler makes several calls. So these are not repeated if the record comes again before
// the handler has finished it. A nil Parts finds and keeps nothing. Add may be called concurrently.
type Parts struct {
	in     *Inlet
	store  responsecache.Journal
	key    responsecache.Record
	calls  *responsecache.Attempt
	pieces map[[2]int][]byte // by their first line and their size
}

// PartsOf returns the Parts of a record, or nil if the role keeps no journal now. ctx is the handler's.
func PartsOf(ctx context.Context, r *Record) *Parts {
	store, _ := ctx.Value(journalOfKey{}).(responsecache.Journal)
	in, _ := ctx.Value(paceKey{}).(*Inlet)
	if store == nil || in == nil {
		return nil
	}
	p := &Parts{in: in, store: store, key: journalKey(r, partsSalt), calls: r.Calls, pieces: make(map[[2]int][]byte)}
	for _, piece := range store.Find(ctx, p.key) {
		p.pieces[[2]int{piece.First, piece.Lines}] = piece.Outputs
	}
	return p
}

// Find returns the outputs of the call for exactly these lines.
func (p *Parts) Find(first, lines int) (outs []Out, ok bool) {
	if p == nil {
		return nil, false
	}
	outputs, ok := decodeOutputs(p.pieces[[2]int{first, lines}])
	if !ok {
		return nil, false
	}
	for i := range outputs {
		outs = append(outs, outOf(&outputs[i]))
	}
	p.in.mu.Lock()
	defer p.in.mu.Unlock()
	p.in.recalled(lines)
	if p.in.rate.Lines { // Otherwise the record has paid for one call, and Pace takes the rest.
		p.in.refund(lines)
	}
	return outs, true
}

// Add keeps a copy of the outputs of a call that has succeeded.
func (p *Parts) Add(first, lines int, outs []Out) {
	if p == nil {
		return
	}
	outputs := make([]wire.Record, len(outs))
	for i := range outs {
		outputs[i] = outputOf(&outs[i], nil)
	}
	p.store.Add(p.key, responsecache.Piece{First: first, Lines: lines, Outputs: encodeOutputs(outputs)})
	if lines == 1 { // A call for several lines follows a failed one for their block, which a retry repeats.
		p.calls.Take(1)
	}
}
