package receive

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// spacedReader is an endlessReader that pauses before each record.
type spacedReader struct {
	endlessReader
	gap time.Duration
}

func (r *spacedReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	time.Sleep(r.gap) // virtual time
	return r.endlessReader.Next(ctx)
}

// fsyncSink is a sink that takes a millisecond for each Write.
type fsyncSink struct {
	discardSink
	writes atomic.Int64
}

func (s *fsyncSink) Write(context.Context, []stream.Record, stream.Seen) error {
	s.writes.Add(1)
	time.Sleep(time.Millisecond) // virtual time
	return nil
}

func TestLingerCoalescesFastWrites(t *testing.T) {
	const linger = 10 * time.Millisecond
	for _, c := range []struct {
		name        string
		records     uint64
		gap         time.Duration
		least, most int64         // number of Writes
		ackedWithin time.Duration // after the last record
	}{
		{"a quick flow shares Writes", 2000, 100 * time.Microsecond, 20, 24, linger + 3*time.Millisecond},
		{"so does a steady one", 1000, time.Millisecond, 100, 104, linger + 3*time.Millisecond},
		{"a slow one is not delayed", 200, 12 * time.Millisecond, 200, 200, 1500 * time.Microsecond},
		{"nor is a flood", 20_000, time.Microsecond, 15, 40, linger + 3*time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, b, sink := newTestRig(t), datapath.NewBudget(0), new(fsyncSink)
			defer r.stop()
			tap := r.outlet("tap", b, topology.Send(""), "sink")
			r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: sinkhandler.New(sinkhandler.Config{Sink: sink}), Serial: true, Linger: linger}), "n1")
			source, _ := r.source(tap, b, &spacedReader{endlessReader{numberedReader{n: int(c.records)}}, c.gap})
			time.Sleep(time.Duration(c.records)*c.gap + c.ackedWithin)
			if acked, writes := source.Stats().Acked, sink.writes.Load(); acked != c.records || writes < c.least || writes > c.most {
				t.Errorf("%s: %d of %d records are acked after %d Writes, want %d to %d", c.name, acked, c.records, writes, c.least, c.most)
			}
		})
	}
}

// lockstepReader is an endlessReader that returns a record only when the sink has written all earlier ones.
type lockstepReader struct {
	endlessReader
	sink *fsyncSink
}

func (r *lockstepReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for r.sink.writes.Load() < int64(r.at) && ctx.Err() == nil {
		time.Sleep(250 * time.Microsecond) // virtual time
	}
	return r.endlessReader.Next(ctx)
}

func TestLingerSparesASenderThatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 1000
		r, b, sink := newTestRig(t), datapath.NewBudget(0), new(fsyncSink)
		defer r.stop()
		tap := r.outlet("tap", b, topology.Send(""), "sink")
		handler := sinkhandler.New(sinkhandler.Config{Sink: sink})
		r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: handler, Serial: true, Linger: 10 * time.Millisecond}), "n1")
		source, _ := r.source(tap, b, &lockstepReader{endlessReader{numberedReader{n: records}}, sink})
		time.Sleep(records * 1100 * time.Microsecond)
		if acked := source.Stats().Acked; acked != records {
			t.Errorf("%d of %d records are acked", acked, records)
		}
	})
}
