package stream

import (
	"context"
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/topology"
)

// starts notes when a handler was given its records.
type starts struct {
	mu sync.Mutex
	at []time.Time
}

// most is how many records were handled within any span.
func (s *starts) most(span time.Duration) (most int) {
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

func (s *starts) handler(takes time.Duration) Handler {
	return Each(func(ctx context.Context, r Record, e Emitter) error {
		s.mu.Lock()
		s.at = append(s.at, time.Now())
		s.mu.Unlock()
		time.Sleep(takes)
		return shout.(each)(ctx, r, e)
	})
}

// Two nodes share a rate, and handle as many records together as it says, whether their handlers are fast or slow.
func TestRate(t *testing.T) {
	tier.Slow(t)
	for _, takes := range []time.Duration{0, 150 * time.Millisecond} {
		for _, rate := range []float64{1, 200, 20_000} { // a second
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
	r := newRig(t)
	b := NewBudget(0)
	tap := r.outlet("tap", b, "", "map")
	m := newMemory()
	sink, _ := r.sink("sink", m)
	var s starts
	for i := range 2 {
		id := topology.NodeID(fmt.Sprint("n", i))
		mid := r.outlet("map", b, "", "sink")
		in := r.inlet(InletConfig{Role: "map", Handler: s.handler(takes), Outlet: mid, Budget: b})
		in.SetRate(Rate{PerSecond: rate / 2})
		r.linkFrom(id, mid, "map", "sink", sink, "n9")
		r.link(tap, "tap", "map", in, id)
	}
	n := min(int(10*rate), 10_000)
	began := time.Now()
	_, done := r.source(tap, b, &numbers{n: n})
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	want := float64(n-2) / rate // the first of each node is free
	if took := time.Since(began).Seconds(); took < 0.95*want || took > 1.05*want+takes.Seconds() {
		t.Errorf("%d records at %v a second took %v s", n, rate, took)
	}
	if most, may := s.most(time.Second), int(rate*1.02)+2; most > may {
		t.Errorf("%d records within a second, at %v a second", most, rate)
	}
	m.check(t, n, shouted)
	r.stop()
}

// blocks is a Reader of records of several lines.
type blocks struct{ numbers }

func (r *blocks) Next(context.Context) (Out, Position, error) {
	if r.at == r.n {
		return Out{}, nil, io.EOF
	}
	r.at++
	return Out{Body: fmt.Appendf(nil, "%d\na\nb\nc\nd", r.at)}, Position("m"), nil
}

// Where lines count, a block is taken whole and followed by a rest for all its lines.
func TestRateOfLines(t *testing.T) {
	for _, lines := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			b := NewBudget(0)
			tap := r.outlet("tap", b, "", "map")
			var s starts
			in := r.inlet(InletConfig{Role: "map", Handler: Each(func(ctx context.Context, r Record, e Emitter) error {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.at = append(s.at, time.Now())
				return nil
			}), Outlet: r.outlet("map", b, ""), Budget: b})
			in.SetRate(Rate{PerSecond: 10, Lines: lines})
			r.link(tap, "tap", "map", in, "n1")
			began := time.Now()
			_, done := r.source(tap, b, &blocks{numbers{n: 100}})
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

// What waits for the rate stays with its sender, and goes at once when the rate is raised.
func TestRateChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		var s starts
		in := r.inlet(InletConfig{Role: "map", Handler: s.handler(0), Outlet: mid, Budget: b})
		in.SetRate(Rate{PerSecond: 1. / 3600})
		m := newMemory()
		sink, _ := r.sink("sink", m)
		r.link(mid, "map", "sink", sink, "n2")
		r.link(tap, "tap", "map", in, "n1")
		_, done := r.source(tap, b, &numbers{n: 1000})
		time.Sleep(2*time.Hour + time.Minute)
		if got := s.most(24 * time.Hour); got != 3 {
			t.Errorf("%d records in two hours at 1 an hour, want the first and 2", got)
		}
		if st := tap.Stats()[0]; st.Inflight > 4 {
			t.Errorf("%d records wait at the role, of which one an hour is taken", st.Inflight)
		}
		if !in.Stats().Rests {
			t.Error("the inlet does not say that it rests")
		}
		in.SetRate(Rate{PerSecond: 100})
		began := time.Now()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 11*time.Second {
			t.Errorf("997 records at 100 a second took %v", took)
		}
		if in.Stats().Rests {
			t.Error("the inlet rests though there is no record")
		}
		m.check(t, 1000, shouted)
		r.stop()
	})
}
