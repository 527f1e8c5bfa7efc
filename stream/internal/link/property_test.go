package link

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/stream/wire"
)

var (
	errLostRecord = errors.New("a record is lost")
	errCredit     = errors.New("credit is exceeded")
	errMemory     = errors.New("memory is unbounded")
)

// While links die, records fail, sinks stall, and ACK frames are reordered and repeated, no record is lost, credit is
// never exceeded, and memory is bounded.
func TestLinkProperties(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range tier.Size[uint64](20, 2000) {
		if err := runEdge(seed, func(*modelLink, *wire.Ack) {}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestLinkPropertiesFindPlantedBugs(t *testing.T) {
	for name, c := range map[string]struct {
		bug  plantedBug
		want error
	}{
		"a handled record counts as acked": {func(l *modelLink, ack *wire.Ack) {
			forEachSeq(ack.Handled, func(seq uint64) { l.sender.Remove(seq) })
		}, errLostRecord},
		"credit is off by one": {func(l *modelLink, ack *wire.Ack) {
			l.sender.creditLimit = max(l.sender.creditLimit, ack.Limit+1)
		}, errCredit},
		"a handled record frees window space": {func(l *modelLink, ack *wire.Ack) {
			forEachSeq(ack.Handled, func(uint64) { l.sender.parked++ })
		}, errMemory},
	} {
		var err error
		for seed := uint64(0); seed < 20 && err == nil; seed++ {
			err = runEdge(seed, c.bug)
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// A single slow record must stop the link before the ring grows without a bound.
func TestOneUnackedRecordBoundsTheRing(t *testing.T) {
	var w Window[int]
	for w.Add(); !w.IsFull() && w.Next() < 2*maxWindowSpan; w.Remove(w.Next() - 1) {
		w.Add()
	}
	if len(w.ring) != maxWindowSpan {
		t.Errorf("the ring has %d cells, want %d", len(w.ring), maxWindowSpan)
	}
}

// A plantedBug corrupts the sender's state after each ACK.
type plantedBug func(*modelLink, *wire.Ack)

// modelEdge is a tap with several links to one sink. A record is its index in stored.
type modelEdge struct {
	rng  *rand.Rand
	bug  plantedBug
	pool CreditPool

	stored   []bool
	toResend []int
	hasInput bool // the tap reads, and handlers may fail
	err      error
}

// modelLink is both ends of a link, and what lies between and after them.
type modelLink struct {
	sender   SendState[int]
	receiver ReceiveState
	acks     AckQueue

	batches                 [][]delivery // in transit
	reports                 [][]byte     // ACK and NACK frames in transit
	queued, taken, unstored []delivery
}

type delivery struct {
	seq    uint64
	record int
}

func runEdge(seed uint64, bug plantedBug) error {
	rng := rand.New(rand.NewPCG(seed, 0))
	e := &modelEdge{rng: rng, bug: bug, pool: NewCreditPool(1 << rng.IntN(12)), hasInput: true}
	links := make([]modelLink, 1+rng.IntN(3))
	for i := range links {
		e.open(&links[i])
	}
	actions := []func(*modelLink){e.send, e.receive, e.take, e.handle, e.store, e.report, e.applyReports}
	stalled := -1
	for step := 0; step < 3000 && e.err == nil; step++ {
		if step%500 == 0 {
			stalled = rng.IntN(len(actions) + 2) // in some periods nothing stalls
		}
		l := &links[rng.IntN(len(links))]
		switch n := rng.IntN(300); {
		case n == 0:
			e.replace(l)
		case n < 3:
			e.pool.ShrinkIfQueued(time.Second, 0, time.Unix(int64(step), 0))
		case n%len(actions) != stalled:
			actions[n%len(actions)](l)
		}
		e.checkMemory(links)
	}
	// Without further faults, everything must arrive.
	e.hasInput = false
	hasUnacked := func(l modelLink) bool { return l.sender.Unacked() > 0 }
	for round := 0; e.err == nil && (len(e.toResend) > 0 || slices.ContainsFunc(links, hasUnacked)); round++ {
		if round == 100_000 {
			return errors.New("the edge is stuck")
		}
		for _, act := range actions {
			act(&links[round%len(links)])
		}
	}
	if record := slices.Index(e.stored, false); record >= 0 {
		e.fail(fmt.Errorf("%w: %d of %d", errLostRecord, record, len(e.stored)))
	}
	return e.err
}

func (e *modelEdge) fail(err error) { e.err = cmp.Or(e.err, err) }

func (e *modelEdge) checkMemory(links []modelLink) {
	retained := len(e.toResend)
	for i := range links {
		l := &links[i]
		retained += l.sender.Unacked()
		atReceiver := len(l.queued) + len(l.taken) + len(l.unstored)
		if atReceiver > MaxWindowRecords || len(l.sender.ring) > maxWindowSpan {
			e.fail(fmt.Errorf("%w: a receiver has %d records, and a ring %d cells", errMemory, atReceiver, len(l.sender.ring)))
		}
	}
	if retained > len(links)*MaxWindowRecords {
		e.fail(fmt.Errorf("%w: %d links retain %d records", errMemory, len(links), retained))
	}
}

func (e *modelEdge) open(l *modelLink) {
	*l = modelLink{receiver: e.pool.AddLink()}
	l.sender = NewSendState[int](l.receiver.CreditLimit())
}

// replace loses the link, with all that is in transit or at the receiver.
func (e *modelEdge) replace(l *modelLink) {
	l.receiver.Close()
	for _, record := range l.sender.All {
		e.toResend = append(e.toResend, *record)
	}
	e.open(l)
}

func (e *modelEdge) send(l *modelLink) {
	var batch []delivery
	for n := e.rng.IntN(2000); n > 0 && l.sender.CanSend() && (e.hasInput || len(e.toResend) > 0); n-- {
		record := len(e.stored)
		if len(e.toResend) > 0 {
			record, e.toResend = e.toResend[0], e.toResend[1:]
		} else {
			e.stored = append(e.stored, false)
		}
		batch = append(batch, delivery{l.sender.Next(), record})
		*l.sender.Add() = record
	}
	if sent, granted := l.sender.Next(), l.receiver.CreditLimit(); sent > granted {
		e.fail(fmt.Errorf("%w: %d records are sent, and %d granted", errCredit, sent, granted))
	}
	if len(batch) > 0 {
		l.batches = append(l.batches, batch)
		if l.sender.MarkSent() {
			e.pool.Grow(MaxLANCredit)
		}
	}
}

func (e *modelEdge) receive(l *modelLink) {
	for _, batch := range popSome(e.rng, &l.batches) {
		e.fail(l.receiver.CheckBatch(batch[0].seq, uint64(len(batch))))
		l.receiver.Receive(uint64(len(batch)))
		l.queued = append(l.queued, batch...)
	}
}

func (e *modelEdge) take(l *modelLink) {
	if taken := popSome(e.rng, &l.queued); len(taken) > 0 {
		l.taken = append(l.taken, taken...)
		l.receiver.Take(uint64(len(taken)))
		l.acks.SetCredit(&l.receiver)
	}
}

func (e *modelEdge) handle(l *modelLink) {
	for _, d := range popAny(e.rng, &l.taken) {
		if e.hasInput && e.rng.IntN(200) == 0 {
			l.acks.Nacks = append(l.acks.Nacks, wire.Nack{Seq: d.seq, Code: wire.CodeRetry})
			continue
		}
		l.acks.Handled.Add(d.seq, d.seq+1)
		l.unstored = append(l.unstored, d)
	}
}

func (e *modelEdge) store(l *modelLink) {
	for _, d := range popAny(e.rng, &l.unstored) {
		e.stored[d.record] = true
		l.acks.Acked.Add(d.seq, d.seq+1)
	}
}

func (e *modelEdge) report(l *modelLink) {
	for frames := l.acks.AppendFrames(nil, false); len(frames) > 0 && e.err == nil; {
		_, n, err := wire.Header(frames, 0)
		e.fail(err)
		for range 1 + e.rng.IntN(2) {
			l.reports = append(l.reports, frames[:wire.HeaderBytes+n])
		}
		frames = frames[wire.HeaderBytes+n:]
	}
}

func (e *modelEdge) applyReports(l *modelLink) {
	for _, frame := range popAny(e.rng, &l.reports) {
		if wire.Type(frame[0]) == wire.TypeAck {
			e.applyAck(l, frame[wire.HeaderBytes:])
			continue
		}
		nack, err := wire.ParseNack(frame[wire.HeaderBytes:])
		e.fail(err)
		if l.sender.Stage(nack.Seq) != Absent {
			e.toResend = append(e.toResend, *l.sender.At(nack.Seq))
		}
		l.sender.Remove(nack.Seq)
	}
}

func (e *modelEdge) applyAck(l *modelLink, body []byte) {
	var ack wire.Ack
	e.fail(ack.Parse(body))
	_, err := l.sender.ApplyAck(&ack)
	e.fail(err)
	forEachSeq(ack.Handled, func(seq uint64) {
		if l.sender.Stage(seq) == Unhandled {
			l.sender.MarkHandled(seq, false)
		}
	})
	forEachSeq(ack.Acked, func(seq uint64) { l.sender.Remove(seq) })
	e.bug(l, &ack)
}

func forEachSeq(ranges []wire.Range, f func(seq uint64)) {
	for _, r := range ranges {
		for seq := r.Lo; seq < r.Hi; seq++ {
			f(seq)
		}
	}
}

// popSome removes a random number of elements from the front of a queue.
func popSome[T any](rng *rand.Rand, queue *[]T) (front []T) {
	n := rng.IntN(len(*queue) + 1)
	front, *queue = (*queue)[:n], (*queue)[n:]
	return front
}

// popAny is like popSome, but first swaps a few elements.
func popAny[T any](rng *rand.Rand, queue *[]T) []T {
	q := *queue
	for range min(len(q), 8) {
		i, j := rng.IntN(len(q)), rng.IntN(len(q))
		q[i], q[j] = q[j], q[i]
	}
	return popSome(rng, queue)
}
