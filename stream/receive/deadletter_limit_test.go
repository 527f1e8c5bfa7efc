package receive

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
)

// A cheap role that is stopped at its first dead letter stores those of the records that it has taken, and holds the rest.
func TestStopIntake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, budget := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		var in *Inlet
		var taken, stored atomic.Uint64
		tap := r.outlet("tap", budget, "", "parse")
		in = r.inlet(InletConfig{
			Role: "parse", Budget: budget,
			Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
				taken.Add(1)
				return stream.Poison(errors.New("bad"))
			}),
			Dead: func(context.Context, stream.Letter) error {
				in.StopIntake()
				stored.Add(1)
				return nil
			},
		})
		r.link(tap, "tap", "parse", in, "n0")
		synctest.Wait()
		const records = 20_000
		r.source(tap, budget, &numberedReader{n: records})
		for stored.Load() == 0 {
			time.Sleep(time.Second) // virtual time
		}
		time.Sleep(time.Second)
		if taken.Load() > records/10 || stored.Load() != taken.Load() {
			t.Errorf("the role took %d records, and stored %d dead letters", taken.Load(), stored.Load())
		}
		if st := in.HaltStatus(r.ctx); st != (HaltStatus{Halt: datapath.HaltHolding}) || !in.Halted() {
			t.Errorf("got %+v, want an idle role that holds its queue", st)
		}
	})
}

func TestOnlyAdmittedDeadLettersAreStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, budget := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		var in *Inlet
		var offered, stored atomic.Uint64
		tap := r.outlet("tap", budget, "", "call")
		in = r.inlet(InletConfig{
			Role: "call", Budget: budget, Capacity: 16,
			Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
				time.Sleep(time.Second + time.Duration(rec.ID.Seq)*time.Millisecond)
				return errors.New("bad")
			}),
			AdmitDeadLetter: func(_ stream.Letter, mayReject bool) bool {
				in.StopIntake()
				return offered.Add(1) == 1 || !mayReject
			},
			Dead: func(context.Context, stream.Letter) error { stored.Add(1); return nil },
		})
		r.link(tap, "tap", "call", in, "n0")
		r.source(tap, budget, &numberedReader{n: 8})
		if time.Sleep(time.Minute); stored.Load() != 1 { // virtual time
			t.Errorf("the role stored %d dead letters, want 1", stored.Load())
		}
	})
}
