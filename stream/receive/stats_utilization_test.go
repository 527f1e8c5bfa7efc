package receive

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
)

// timedReader is a Reader that takes some time for each record, either because reading is slow or because it waits for
// input.
type timedReader struct {
	readTime time.Duration
	starved  bool // the time is spent waiting for input
}

func (r timedReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.starved {
		defer stream.Starved(ctx)()
	}
	select {
	case <-time.After(r.readTime):
		return stream.Out{Body: []byte("x")}, nil, nil
	case <-ctx.Done():
		return stream.Out{}, nil, ctx.Err()
	}
}
func (timedReader) Done(stream.Position, error) {}
func (timedReader) Close() error                { return nil }

// timedSink is a Sink whose Write takes a fixed time per record.
type timedSink struct {
	discardSink
	writeTime time.Duration
}

func (s timedSink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	time.Sleep(s.writeTime * time.Duration(len(rs)))
	return nil
}

// The slowest role is busy. The roles upstream of it are blocked, and those downstream are idle.
func TestTimes(t *testing.T) {
	tier.Slow(t)
	const period = 20 * time.Second
	for name, tt := range map[string]struct {
		tap             timedReader
		work, write     time.Duration
		outputs         int
		first, mid, end string
	}{
		"a slow role":    {timedReader{readTime: time.Millisecond}, 20 * time.Millisecond, 0, 1, "blocked", "busy", "idle"},
		"a slow sink":    {timedReader{readTime: time.Millisecond}, time.Millisecond, 10 * time.Millisecond, 1, "blocked", "idle", "busy"},
		"many outputs":   {timedReader{readTime: time.Millisecond}, time.Millisecond, time.Millisecond, 1000, "blocked", "blocked", "busy"},
		"a slow tap":     {timedReader{readTime: 100 * time.Millisecond}, time.Millisecond, 0, 1, "busy", "idle", "idle"},
		"a quiet source": {timedReader{100 * time.Millisecond, true}, time.Millisecond, 0, 1, "idle", "idle", "idle"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, b := newTestRig(t), datapath.NewBudget(0)
				tap, out := r.outlet("tap", b, "", "work"), r.outlet("work", b, "", "sink")
				work := r.inlet(InletConfig{Role: "work", Outlet: out, Budget: b, Capacity: 4,
					Handler: stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
						time.Sleep(tt.work)
						for range tt.outputs {
							if err := e.Emit(ctx, rec.Out); err != nil {
								return err
							}
						}
						return nil
					})})
				sink, _ := r.sink("sink", timedSink{writeTime: tt.write})
				r.link(tap, "tap", "work", work, "n1")
				r.link(out, "work", "sink", sink, "n2")
				r.source(tap, b, tt.tap)
				time.Sleep(period)
				before := []datapath.Times{tap.Times(), work.Times(), sink.Times()}
				time.Sleep(period)
				after := []datapath.Times{tap.Times(), work.Times(), sink.Times()}
				r.stop()
				for i, want := range []string{tt.first, tt.mid, tt.end} {
					a, b := after[i], before[i]
					got := map[string]time.Duration{"busy": a.Busy - b.Busy, "blocked": a.Blocked - b.Blocked, "idle": a.Idle - b.Idle}
					all := period * time.Duration(a.Handlers)
					if sum := got["busy"] + got["blocked"] + got["idle"]; sum != all {
						t.Errorf("role %d: the times sum up to %v, want %v", i, sum, all)
					}
					if got[want] < all*3/4 {
						t.Errorf("role %d: %v of %v, want it %s", i, got, all, want)
					}
				}
			})
		})
	}
}
