package receive

import (
	"context"
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// callRecorder records the times at which a handler received its records.
type callRecorder struct {
	mu sync.Mutex
	at []time.Time
}

// maxWithin returns the largest number of records that were handled within any interval of the given length.
func (s *callRecorder) maxWithin(span time.Duration) (most int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, j := 0, 0; j < len(s.at); j++ {
		for s.at[j].Sub(s.at[i]) >= span {
			i++
		}
		most = max(most, j-i+1)
	}
	return most
}

func (s *callRecorder) handler(callTime time.Duration) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		s.mu.Lock()
		s.at = append(s.at, time.Now())
		s.mu.Unlock()
		time.Sleep(callTime)
		return handleOne(ctx, appendBang, r, e)
	})
}

// Two nodes share a rate limit, and together handle records at that rate, whether their handlers are fast or slow.
func TestRateLimitIsSharedByNodes(t *testing.T) {
	tier.Slow(t)
	for _, takes := range []time.Duration{0, 150 * time.Millisecond} {
		for _, rate := range []float64{1, 200, 20_000} { // records per second
			t.Run(fmt.Sprint(takes, rate), func(t *testing.T) {
				if takes > 0 && rate > 1000 {
					t.Skip("the handlers are not that many")
				}
				synctest.Test(t, func(t *testing.T) { testRate(t, takes, rate) })
			})
		}
	}
}

func testRate(t *testing.T, takes time.Duration, rate float64) {
	r := newTestRig(t)
	b := datapath.NewBudget(0)
	tap := r.outlet("tap", b, "", "map")
	m := newMemorySink()
	sink, _ := r.sink("sink", m)
	var s callRecorder
	for i := range 2 {
		id := topology.NodeID(fmt.Sprint("n", i))
		mid := r.outlet("map", b, "", "sink")
		in := r.inlet(InletConfig{Role: "map", Handler: s.handler(takes), Outlet: mid, Budget: b})
		in.SetRate(datapath.Rate{PerSecond: rate / 2})
		r.linkFrom(id, mid, "map", "sink", sink, "n9")
		r.link(tap, "tap", "map", in, id)
	}
	n := min(int(10*rate), 10_000)
	began := time.Now()
	_, done := r.source(tap, b, &numberedReader{n: n})
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	want := float64(n-2) / rate // the first record of each node is free
	if took := time.Since(began).Seconds(); took < 0.95*want || took > 1.05*want+takes.Seconds() {
		t.Errorf("%d records at %v a second took %v s", n, rate, took)
	}
	if most, may := s.maxWithin(time.Second), int(rate*1.02)+2; most > may {
		t.Errorf("%d records within a second, at %v a second", most, rate)
	}
	m.check(t, n, withBang)
	r.stop()
}

// blockReader is a Reader of records that have several lines.
type blockReader struct{ numberedReader }

func (r *blockReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	r.at++
	return stream.Out{Body: fmt.Appendf(nil, "%d\na\nb\nc\nd", r.at)}, stream.Position("m"), nil
}

// If the rate limit counts lines, a block is taken as a unit, and the inlet is then throttled for all its lines.
func TestRateOfLines(t *testing.T) {
	for _, lines := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestRig(t)
			b := datapath.NewBudget(0)
			tap := r.outlet("tap", b, "", "map")
			var s callRecorder
			in := r.inlet(InletConfig{Role: "map", Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.at = append(s.at, time.Now())
				return nil
			}), Outlet: r.outlet("map", b, ""), Budget: b})
			in.SetRate(datapath.Rate{PerSecond: 10, Lines: lines})
			r.link(tap, "tap", "map", in, "n1")
			began := time.Now()
			_, done := r.source(tap, b, &blockReader{numberedReader{n: 100}})
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			want := 10 * time.Second
			if lines {
				want *= 5
			}
			if took := time.Since(began); took < want*9/10 || took > want*11/10 {
				t.Errorf("100 blocks of 5 lines, lines %v, at 10 a second took %v, not %v", lines, took, want)
			}
			r.stop()
		})
	}
}

// Records that wait for the rate limit stay with their sender, and proceed immediately when the limit is raised.
func TestRateChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		var s callRecorder
		in := r.inlet(InletConfig{Role: "map", Handler: s.handler(0), Outlet: mid, Budget: b})
		in.SetRate(datapath.Rate{PerSecond: 1. / 3600})
		m := newMemorySink()
		sink, _ := r.sink("sink", m)
		r.link(mid, "map", "sink", sink, "n2")
		r.link(tap, "tap", "map", in, "n1")
		_, done := r.source(tap, b, &numberedReader{n: 1000})
		time.Sleep(2*time.Hour + time.Minute)
		if got := s.maxWithin(24 * time.Hour); got != 3 {
			t.Errorf("%d records in two hours at 1 an hour, want the first and 2", got)
		}
		if st := tap.Stats()[0]; st.Inflight > 4 {
			t.Errorf("%d records wait at the role, of which one an hour is taken", st.Inflight)
		}
		if !in.Stats().IsThrottled {
			t.Error("the inlet does not say that it rests")
		}
		in.SetRate(datapath.Rate{PerSecond: 100})
		began := time.Now()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 11*time.Second {
			t.Errorf("997 records at 100 a second took %v", took)
		}
		if in.Stats().IsThrottled {
			t.Error("the inlet rests though there is no record")
		}
		m.check(t, 1000, withBang)
		r.stop()
	})
}

// Records that have queued in a handler, as they do while a program loads, leave it at the rate.
func TestQueuedRecordsKeepTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate, records, loadingTime = 4, 40, 5 * time.Second
		r, b := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		var calls callRecorder
		loadedAt := time.Now().Add(loadingTime)
		in := r.inlet(InletConfig{Role: "map", Budget: b, Capacity: 64, Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			time.Sleep(time.Until(loadedAt))
			err := stream.PaceQueued(ctx, 1)
			calls.mu.Lock()
			defer calls.mu.Unlock()
			calls.at = append(calls.at, time.Now())
			return err
		})})
		in.SetRate(datapath.Rate{PerSecond: rate})
		tap := r.outlet("tap", b, "", "map")
		r.link(tap, "tap", "map", in, "n1")
		if _, done := r.source(tap, b, &numberedReader{n: records}); <-done != nil {
			t.Fatal("the source has failed")
		}
		if most, took := calls.maxWithin(time.Second), time.Since(loadedAt); most > rate+1 || took > records/rate*time.Second {
			t.Errorf("%d records took %v, with up to %d in a second, at a rate of %d", records, took, most, rate)
		}
	})
}
