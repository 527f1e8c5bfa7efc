package receive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/retry"
	"weir/topology"
)

// deadLetterStore stores dead letters in memory.
type deadLetterStore struct {
	mu     sync.Mutex
	stored []stream.Letter
	gate   chan struct{} // if not nil, Dead blocks until it is closed
}

func (store *deadLetterStore) Dead(ctx context.Context, l stream.Letter) error {
	if store.gate != nil {
		hang(ctx, store.gate)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	store.mu.Lock()
	defer store.mu.Unlock()
	store.stored = append(store.stored, l)
	return nil
}

// all lists the dead letters in the form "body/attempt: reason".
func (store *deadLetterStore) all() (all []string) {
	store.mu.Lock()
	defer store.mu.Unlock()
	for _, l := range store.stored {
		all = append(all, fmt.Sprintf("%s/%d: %s", l.Record.Body, l.Record.Attempt, l.Reason))
	}
	slices.Sort(all)
	return all
}

// runWithDeadLetters sends n numbered records from a tap through two nodes with the given handler and dead letter
// store. It returns when all records are acked.
func runWithDeadLetters(t *testing.T, n int, store *deadLetterStore, h stream.Handler, ports ...string) (*testRig, *memorySink) {
	r := newTestRig(t)
	b := datapath.NewBudget(0)
	tap := r.outlet("tap", b, "", "map")
	m := newMemorySink()
	sink, _ := r.sink("sink", m)
	for i := range 2 {
		node := topology.NodeID(fmt.Sprint("n", i))
		mid := r.outlet("map", b, "", "sink")
		edges := []topology.Edge{{From: "map", To: "sink"}}
		for _, port := range ports {
			edges = append(edges, topology.Edge{From: "map", Port: port, To: "sink"})
		}
		mid.Revise(edges, "")
		in := r.inlet(InletConfig{Role: "map", Handler: h, Outlet: mid, Budget: b, Dead: store.Dead})
		for _, e := range edges {
			r.linkOf(node, mid, e, sink, "n9")
		}
		r.link(tap, "tap", "map", in, node)
	}
	synctest.Wait()
	_, done := r.source(tap, b, &numberedReader{n: n})
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return r, m
}

// A record that always fails becomes a dead letter after three attempts, and one with a Poison error after the first.
// All others arrive, and every acked record is either at the sink or a dead letter.
func TestDeadLetters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store deadLetterStore
		r, m := runWithDeadLetters(t, 1000, &store, stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
			switch string(rec.Body) {
			case "record 7":
				return errors.New("cannot parse")
			case "record 9":
				return fmt.Errorf("line 1: %w", stream.Poison(errors.New("not JSON")))
			case "record 11":
				panic("at the disco")
			}
			return e.Emit(ctx, rec.Out)
		}))
		want := []string{"record 11/3: the handler panicked: at the disco", "record 7/3: cannot parse", "record 9/1: line 1: not JSON"}
		if got := store.all(); !slices.Equal(got, want) {
			t.Errorf("letters %q, want %q", got, want)
		}
		if len(m.bodies) != 997 || m.bodies["record 7"]+m.bodies["record 9"] > 0 {
			t.Errorf("%d records arrived, want 997 others", len(m.bodies))
		}
		if l := store.stored[0]; l.Pipeline != "p" || l.Role != "map" || l.Record.ID.Gen != 1 || l.Record.ID.Sum == 0 {
			t.Errorf("the letter %+v does not say whose it is", l)
		}
		r.stop()
	})
}

// If only some lines of a block are bad, the dead letter has just those lines, and gives their numbers.
func TestDeadLetterOfSomeLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store deadLetterStore
		r, _ := runWithDeadLetters(t, 1, &store, stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			return stream.PoisonLines(errors.New("line 3 of the record: no JSON"), []byte("third\nninth"), "3,9")
		}))
		if got, want := store.all(), []string{"third\nninth/1: line 3 of the record: no JSON"}; !slices.Equal(got, want) {
			t.Errorf("letters %q, want %q", got, want)
		}
		if l := store.stored[0].Record; l.Header[stream.HeaderLine] != "3,9" {
			t.Errorf("the letter has the header %v", l.Header)
		}
		r.stop()
	})
}

