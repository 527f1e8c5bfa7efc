package receive

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
)

// A handler that reuses its header map must not change an earlier output.
func TestHeadersAreCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		in := r.inlet(InletConfig{Role: "map", Budget: b, Outlet: mid, Handler: stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
			h := make(map[string]string)
			for i := range 3 {
				h["i"] = fmt.Sprint(i)
				if err := e.Emit(ctx, stream.Out{Body: fmt.Append(nil, i), Header: h}); err != nil {
					return err
				}
			}
			return nil
		})})
		end := r.inlet(InletConfig{Role: "sink", Budget: b, Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			if rec.Header["i"] != string(rec.Body) {
				t.Errorf("output %s has the header %v", rec.Body, rec.Header)
			}
			return nil
		})})
		r.link(tap, "tap", "map", in, "n1")
		r.link(mid, "map", "sink", end, "n2")
		_, done := r.source(tap, b, &numberedReader{n: 1})
		<-done
		r.stop()
	})
}

// An Emit that fails loses the previous, held-back output. The record must not be acked without that output, even if
// the handler tries again and returns nil.
func TestFailedEmitNacksRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		m := newMemorySink()
		sink, _ := r.sink("sink", m)
		in := r.inlet(InletConfig{Role: "map", Budget: b, Outlet: mid, Handler: stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
			if err := e.Emit(ctx, stream.Out{Body: []byte("one")}); err != nil {
				return err
			}
			for { // until the second output is accepted
				short, cancel := context.WithTimeout(ctx, time.Second)
				err := e.Emit(short, stream.Out{Body: []byte("two")})
				cancel()
				if err == nil || ctx.Err() != nil {
					return err
				}
			}
		})})
		r.link(tap, "tap", "map", in, "n1")
		_, done := r.source(tap, b, &numberedReader{n: 1})
		time.Sleep(1500 * time.Millisecond) // the first Emit has failed by now
		r.link(mid, "map", "sink", sink, "n2")
		<-done
		if m.bodies["one"] == 0 || m.bodies["two"] == 0 {
			t.Errorf("acked end to end, and at the sink is %v", m.bodies)
		}
		r.stop()
	})
}
