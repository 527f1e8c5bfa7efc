package stream

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"weir/stream/wire"
)

// wrongInput is a Reader whose input is wrong behind the numbered records.
type wrongInput struct{ numbers }

func (r *wrongInput) Next(ctx context.Context) (Out, Position, error) {
	out, position, err := r.numbers.Next(ctx)
	if err == io.EOF {
		err = Poison(errors.New("x.csv is wrong"))
	}
	return out, position, err
}

// All records before a wrong one are at the sink when the source fails.
func TestSourceOfWrongInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		m := newMemory()
		sink, _ := r.sink("sink", &sluggish{m})
		b := NewBudget(0)
		o := r.outlet("tap", b, "", "sink")
		r.link(o, "tap", "sink", sink, "n1")
		_, done := r.source(o, b, &wrongInput{numbers{n: 5000}})
		if err := <-done; ExitCode(err) != 65 || err.Error() != "x.csv is wrong" {
			t.Errorf("the source ends with %v", err)
		}
		m.check(t, 5000, same)
		r.stop()
	})
}

// A source that fails reports how far its records are acked, also within the pause between two marks.
func TestLastMarkOfWrongInput(t *testing.T) {
	for range 20 { // Without the last report, a select decides by chance.
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			sink, _ := r.sink("sink", newMemory())
			b := NewBudget(0)
			o := r.outlet("tap", b, "", "sink")
			r.link(o, "tap", "sink", sink, "n1")
			var last uint64
			s := NewSource(SourceConfig{
				ID: 1, Gen: 1, Reader: &wrongInput{numbers{n: 500}}, Outlet: o, Budget: b,
				OnLowWater: func(m wire.LowWater) { last = m.Next },
			})
			if err := s.Run(t.Context(), t.Context()); ExitCode(err) != 65 || last != 500 {
				t.Errorf("the source ends with %v at mark %d, want 500", err, last)
			}
			r.stop()
		})
	}
}

// equals is a Reader of records that look the same. The first ones are gone.
type equals struct {
	numbers
	gone int
}

func (r *equals) Next(ctx context.Context) (Out, Position, error) {
	_, at, err := r.numbers.Next(ctx)
	if err == nil && r.at <= r.gone {
		err = ErrGone
	}
	return Out{Body: []byte("the same")}, at, err
}

// Records that are gone keep their numbers. So a sink does not take those after them for records that it has.
func TestGoneRecords(t *testing.T) {
	for _, gather := range []*Gather{nil, {Order: true}} {
		synctest.Test(t, func(t *testing.T) {
			out := newMemory()
			sink := role{sink: NewSinkHandler(SinkHandlerConfig{Sink: out}), gather: gather}
			m := newTeam(t, "tap -> sink", map[string]role{"sink": sink})
			m.start("sink1")
			_, first := m.r.source(m.tap, m.budget, &equals{numbers{n: 10}, 0})
			if err := <-first; err != nil {
				t.Fatal(err)
			}
			_, second := m.r.source(m.tap, m.budget, &equals{numbers{n: 20}, 10})
			m.finish(second)
			if n := out.bodies["the same"]; n != 20 {
				t.Errorf("%d records arrived, want 20", n)
			}
		})
	}
}
