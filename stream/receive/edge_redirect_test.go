package receive

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// Wherever the records of a closed edge are waiting, they reach the open edges, are acked, and release their memory.
func TestRedirect(t *testing.T) {
	stuck := stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
		<-ctx.Done()
		return ctx.Err()
	})
	refuses := stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
		return stream.Retry(time.Hour, errors.New("not now"))
	})
	for name, tt := range map[string]struct {
		handler stream.Handler
		sever   bool
		send    topology.Send
	}{
		"on a link":         {handler: stuck},
		"of an ended link":  {handler: stuck, sever: true},
		"awaiting a retry":  {handler: refuses},
		"of a role's split": {handler: stuck, sever: true, send: topology.SendSplit},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const n = 1000
				r := newTestRig(t)
				defer r.stop()
				b := datapath.NewBudget(0)
				tap := r.outlet("tap", b, tt.send, "old")
				link := r.link(tap, "tap", "old", r.inlet(InletConfig{Role: "old", Handler: tt.handler, Capacity: 8}), "n1")
				s, _ := r.source(tap, b, &numberedReader{n: n})
				time.Sleep(time.Second)
				if tt.sever {
					link.sever()
					synctest.Wait()
				}
				tap.Revise([]topology.Edge{{From: "tap", To: "a"}, {From: "tap", To: "b"}}, tt.send)
				tap.Redirect(tap.Closing()[0])
				got := newMemorySink()
				for _, role := range []string{"a", "b"} {
					in, _ := r.sink(role, statelessSink{got})
					r.link(tap, "tap", role, in, topology.NodeID(role))
				}
				time.Sleep(time.Minute)
				link.sever() // until it closes, the old link pins the batches that it is writing
				synctest.Wait()
				want := n
				if tt.send == topology.SendSplit {
					want = 0
				}
				if twice := got.check(t, n, identity); twice != want {
					t.Errorf("%d records reached both sinks, want %d", twice, want)
				}
				if !s.Stats().Done || len(tap.Closing()) > 0 || b.Memory.Used.Load() != 0 {
					t.Errorf("the source has %+v, the edges %v have records, and %d bytes are held", s.Stats(), tap.Closing(), b.Memory.Used.Load())
				}
			})
		})
	}
}

// statelessSink lets several roles write to one sink without treating each other's records as duplicates.
type statelessSink struct{ stream.Sink }

func (statelessSink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

func TestRedirectLeavesWhatCannotMove(t *testing.T) {
	for name, tt := range map[string]struct {
		port  string
		route topology.Route
	}{
		"another port": {port: "other"},
		"a key":        {route: topology.Route{Owners: new(topology.Owners)}},
		"a trail":      {route: topology.Route{SequencePath: topology.SequencePath{ForkPath: 1}}},
		"a lossy edge": {route: topology.Route{Lossy: topology.LossyNewest}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestRig(t)
			defer r.stop()
			b := datapath.NewBudget(0)
			tap := r.outlet("tap", b, "", "old")
			in, _ := r.sink("old", newMemorySink())
			in.Pause(true)
			r.link(tap, "tap", "old", in, "n1")
			r.source(tap, b, &numberedReader{n: 1})
			time.Sleep(time.Second)
			open := topology.Edge{From: "tap", Port: tt.port, To: "new"}
			tap.Route(map[topology.Edge]topology.Route{open: tt.route})
			tap.Revise([]topology.Edge{open}, "")
			tap.Redirect(tap.Closing()[0])
			if len(tap.Closing()) == 0 {
				t.Errorf("%s: the record has moved", name)
			}
		})
	}
}
