package receive

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
)

// A record whose link closes each time before its failure is reported must not be retried forever.
func TestFailuresOutliveLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		var tries []int
		began, ended := make(chan struct{}), make(chan struct{})
		in := r.inlet(InletConfig{Role: "sink", Budget: b, Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			tries = append(tries, rec.Attempt)
			began <- struct{}{}
			<-ended
			return errors.New("it hangs")
		})})
		l := r.link(tap, "tap", "sink", in, "n1")
		r.source(tap, b, &numberedReader{n: 1})
		for range 2 {
			<-began
			l.sever()
			<-l.drained
			ended <- struct{}{}
			synctest.Wait()
			l = r.link(tap, "tap", "sink", in, "n1")
		}
		<-began
		ended <- struct{}{}
		if why := <-r.failed; !slices.Equal(tries, []int{1, 2, 3}) {
			t.Errorf("attempts %v, then: %s", tries, why)
		}
		r.stop()
	})
}

// A nacked record that waits for another node must not block the records for the node that is free.
func TestNackedRecordDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		release := make(chan struct{})
		hung := r.inlet(InletConfig{Role: "map", Budget: b, Capacity: 1,
			Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
				hang(ctx, release)
				return nil
			})})
		var handled atomic.Int64
		free := r.inlet(InletConfig{Role: "map", Budget: b, Capacity: 4,
			Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
				time.Sleep(time.Millisecond)
				handled.Add(1)
				if rec.Attempt == 1 && rec.ID.Seq%300 == 299 {
					return errors.New("once")
				}
				return nil
			})})
		r.link(tap, "tap", "map", free, "n1")
		r.link(tap, "tap", "map", hung, "n2")
		_, done := r.source(tap, b, &trickleReader{n: 3000, interval: time.Millisecond})
		time.Sleep(time.Minute)
		if n := handled.Load(); n < 2900 {
			t.Errorf("the node that is free got %d of 3000 records", n)
		}
		close(release)
		<-done
		r.stop()
	})
}
