package receive

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
)

// badInputReader is a numberedReader that reports bad input after its last record.
type badInputReader struct{ numberedReader }

func (r *badInputReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, position, err := r.numberedReader.Next(ctx)
	if err == io.EOF {
		err = stream.Poison(errors.New("x.csv is wrong"))
	}
	return out, position, err
}

// All records before the bad input have reached the sink when the source fails.
func TestSourceDrainsBeforeBadInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		m := newMemorySink()
		sink, _ := r.sink("sink", &delayedSink{m})
		b := datapath.NewBudget(0)
		o := r.outlet("tap", b, "", "sink")
		r.link(o, "tap", "sink", sink, "n1")
		_, done := r.source(o, b, &badInputReader{numberedReader{n: 5000}})
		if err := <-done; stream.ExitCode(err) != 65 || err.Error() != "x.csv is wrong" {
			t.Errorf("the source ends with %v", err)
		}
		m.check(t, 5000, identity)
		r.stop()
	})
}

// A source that fails reports its final low-water mark, even within the interval between two marks.
func TestSourceReportsFinalMarkOnBadInput(t *testing.T) {
	for range 20 { // without the final report, the outcome would depend on a select
		synctest.Test(t, func(t *testing.T) {
			r := newTestRig(t)
			sink, _ := r.sink("sink", newMemorySink())
			b := datapath.NewBudget(0)
			o := r.outlet("tap", b, "", "sink")
			r.link(o, "tap", "sink", sink, "n1")
			var last uint64
			s := send.NewSource(send.SourceConfig{
				ID: 1, Gen: 1, Reader: &badInputReader{numberedReader{n: 500}}, Outlet: o, Budget: b,
				OnLowWater: func(m wire.LowWater) { last = m.Next },
			})
			if err := s.Run(t.Context(), t.Context()); stream.ExitCode(err) != 65 || last != 500 {
				t.Errorf("the source ends with %v at mark %d, want 500", err, last)
			}
			r.stop()
		})
	}
}

// identicalReader is a Reader of identical records. It returns ErrGone for the first ones.
type identicalReader struct {
	numberedReader
	skipped int
}

func (r *identicalReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	_, at, err := r.numberedReader.Next(ctx)
	if err == nil && r.at <= r.skipped {
		err = stream.ErrGone
	}
	return stream.Out{Body: []byte("the same")}, at, err
}

// Records skipped with ErrGone keep their sequence numbers, so a sink does not mistake later records for duplicates.
func TestSkippedRecordsKeepTheirNumbers(t *testing.T) {
	for _, gather := range []*datapath.Assembly{nil, {Order: true}} {
		synctest.Test(t, func(t *testing.T) {
			out := newMemorySink()
			sink := testRole{sink: sinkhandler.New(sinkhandler.Config{Sink: out}), gather: gather}
			m := newTestCluster(t, "tap -> sink", map[string]testRole{"sink": sink})
			m.start("sink1")
			_, first := m.rig.source(m.tap, m.budget, &identicalReader{numberedReader{n: 10}, 0})
			if err := <-first; err != nil {
				t.Fatal(err)
			}
			_, second := m.rig.source(m.tap, m.budget, &identicalReader{numberedReader{n: 20}, 10})
			m.waitForSource(second)
			if n := out.bodies["the same"]; n != 20 {
				t.Errorf("%d records arrived, want 20", n)
			}
		})
	}
}
