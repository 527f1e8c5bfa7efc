package load

import (
	"context"
	"time"

	"weir/sim/check"
	"weir/stream"
	"weir/topology"
)

// Second runs. The input of a run ends where EndInput says. The records that are due later are appended to it for the next run.
// Under a schedule the inputs grow all the time, and a tap reads what is there when it opens one.

// EndInput makes the taps of this run end: they read only records that are due already.
func (w *Workload) EndInput() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut = time.Now()
}

// Append adds to the inputs what became due since EndInput. No tap may be reading.
func (w *Workload) Append() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut = time.Time{}
	grown := false
	for _, p := range w.partitions {
		if w.roles[check.TapOf(p.name)].Kind == topology.KindTap && w.hasLocked(w.dueAt(p, p.read, w.gap)) {
			p.ended, grown = false, true
			w.history.Add(check.Event{Kind: check.EventAppended, Record: p.number(p.read), Text: p.name})
		}
	}
	for _, p := range w.partitions {
		if grown && w.roles[check.TapOf(p.name)].Kind == topology.KindWhole {
			p.ended = false // its program has more to print
		}
	}
}

// scheduled reports whether the taps read only during the runs of a schedule.
func (w *Workload) scheduled() bool { return w.pipeline.Schedule.Reads() }

// Undelivered returns a partition with a record that was there before a time, and is not acked; "" = there is none.
func (w *Workload) Undelivered(before time.Time) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.partitions {
		if p.replaced || w.roles[check.TapOf(p.name)].Kind != topology.KindTap {
			continue
		}
		if due := w.dueAt(p, p.acked.firstMissing(), w.gap); due.Before(before) && w.hasLocked(due) {
			return p.name
		}
	}
	return ""
}

// rereadTap is a tap that each run goes on with. Its ledger is the position behind the last record of the earlier runs.
type rereadTap struct {
	*tap
	ledger []byte
}

func (t rereadTap) Beyond(ledger []byte) stream.Tap { return rereadTap{t.tap, ledger} }

func (t rereadTap) Input(string) stream.Input { return stream.Input{} }

// start returns where a generation begins: behind the ledger, unless that is of another input.
func (t rereadTap) start(name string, ledger []byte) (p *partition, at stream.Position) {
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	if p = t.w.partitions[name]; p == nil || p.replaced || len(ledger) == 0 {
		return nil, nil
	}
	if index, _ := readPosition(ledger); index != p.index {
		return nil, nil
	}
	return p, ledger
}

func (t rereadTap) Unread(_ context.Context, name string, ledger []byte) (bool, error) {
	p, at := t.start(name, ledger)
	if p == nil {
		return true, nil
	}
	_, next := readPosition(at)
	t.w.mu.Lock()
	defer t.w.mu.Unlock()
	due := t.w.dueAt(p, next, t.gap)
	if t.w.scheduled() && due.After(time.Now()) {
		return false, nil
	}
	return t.w.hasLocked(due), nil
}

func (t rereadTap) Ledger(_ context.Context, _ string, ledger []byte, at stream.Position) ([]byte, error) {
	if len(at) == 0 {
		return ledger, nil
	}
	return at, nil
}

func (t rereadTap) Open(ctx context.Context, name string, at stream.Position) (stream.Reader, error) {
	if at == nil {
		_, at = t.start(name, t.ledger)
	}
	r, err := t.tap.Open(ctx, name, at)
	if err != nil {
		return nil, err
	}
	return ledgerReader{r.(*reader), t.ledger}, nil
}

// Again opens a partition where the generation began, if the position belongs to this input.
func (t rereadTap) Again(ctx context.Context, name string, first stream.Position) (stream.Reader, error) {
	index, next := readPosition(first)
	return t.Open(ctx, name, (&partition{index: index}).position(next-1))
}

type ledgerReader struct {
	*reader
	ledger []byte
}

func (r ledgerReader) Ledger(_ context.Context, _ stream.Position, done bool) ([]byte, error) {
	if done {
		return r.p.position(r.next), nil
	}
	return r.ledger, nil
}
