package stream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/outputsplit"
	"weir/stream/wire"
)

// How a node lends work that its handler has taken. It stays the owner of the record: the helper sends its outputs back (errand.go),
// and only the owner emits. So the outputs have their usual IDs, and of two results only one leaves.

const (
	// pieceTarget is how long a piece of a block should take. A loan costs three round trips.
	pieceTarget = 100 * time.Millisecond
	// repeatAfter is how long work has lasted at least before it is repeated.
	repeatAfter = 250 * time.Millisecond
	// loanMax is how long an owner waits for a helper that stays linked, besides ten times the expected time.
	loanMax = time.Minute
	// lentMax is how many helpers may get the same work, since it may be what made the last one fail.
	lentMax = 2
	// answersMax bounds the answers to a block, in bytes, as it does for a block that is handled whole.
	answersMax = 64 << 20
)

// errOvertaken says that a batch was settled with the result of another node.
var errOvertaken = errors.New("another node has finished the work first")

// task is a batch whose work may be lent. It is one piece, or a block that is cut into pieces as they are needed. The inlet's mu guards it.
type task struct {
	sharer      *sharer
	batch       *Batch
	split       bool                    // The batch is one block, which is cut into pieces.
	pieces      []*piece                // They are in the order of their lines.
	piecesDone  int                     // So many pieces have their outputs.
	outputBytes int                     // The bodies of all outputs so far have this size.
	cancel      context.CancelCauseFunc // It stops the handler on this node.
	changed     chan struct{}           // This flag says that a piece of a block has come back.
	settled     chan struct{}           // It is set when the task is overtaken, and closed when its batch is settled.

	ctx     context.Context // The pieces on this node run in it, and cancel ends it.
	lends   bool            // Other nodes may help.
	spreads bool            // It has lasted long enough for several processes.
	running int             // So many pieces run on this node.
	err     error           // The block has failed with it.
	failed  *piece          // err is the error of this piece. It is nil if err has another cause.
}

// piece is the work that one call of a handler does.
type piece struct {
	task      *task
	body      []byte        // It has the piece's lines, and is unused unless the task is split.
	first     int           // This is the index of its first line in the block.
	records   int           // The piece has so many records. In a block, and with Sharing.Lines, each line counts.
	began     time.Time     // A node began the piece then.
	loanEnds  time.Time     // Its loan is given up then.
	workers   int           // So many nodes work on it.
	timesLent int           // So many helpers have got it.
	recalled  bool          // The journal has it.
	done      bool          // A node has finished it.
	outputs   []wire.Record // The first node that finished it made these.
}