// An error for an entire batch costs each record one attempt. After that, only the record that caused it fails.
func TestBatchErrorFailsGoodRecordsOnce(t *testing.T) {
	for _, err := range []error{errors.New("one of them is bad"), stream.Poison(errors.New("one of them is bad"))} {
		synctest.Test(t, func(t *testing.T) {
			var store deadLetterStore
			var most atomic.Int64
			r, m := runWithDeadLetters(t, 5000, &store, handlerFunc(func(ctx context.Context, b *stream.Batch) error {
				time.Sleep(time.Microsecond) // so that batches grow
				most.Store(max(most.Load(), int64(b.Len())))
				if slices.ContainsFunc(b.Records, func(r stream.Record) bool { return string(r.Body) == "record 4321" }) {
					return err
				}
				for i, rec := range b.Records {
					if err := b.To(i).Emit(ctx, rec.Out); err != nil {
						return err
					}
				}
				return nil
			}))
			if got := store.all(); len(got) != 1 || !strings.HasPrefix(got[0], "record 4321/") || len(m.bodies) != 4999 || most.Load() < 20 {
				t.Errorf("letters %q and %d records, want only record 4321 and all others; batches of %d", got, len(m.bodies), most.Load())
			}
			r.stop()
		})
	}
}

type handlerFunc func(context.Context, *stream.Batch) error

func (f handlerFunc) Handle(ctx context.Context, b *stream.Batch) error { return f(ctx, b) }

// While a dead letter is not stored yet, its record is not acked, but other records continue.
func TestPendingDeadLetterDelaysOnlyItsAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		store := deadLetterStore{gate: make(chan struct{})}
		in := r.inlet(InletConfig{Role: "map", Budget: b, Dead: store.Dead, Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			if rec.ID.Seq%1000 == 0 {
				return stream.Poison(errors.New("bad"))
			}
			return nil
		})})
		r.link(tap, "tap", "map", in, "n1")
		s, done := r.source(tap, b, &numberedReader{n: 10_000})
		time.Sleep(time.Hour)
		if st := s.Stats(); st.Acked != 9990 || in.Stats().DeadWaiting != 10 {
			t.Errorf("%d acked, %d letters wait, want 9990 and 10", st.Acked, in.Stats().DeadWaiting)
		}
		close(store.gate)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if st := in.Stats(); st.Dead != 10 || st.DeadWaiting != 0 || len(store.stored) != 10 {
			t.Errorf("%+v, %d letters, want 10", st, len(store.stored))
		}
		r.stop()
	})
}

// A dead letter that cannot be stored stops the run. Its record is neither acked nor dropped.
func TestUnstorableDeadLetterStopsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		stopped := make(chan string, 1)
		tap.Config().Fail = func(_, reason string, _ int) { stopped <- reason }
		in := r.inlet(InletConfig{Role: "map", Budget: b,
			Dead:    func(context.Context, stream.Letter) error { return errors.New("no such table") },
			Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return stream.Poison(errors.New("bad")) })})
		r.link(tap, "tap", "map", in, "n1")
		s, _ := r.source(tap, b, &numberedReader{n: 1})
		if got, want := <-stopped, "role map cannot store a dead letter: no such table"; got != want {
			t.Errorf("the run stops since %q, want %q", got, want)
		}
		if st := tap.Stats()[0]; st.Inflight != 1 || s.Stats().Acked != 0 {
			t.Errorf("%d in flight, %d acked, want the record un-acked", st.Inflight, s.Stats().Acked)
		}
		r.stop()
	})
}

// An edge at the port "dead" receives failed records, with the reason in their headers. An output for a port without an
// edge becomes a dead letter exactly once, when its record has been handled.
func TestPortDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store deadLetterStore
		r, m := runWithDeadLetters(t, 100, &store, stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
			switch {
			case rec.ID.Seq == 5:
				return errors.New(strings.Repeat("long ", 10_000))
			case rec.ID.Seq == 6:
				odd := stream.Out{Body: []byte("line 3"), Port: "odd", Header: map[string]string{stream.HeaderReason: "not a number"}}
				if err := e.Emit(ctx, odd); err != nil {
					return err
				}
				if err := e.Emit(ctx, stream.Out{Body: []byte("warning"), Port: stream.PortErr}); !errors.Is(err, stream.ErrNoEdge) {
					return stream.Poison(fmt.Errorf("what a program says is kept: %v", err))
				}
				if rec.Attempt == 1 {
					return errors.New("try again")
				}
			}
			return e.Emit(ctx, rec.Out)
		}), stream.PortDead)
		if len(m.bodies) != 100 {
			t.Errorf("%d records arrived, want all: one of them by port dead", len(m.bodies))
		}
		h := m.headers["record 5"]
		if h[stream.HeaderRole] != "map" || h[stream.HeaderAttempts] != "3" || !strings.HasPrefix(h[stream.HeaderReason], "long long") {
			t.Errorf("headers of what failed: %.80q", fmt.Sprint(h))
		}
		if got, want := store.all(), []string{"line 3/2: not a number"}; !slices.Equal(got, want) {
			t.Errorf("letters %q, want %q", got, want)
		}
		r.stop()
	})
}

