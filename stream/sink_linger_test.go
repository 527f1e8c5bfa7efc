package stream

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// spacedReader is an endlessReader that pauses before each record.
type spacedReader struct {
	endlessReader
	gap time.Duration
}

func (r *spacedReader) Next(ctx context.Context) (Out, Position, error) {
	time.Sleep(r.gap) // virtual time
	return r.endlessReader.Next(ctx)
}

// fsyncSink is a sink that takes a millisecond for each Write.
type fsyncSink struct {
	discardSink
	writes atomic.Int64
}

func (s *fsyncSink) Write(context.Context, []Record, Seen) error {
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
		{"a slow one is not delayed", 200, 2 * time.Millisecond, 200, 200, 1500 * time.Microsecond},
		{"nor is a flood", 20_000, time.Microsecond, 15, 40, linger + 3*time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, b, sink := newTestRig(t), NewBudget(0), new(fsyncSink)
			defer r.stop()
			tap := r.outlet("tap", b, topology.Send(""), "sink")
			r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: NewSinkHandler(SinkHandlerConfig{Sink: sink}), Serial: true, Linger: linger}), "n1")
			source, _ := r.source(tap, b, &spacedReader{endlessReader{numberedReader{n: int(c.records)}}, c.gap})
			time.Sleep(time.Duration(c.records)*c.gap + c.ackedWithin)
			if acked, writes := source.Stats().Acked, sink.writes.Load(); acked != c.records || writes < c.least || writes > c.most {
				t.Errorf("%s: %d of %d records are acked after %d Writes, want %d to %d", c.name, acked, c.records, writes, c.least, c.most)
			}
		})
	}
}