// handle calls the handler, in such a way that other processes and nodes can help. Records that have failed are not lent, and those
// that may have killed a node are not divided either.
func (sh *sharer) handle(ctx context.Context, b *Batch) error {
	in, first := sh.in, &b.Records[0]
	if b.suspects || b.outlet == nil {
		return b.handle(ctx)
	}
	b.timed = b.units()
	lines := b.timed
	if in.cfg.Sharing.Blocks {
		lines = int(first.lines())
	} else if (b.Len() > 1 || lines == 1) && !in.cfg.Sharing.Speculate {
		return b.handle(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	t := &task{sharer: sh, batch: b, ctx: ctx, cancel: cancel}
	found := b.journalPieces()
	in.mu.Lock()
	t.split = b.Len() == 1 && (sh.splits(b, lines) || len(found) > 0 && sh.divides())
	t.lends = first.Attempt == 1 && !(t.split && in.cfg.once())
	whole := &piece{task: t, body: first.Body, records: b.timed, began: b.began}
	t.pieces = []*piece{whole}
	if t.split {
		t.changed = make(chan struct{}, 1)
		whole.records = lines
		t.recall(found)
	} else {
		whole.workers = 1
	}
	sh.tasks = append(sh.tasks, t)
	in.mu.Unlock()

	var err error
	if t.split {
		b.timed = 0 // Each piece is timed.
		err = t.work(ctx)
	} else {
		err = b.handle(ctx)
	}
	handled := !t.split && err == nil && b.handledAll()
	in.mu.Lock()
	t.end()
	if handled {
		sh.learn(b, lines)
	}
	in.mu.Unlock()
	switch {
	case t.settled != nil:
		<-t.settled
		return errOvertaken
	case t.split && err == nil:
		return t.emit(ctx, b)
	}
	return err
}

// units is how many records the batch has, or with Sharing.Lines how many lines.
func (b *Batch) units() (n int) {
	if !b.in.cfg.Sharing.Lines {
		return b.Len()
	}
	for i := range b.Records {
		n += int(b.Records[i].lines())
	}
	return n
}

// handledAll reports whether the handler has nacked no record of the batch.
func (b *Batch) handledAll() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !slices.ContainsFunc(b.emitters[:b.Len()], func(e *emitter) bool { return e.nack != nil })
}

// waiting returns the index of the first piece that no node has, and that was lent fewer than limit times, or -1.
func (t *task) waiting(limit int) int {
	if t.err != nil {
		return -1
	}
	return slices.IndexFunc(t.pieces, func(p *piece) bool { return !p.done && p.workers == 0 && p.timesLent < limit })
}

// begin returns piece i for a node that begins it now, or nil for -1. What it has beyond so many lines, or one, becomes the next piece.
func (t *task) begin(i, lines int) *piece {
	if i < 0 {
		return nil
	}
	p := t.pieces[i]
	if lines = max(lines, 1); lines < p.records {
		rest := *p
		rest.first += lines
		rest.records -= lines
		for range lines {
			_, rest.body, _ = bytes.Cut(rest.body, newline)
		}
		p.records = lines
		p.body = p.body[:len(p.body)-len(rest.body)-1]
		t.pieces = slices.Insert(t.pieces, i+1, &rest)
	}
	p.began = time.Now()
	p.workers++
	return p
}

func (t *task) complete() bool { return t.piecesDone == len(t.pieces) }

// overdue returns a piece that is worth repeating on a node that takes so long for each record, or nil.
func (t *task) overdue(each time.Duration, now time.Time) *piece {
	if !t.sharer.in.cfg.Sharing.Speculate {
		return nil
	}
	for _, p := range t.pieces {
		late := now.Sub(p.began) >= max(repeatAfter, 2*each*time.Duration(p.records))
		if late && !p.done && p.workers == 1 && p.timesLent < lentMax && t.batch.replaceable(false) {
			return p
		}
	}
	return nil
}

// offers returns the sort of work that the task has for other nodes, or 0.
func (t *task) offers(now time.Time) uint64 {
	switch {
	case !t.lends:
	case t.waiting(lentMax) >= 0:
		return offersLines
	case t.overdue(0, now) != nil:
		return offersBegun
	}
	return 0
}

// inputs returns the records of the piece.
func (p *piece) inputs() []wire.Record {
	records := p.task.batch.inputs()
	if p.task.split {
		records[0].Body = p.body
	}
	return records
}

// finish keeps the outputs of a piece, unless it has some. calls counts the calls whose only result they are.
func (p *piece) finish(outputs []wire.Record, calls uint64) {
	if p.done {
		p.task.sharer.in.repeats.AddDiscarded(calls)
		return
	}
	p.done = true
	p.outputs = outputs
	p.task.piecesDone++
	if p.task.split && !p.recalled && !p.task.batch.addPiece(p.first, p.records, outputs) {
		p.task.batch.Records[0].Calls.Add(calls)
	}
	for i := range outputs {
		p.task.outputBytes += len(outputs[i].Body)
	}
	if p.task.split && p.task.outputBytes > answersMax {
		p.task.fail(p.task.sharer.tooBulky())
	}
}

// tooBulky returns the error of a block whose answers are too many to hold. A program that starts for each block gets it again, whole.
func (sh *sharer) tooBulky() error {
	err := fmt.Errorf("the answers to a block have more than %d bytes", answersMax)
	if !sh.in.cfg.Sharing.Blocks {
		return err
	}
	sh.bulky = true
	return Retry(0, err)
}

// lend answers a ShareBorrow. A helper gets a quarter of the remaining lines at most, since others may come.
func (sh *sharer) lend(r *Receiver, m wire.Share) {
	p := sh.lendable(r, m)
	if p == nil {
		r.tell(wire.Share{Kind: wire.ShareOver, ID: m.ID})
		return
	}
	if r.share.loans == nil {
		r.share.loans = make(map[uint64]*piece)
	}
	r.share.loans[m.ID] = p
	sh.loans++
	p.timesLent++
	p.loanEnds = time.Now().Add(loanMax + 10*m.Mean*time.Duration(p.records))
	loan := carrying(wire.ShareLoan, m.ID, p.inputs())
	r.tell(loan)
	if loan.Kind == wire.ShareOver {
		sh.closeLoan(r, m.ID)
	}
}

func (sh *sharer) lendable(r *Receiver, m wire.Share) *piece {
	for _, t := range sh.tasks {
		switch i := t.waiting(lentMax); {
		case sh.in.halt.stops():
		case t.batch.link != r || !t.lends:
		case i >= 0 && sh.in.cfg.Sharing.Blocks:
			return t.begin(i, sh.sizer.NextSize(t.pieces[i].records, 2*sh.width()))
		case i >= 0 && m.Mean == 0:
			return t.begin(i, 1)
		case i >= 0:
			return t.begin(i, min(int(pieceTarget/m.Mean), t.pieces[i].records/4))
		case m.Count == offersBegun:
			if p := t.overdue(m.Mean, time.Now()); p != nil {
				p.workers++
				return p
			}
		}
	}
	return nil
}

// endLoan takes the result of a loan, or ends a loan or an errand without one.
func (sh *sharer) endLoan(r *Receiver, m wire.Share) error {
	if cancel := r.share.errands[m.ID]; cancel != nil {
		cancel()
	}
	p := r.share.loans[m.ID]
	if p == nil || m.Kind == wire.ShareOver {
		sh.in.repeats.AddDiscarded(m.Width)
	}
	if p == nil {
		return nil
	}
	sh.closeLoan(r, m.ID)
	if m.Kind == wire.ShareOver {
		if m.Count == peerLost {
			sh.in.repeats.AddRedelivered(p.maxCalls())
		}
		return nil
	}
	outputs, err := carried(m)
	if err != nil {
		return err
	}
	t := p.task
	if slices.ContainsFunc(outputs, func(o wire.Record) bool { return o.Seq >= uint64(t.batch.Len()) || o.Path > uint64(len(o.Body)) }) {
		return fmt.Errorf("a result that does not fit its loan: %w", wire.ErrBad)
	}
	first := !p.done
	p.finish(outputs, m.Width)
	if t.complete() && t.batch.replaceable(true) {
		t.end()
		t.settled = make(chan struct{})
		t.cancel(errOvertaken)
		go t.overtake(sh.ctx) // The task's handler loop waits for it.
	} else if first && !t.split { // The owner's handler has emitted meanwhile, so its result counts.
		sh.in.repeats.AddDiscarded(m.Width)
	}
	return nil
}

// closeLoan forgets a loan. If its piece gets no outputs, it waits for another node.
func (sh *sharer) closeLoan(r *Receiver, id uint64) {
	p := r.share.loans[id]
	delete(r.share.loans, id)
	sh.loans--
	p.workers--
	wait.Notify(p.task.changed)
}

// endLoans ends the loans and errands of a link that has ended.
func (sh *sharer) endLoans(r *Receiver) {
	for id := range r.share.loans {
		sh.closeLoan(r, id)
	}
	for _, cancel := range r.share.errands {
		cancel()
	}
}

// withdraw ends those loans of the task whose pieces match.
func (t *task) withdraw(match func(*piece) bool) {
	r := t.batch.link
	for id, p := range r.share.loans {
		if p.task == t && match(p) {
			t.sharer.closeLoan(r, id)
			r.tell(wire.Share{Kind: wire.ShareOver, ID: id})
		}
	}
}

// expire ends the loans that the owner has waited for too long.
func (t *task) expire(now time.Time) {
	t.withdraw(func(p *piece) bool { return t.split && now.After(p.loanEnds) })
}

// end lends nothing more, and takes no more results.
func (t *task) end() {
	t.sharer.tasks = slices.DeleteFunc(t.sharer.tasks, func(other *task) bool { return other == t })
	t.withdraw(func(*piece) bool { return true })
}

// replaceable reports whether no output or letter of the batch can have left. With seize, none will from then on.
func (b *Batch) replaceable(seize bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	emitters := b.emitters[:b.Len()]
	if slices.ContainsFunc(emitters, func(e *emitter) bool { return e.failed > 0 || !b.trailed && (e.ordinal > 0 || e.errs > 0) }) {
		return false
	}
	for _, e := range emitters {
		e.closed = e.closed || seize
	}
	return true
}

// overtake settles the records of a complete task in a batch of its own, since the handler may keep the first one for long.
func (t *task) overtake(ctx context.Context) {
	defer close(t.settled)
	in := t.sharer.in
	t.batch.discardOvertaken() // The run may end before the handler returns.
	b := in.batchOf(t.batch.inputs(), t.batch.trees, t.batch.trailed)
	b.began = t.batch.began
	for i := range b.shares {
		b.shares[i].of = t.batch.lineage(i)
	}
	err := t.emit(ctx, b)
	if err == nil {
		err = b.flush(ctx)
	}
	b.close(err)
	handled, _ := in.settle(ctx, b)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.handled += uint64(handled)
}

// overtaken is finish for a batch that overtake has settled.
func (in *Inlet) overtaken(b *Batch) {
	b.close(errOvertaken)
	b.discardOvertaken()
	b.release()
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.idle++
	in.retire(b)
}

// emit gives the outputs of a complete task to b. The answers to the pieces of a block become those of the block.
func (t *task) emit(ctx context.Context, b *Batch) error {
	var answers []byte
	var outputs []wire.Record
	for _, p := range t.pieces {
		for _, o := range p.outputs {
			if t.split && o.Path == 0 {
				answers = append(append(answers, o.Body...), '\n')
			} else {
				outputs = append(outputs, o)
			}
		}
	}
	cut := outputsplit.Records
	if b.in.cfg.Sharing.Blocks {
		cut = outputsplit.FullRecords
	}
	for body := range cut(answers, b.outlet.cfg.RecordMax) {
		if err := b.To(0).Emit(ctx, Out{Body: body, Key: b.Records[0].Key, Header: b.Records[0].Header}); err != nil {
			return err
		}
	}
	for i := range outputs {
		if err := b.emitters[outputs[i].Seq].replay(ctx, &outputs[i]); err != nil {
			return err
		}
	}
	return nil
}
