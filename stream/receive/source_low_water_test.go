package receive

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/stream/wire"
)

// delayedSink is a sink whose writes take some time.
type delayedSink struct{ *memorySink }

func (p *delayedSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	time.Sleep(10 * time.Millisecond)
	return p.memorySink.Write(ctx, rs, seen)
}

// A restarted tap resumes from the low-water mark that its peers know, in the same generation. Nothing is lost or
// duplicated.
func TestRestartedSourceResumesFromKnownMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		m := newMemorySink()
		sink, h := r.sink("sink", &delayedSink{m})
		const n = 50_000
		next, gen := uint64(0), uint64(99)
		var position stream.Position
		reads := uint64(0)
		for life := 0; ; life++ {
			b := datapath.NewBudget(0)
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
			s := send.NewSource(send.SourceConfig{
				ID: 77, Gen: gen, Claim: uint64(life), Next: next, Position: position, Partition: "p", Outlet: o, Budget: b,
				Reader: &numberedReader{n: n, at: int(next)},
				OnLowWater: func(m wire.LowWater) {
					if m.Next < last.Load() || m.Claim != uint64(life) || m.Gen != gen {
						t.Errorf("life %d: mark %+v after %d", life, m, last.Load())
					}
					last.Store(m.Next)
				},
			})
			done := make(chan error, 1)
			go func() { done <- s.Run(r.ctx, r.ctx) }() // exits at the end of the input, or when it is fenced
			if life < 3 {
				for last.Load() < next+5000 && !s.Stats().Done {
					time.Sleep(time.Millisecond)
				}
				wait.Notify(privateField(s, "fenced").Interface().(chan struct{})) // as if a receiver had rejected its claim
			}
			err := <-done
			reads += s.Stats().Read
			synctest.Wait() // wait for the last mark to arrive
			l.sever()
			<-l.drained
			if err == nil {
				if st := s.Stats(); !st.Done || last.Load() != n {
					t.Errorf("life %d: %+v, last mark %d", life, st, last.Load())
				}
				if next == n {
					break // the source started at the end of its input, and finished immediately
				}
				continue
			}
			if !errors.Is(err, send.ErrFenced) {
				t.Fatal(err)
			}
		}
		if rep := m.check(t, n, identity); rep != 0 {
			t.Errorf("%d are there twice", rep)
		}
		if st := h.Stats(); st.Records != n || reads-n < st.Duplicates {
			t.Errorf("%d read, sink: %+v", reads, st)
		}
		t.Logf("%d read of %d", reads, n)
		r.stop()
	})
}

// The final low-water mark, which says that all records are acked, must be sent even if it advances just as the source
// finishes.
func TestFinalMarkIsSent(t *testing.T) {
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			r := newTestRig(t)
			b := datapath.NewBudget(0)
			tap := r.outlet("tap", b, "", "sink")
			var last atomic.Uint64
			in := r.inlet(InletConfig{Role: "sink", Handler: discardHandler, Budget: b, OnLowWater: func(m wire.LowWater) { last.Store(m.Next) }})
			r.link(tap, "tap", "sink", in, "n1")
			_, done := r.source(tap, b, &numberedReader{n: 1000})
			<-done
			time.Sleep(time.Second) // virtual time
			if last.Load() != 1000 {
				t.Errorf("the last mark at the sink is %d, want 1000", last.Load())
			}
			r.stop()
		})
	}
}

// A low-water mark never passes an unacked record, even if later records are acked.
func TestMarkStopsAtAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		release := make(chan struct{})
		in := r.inlet(InletConfig{Role: "map", Budget: b, Handler: stream.Each(func(ctx context.Context, rec stream.Record, _ stream.Emitter) error {
			if rec.ID.Seq == 10 {
				hang(ctx, release)
			}
			return nil
		})})
		r.link(tap, "tap", "map", in, "n1")
		var mark atomic.Uint64
		s := send.NewSource(send.SourceConfig{ID: 1, Gen: 1, Partition: "test", Reader: &numberedReader{n: 5000}, Outlet: tap, Budget: b,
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
