package receive

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
)

// A handler that hangs and ignores its context fails at its deadline. After three attempts its record is a dead letter.
// The role continues, its shutdown does not wait for the handler, and late outputs are discarded.
func TestHungHandlerMissesDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		m := newMemorySink()
		sink, _ := r.sink("sink", m)
		var g deadLetterStore
		release := make(chan struct{})
		var late, told atomic.Int64
		in := r.inlet(InletConfig{Role: "map", Outlet: mid, Budget: b, Capacity: 4, Dead: g.Dead, Deadline: 10 * time.Second,
			Handler: stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
				if strings.HasSuffix(string(rec.Body), "77") {
					body := string(rec.Body)
					<-release
					if err := e.Emit(ctx, rec.Out); errors.Is(err, stream.ErrClosed) {
						late.Add(1)
					}
					if strings.HasPrefix(context.Cause(ctx).Error(), "no progress for 10s") {
						told.Add(1)
					}
					if string(rec.Body) != body {
						t.Errorf("the record of a hung handler became %q", rec.Body)
					}
					return nil
				}
				return e.Emit(ctx, rec.Out)
			})})
		r.linkFrom("n1", mid, "map", "sink", sink, "n9")
		r.link(tap, "tap", "map", in, "n1")
		start := time.Now()
		_, done := r.source(tap, b, &numberedReader{n: 200})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		want := []string{"record 177/3: no progress for 10s", "record 77/3: no progress for 10s"}
		if got := g.all(); !slices.Equal(got, want) || len(m.bodies) != 198 {
			t.Errorf("letters %q, want %q; %d records", got, want, len(m.bodies))
		}
		if took := time.Since(start); took > 80*time.Second {
			t.Errorf("took %v, want three deadlines and a second each, and as much for those beside it", took)
		}
		if st := in.Stats(); st.Stuck < 6 {
			t.Errorf("%d handlers hang, want 6 at least", st.Stuck)
		}
		r.stop() // returns although the handlers still hang
		close(release)
		synctest.Wait()
		if n := int64(in.Stats().Stuck); n != 0 || late.Load() != told.Load() || late.Load() < 6 {
			t.Errorf("%d hang, %d outputs were late, %d handlers were told why", n, late.Load(), told.Load())
		}
	})
}

// If as many handlers hang as the role may have, it takes no more records and reports that. Its shutdown waits only for
// the handlers that have not missed their deadline.
func TestAllHandlersHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		release := make(chan struct{})
		var taken atomic.Int64
		in := r.inlet(InletConfig{Role: "map", Budget: b, Capacity: 3, Deadline: time.Second, Attempts: 100,
			Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { taken.Add(1); <-release; return nil })})
		r.link(tap, "tap", "map", in, "n1")
		_, done := r.source(tap, b, &numberedReader{n: 1000})
		time.Sleep(time.Minute)
		if n := taken.Load(); n != 6 || in.Stats().Stuck != 6 {
			t.Errorf("%d records were taken, %d handlers hang; want twice the capacity", n, in.Stats().Stuck)
		}
		close(release)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		r.stop()
	})
}

// The deadline applies to progress. A handler does not miss it while it emits, nacks, finishes one record after another
// or calls Progress, or while an output is blocked on a stalled sink.
func TestProgressExtendsDeadline(t *testing.T) {
	slowly := func(f func(int, *stream.Batch) error) stream.Handler {
		return handlerFunc(func(_ context.Context, b *stream.Batch) error {
			for k := range 20 {
				time.Sleep(8 * time.Second)
				if err := f(k, b); err != nil {
					return err
				}
			}
			return nil
		})
	}
	handlers := map[string]stream.Handler{
		"outputs": slowly(func(k int, b *stream.Batch) error {
			return b.To(0).Emit(context.Background(), stream.Out{Body: []byte{byte(k)}})
		}),
		"waits": stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
			for range 20_000 {
				if err := e.Emit(ctx, stream.Out{Body: []byte("x")}); err != nil {
					return err
				}
			}
			return nil
		}),
		"word": slowly(func(_ int, b *stream.Batch) error { b.Progress(); return nil }),
		"records": stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			if rec.ID.Seq >= 100 { // by then the batches have many records
				time.Sleep(8 * time.Second)
			}
			return nil
		}),
	}
	for name, h := range handlers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestRig(t)
				b := datapath.NewBudget(0)
				tap := r.outlet("tap", b, "", "map")
				mid := r.outlet("map", b, "", "sink")
				m := newMemorySink()
				if name == "waits" {
					m.stalled = make(chan struct{})
					time.AfterFunc(10*time.Minute, func() { close(m.stalled) })
				}
				sink, _ := r.sink("sink", m)
				n := 200
				if name != "records" {
					n = 5
				}
				in := r.inlet(InletConfig{Role: "map", Outlet: mid, Budget: b, Handler: h, Deadline: 10 * time.Second})
				r.linkFrom("n1", mid, "map", "sink", sink, "n9")
				r.link(tap, "tap", "map", in, "n1")
				_, done := r.source(tap, b, &numberedReader{n: n})
				select {
				case err := <-done:
					if err != nil || tap.Stats()[0].Redelivered > 0 {
						t.Errorf("%d records came back, %v", tap.Stats()[0].Redelivered, err)
					}
				case reason := <-r.failed:
					t.Error(reason)
				}
				r.stop()
			})
		})
	}
}