// A Retry error uses no attempt. The record is redelivered after the requested delay and an exponential backoff, to
// another node if there is one. Other records do not wait for it.
func TestRetryUsesNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store deadLetterStore
		var mu sync.Mutex
		var at []time.Duration
		start := time.Now()
		r, m := runWithDeadLetters(t, 200, &store, stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
			if rec.ID.Seq == 50 {
				mu.Lock()
				defer mu.Unlock()
				if at = append(at, time.Since(start)); rec.Attempt != 1 {
					t.Errorf("attempt %d after a Retry, want 1", rec.Attempt)
				}
				if len(at) < 12 {
					return stream.Retry(0, errors.New("busy"))
				}
			}
			return e.Emit(ctx, rec.Out)
		}))
		want := retry.MinEdgeBackoff
		for i := 1; i < len(at); i++ {
			pause := at[i] - at[i-1]
			if i == 2 && pause < want { // a record handled after the first Retry resets the backoff
				want = retry.MinEdgeBackoff
			}
			if pause < want || pause > want+10*time.Millisecond {
				t.Errorf("pause %d is %v, want %v", i, pause, want)
			}
			want = min(2*want, retry.MaxEdgeBackoff)
		}
		if len(at) != 12 || len(m.bodies) != 200 || len(store.stored) != 0 {
			t.Errorf("%d deliveries, %d records, %d letters; want 12, 200, 0", len(at), len(m.bodies), len(store.stored))
		}
		r.stop()
	})
}

// Fast rejections must not give a handler larger batches when it works again, or more credit than it can process in a
// second. Those records would queue here while other nodes are free. The same holds for a handler that has never
// worked.
func TestRejectionsDoNotGrowBatchesOrCredit(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, works := range []time.Duration{300 * time.Millisecond, 0} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestRig(t)
			b := datapath.NewBudget(0)
			tap := r.outlet("tap", b, "", "map")
			from := time.Now().Add(works)
			var refused, most atomic.Int64
			in := r.inlet(InletConfig{Role: "map", Capacity: 20, Budget: b, Handler: handlerFunc(func(_ context.Context, b *stream.Batch) error {
				if away := time.Since(from); away >= 0 && away < time.Second {
					refused.Add(int64(b.Len()))
					return stream.Retry(0, errors.New("the service is away"))
				}
				most.Store(max(most.Load(), int64(b.Len())))
				time.Sleep(time.Duration(b.Len()) * 100 * time.Millisecond)
				return nil
			})})
			r.link(tap, "tap", "map", in, "n1")
			_, done := r.source(tap, b, &numberedReader{n: 4000})
			time.Sleep(works + time.Second)
			in.mu.Lock()
			if total := in.credit.Total; total > 200 {
				t.Errorf("it grants %d records, and does 200 a second", total)
			}
			in.mu.Unlock()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if most.Load() > 1 || refused.Load() < 100 {
				t.Errorf("after %d refusals a handler loop was given %d records of 100 ms", refused.Load(), most.Load())
			}
			r.stop()
		})
	}
}

// A service that rejects everything for a while stalls the tap with bounded memory, and nothing is lost. Each round of
// rejections doubles the backoff only once, so all records arrive soon after the service recovers.
func TestRetryStorm(t *testing.T) {
	tier.In(t, tier.E2E)
	synctest.Test(t, func(t *testing.T) {
		const n, long = 20_000, 2 * time.Second
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		away := time.Now().Add(long)
		var refused atomic.Int64
		var log bytes.Buffer // slog's handler serializes the writes
		in := r.inlet(InletConfig{Role: "map", Budget: b, Log: slog.New(slog.NewTextHandler(&log, nil)),
			Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
				if time.Now().Before(away) {
					refused.Add(1)
					return stream.Retry(0, errors.New("the service is away"))
				}
				return nil
			})})
		r.link(tap, "tap", "map", in, "n1")
		s, done := r.source(tap, b, &numberedReader{n: n})
		time.Sleep(long / 2)
		if st := tap.Stats()[0]; st.Retries < 1000 || st.Inflight > 2*link.MaxWindowRecords {
			t.Errorf("while the service is away: %+v, want a window at most that waits and one in flight", st)
		}
		if why := in.Stats().Waits; why != "the service is away" {
			t.Errorf("the role waits for %q", why)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(away); took > 2*long || s.Stats().Acked != n {
			t.Errorf("%d acked, %v after the service was back", s.Stats().Acked, took)
		}
		if why := in.Stats().Waits; why != "" {
			t.Errorf("the role waits for %q in the end", why)
		}
		if most := int64(2 * link.MaxWindowRecords * 6); refused.Load() > most {
			t.Errorf("%d calls in vain in %v, want at most %d", refused.Load(), long, most)
		}
		r.stop()
		if n := strings.Count(log.String(), `msg="retrying a call" role=map err="the service is away"`); n != 1 {
			t.Errorf("it is said %d times:\n%.500s", n, &log)
		}
	})
}
