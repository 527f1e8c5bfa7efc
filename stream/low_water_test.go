package stream

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream/wire"
)

// Of two marks the higher of one generation is kept, and of two generations that of the newer claim;
// how many sources are known is bounded, and a new one is never refused.
func TestMarks(t *testing.T) {
	ms := make(lowWaters)
	for i, tc := range []struct {
		m    wire.LowWater
		news bool
	}{
		{wire.LowWater{Gen: 1, Claim: 1, Next: 5}, true},
		{wire.LowWater{Gen: 1, Claim: 1, Next: 5}, false},
		{wire.LowWater{Gen: 1, Claim: 2, Next: 4}, false}, // a newer claim that began lower
		{wire.LowWater{Gen: 1, Claim: 1, Next: 6}, true},
		{wire.LowWater{Gen: 2, Claim: 2, Next: 0}, true},
		{wire.LowWater{Gen: 1, Claim: 1, Next: 9}, false}, // late
		{wire.LowWater{Gen: 2, Claim: 1, Next: 1}, true},
		{wire.LowWater{Gen: 3, Claim: 1, Next: 1}, true},
		{wire.LowWater{Gen: 2, Claim: 1, Next: 1}, false}, // both generations are known
	} {
		if got := ms.note(tc.m); got != tc.news {
			t.Errorf("%d: %+v is news: %v", i, tc.m, got)
		}
	}
	for gen := range uint64(2 * marksMax) {
		if !ms.note(wire.LowWater{Gen: 10 + gen, Claim: 2}) || len(ms[0]) > marksMax {
			t.Fatalf("generation %d of %d known ones", gen, len(ms[0]))
		}
	}
	for source := range uint64(2 * sourcesMax) {
		if !ms.note(wire.LowWater{Source: 1 + source, Next: 1}) || len(ms) > sourcesMax {
			t.Fatalf("source %d of %d known ones", source, len(ms))
		}
	}
}

// sluggish is a sink that takes its time.
type sluggish struct{ *memory }

func (p *sluggish) Write(ctx context.Context, rs []Record, seen Seen) error {
	time.Sleep(10 * time.Millisecond)
	return p.memory.Write(ctx, rs, seen)
}

// A tap that starts again goes on from what its peers know, under the same
// generation; nothing is lost, and nothing is there twice.
func TestSourceGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		m := newMemory()
		sink, h := r.sink("sink", &sluggish{m})
		const n = 50_000
		next, gen := uint64(0), uint64(99)
		var position Position
		reads := uint64(0)
		for life := 0; ; life++ {
			b := NewBudget(0)
			o := r.outlet("tap", b, "", "sink")
			l := r.link(o, "tap", "sink", sink, "n1")
			synctest.Wait()
			if known, ok := o.Known(77, gen); ok != (life > 0) || known.Gen != gen && ok || known.Next < next {
				t.Fatalf("life %d: %+v known, the log has %d", life, known, next)
			} else if ok {
				next, position = known.Next, known.Position
				if want := fmt.Sprint("record ", next-1); string(position) != want {
					t.Fatalf("life %d: at %d the position is %q", life, next, position)
				}
			}
			var last atomic.Uint64
			s := NewSource(SourceConfig{
				ID: 77, Gen: gen, Claim: uint64(life), Next: next, Position: position, Partition: "p", Outlet: o, Budget: b,
				Reader: &numbers{n: n, at: int(next)},
				OnLowWater: func(m wire.LowWater) {
					if m.Next < last.Load() || m.Claim != uint64(life) || m.Gen != gen {
						t.Errorf("life %d: mark %+v after %d", life, m, last.Load())
					}
					last.Store(m.Next)
				},
			})
			done := make(chan error, 1)
			go func() { done <- s.Run(r.ctx, r.ctx) }() // ended by its end, or by the fence
			if life < 3 {
				for last.Load() < next+5000 && !s.Stats().Done {
					time.Sleep(time.Millisecond)
				}
				s.fence()
			}
			err := <-done
			reads += s.Stats().Read
			synctest.Wait() // the last mark is there
			l.cut()
			<-l.drained
			if err == nil {
				if st := s.Stats(); !st.Done || last.Load() != n {
					t.Errorf("life %d: %+v, last mark %d", life, st, last.Load())
				}
				if next == n {
					break // it began at its end, and was done at once
				}
				continue
			}
			if !errors.Is(err, ErrFenced) {
				t.Fatal(err)
			}
		}
		if rep := m.check(t, n, same); rep != 0 {
			t.Errorf("%d are there twice", rep)
		}
		if st := h.Stats(); st.Records != n || reads-n < st.Duplicates {
			t.Errorf("%d read, sink: %+v", reads, st)
		}
		t.Logf("%d read of %d", reads, n)
		r.stop()
	})
}

// The low-water mark that says that all is acked was lost when it rose with the source's end.
func TestLastMarkTravels(t *testing.T) {
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			b := NewBudget(0)
			tap := r.outlet("tap", b, "", "sink")
			var last atomic.Uint64
			in := r.inlet(InletConfig{Role: "sink", Handler: drop, Budget: b, OnLowWater: func(m wire.LowWater) { last.Store(m.Next) }})
			r.link(tap, "tap", "sink", in, "n1")
			_, done := r.source(tap, b, &numbers{n: 1000})
			<-done
			time.Sleep(time.Second) // virtual
			if last.Load() != 1000 {
				t.Errorf("the last mark at the sink is %d, want 1000", last.Load())
			}
			r.stop()
		})
	}
}

// A mark never passes a record that is not acked, whatever was acked behind it.
func TestMarkStopsAtAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		release := make(chan struct{})
		in := r.inlet(InletConfig{Role: "map", Budget: b, Handler: Each(func(ctx context.Context, rec Record, _ Emitter) error {
			if rec.ID.Seq == 10 {
				hang(ctx, release)
			}
			return nil
		})})
		r.link(tap, "tap", "map", in, "n1")
		var mark atomic.Uint64
		s := NewSource(SourceConfig{ID: 1, Gen: 1, Partition: "test", Reader: &numbers{n: 5000}, Outlet: tap, Budget: b,
			OnLowWater: func(m wire.LowWater) { mark.Store(m.Next) }})
		done := make(chan error, 1)
		r.group.Go(func() { done <- s.Run(r.ctx, r.ctx) })
		time.Sleep(time.Minute)
		if st := s.Stats(); st.Acked != 4999 || mark.Load() != 10 {
			t.Errorf("%d of 5000 acked, all but the tenth, and the mark is %d", st.Acked, mark.Load())
		}
		close(release)
		if err := <-done; err != nil || mark.Load() != 5000 {
			t.Errorf("%v, at the end the mark is %d", err, mark.Load())
		}
		r.stop()
	})
}
