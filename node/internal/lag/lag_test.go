package lag

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/stream"
	"weir/stream/send"
	"weir/stream/wire"
)

// fakeQueue is an input of entries, with the lag gauge of its partition. A position is the number of entries before it.
type fakeQueue struct {
	Gauge
	entries, acked int64
	finite         bool
	err            error
}

// simulate advances the clock. In each second, some entries arrive and some are acked.
func (q *fakeQueue) simulate(seconds int, arrivals, acks int64) {
	for range seconds {
		time.Sleep(time.Second)
		if q.entries, q.acked = q.entries+arrivals, q.acked+acks; acks > 0 {
			q.RecordAck(wire.LowWater{Gen: 1, Next: uint64(q.acked), Position: strconv.AppendInt(nil, q.acked, 10)})
		}
	}
}

func (q *fakeQueue) measureNow() (api.Lag, string) {
	_ = q.Measure(state.Claim{Gen: 1, Position: []byte("1")}, func(at stream.Position) (stream.Lag, error) { // status returns the error
		acked, _ := strconv.ParseInt(string(at), 10, 64)
		lag := stream.Lag{Unit: stream.LagEntries, Behind: q.entries - acked}
		if q.finite {
			lag.Total = q.entries
		}
		return lag, q.err
	})
	return q.Status(send.SourceStats{}, false)
}

func TestLagTrend(t *testing.T) {
	for name, c := range map[string]struct {
		entries, come, acks int64
		finite, once        bool
		want                string
		far                 bool
	}{
		"fast":             {entries: 5000, come: 1000, acks: 1000, want: "5,000 entries behind"},
		"fast, asked once": {entries: 5000, come: 1000, acks: 1000, once: true, want: "5,000 entries behind"},
		"a few wait":       {entries: 3, want: "3 entries behind"},
		"stalled":          {entries: 500, want: "500 entries behind", far: true},
		"falls behind":     {come: 100, acks: 10, want: "1,080 entries behind, and falls further behind by 90 entries a second", far: true},
		"catches up":       {entries: 1120, come: 10, acks: 20, want: "1,000 entries behind, and catches up in 1m40s", far: true},
		"finite":           {entries: 1240, acks: 20, finite: true, once: true, want: "19 % done with 1,240 entries, 50s left", far: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			q := &fakeQueue{entries: c.entries, finite: c.finite}
			q.RecordAck(wire.LowWater{Gen: 1})
			for range 12 {
				if !c.once {
					q.measureNow()
				}
				q.simulate(1, c.come, c.acks)
			}
			if lag, _ := q.measureNow(); lag.Text() != c.want || lag.Far != c.far {
				t.Errorf("%s: %s, far %v; want %s, far %v", name, lag.Text(), lag.Far, c.want, c.far)
			}
		})
	}
}

func TestLagWhileServerIsUnreachable(t *testing.T) {
	q := &fakeQueue{entries: 7, err: errors.New("away")}
	if lag, why := q.measureNow(); lag.Known() || why != "away" {
		t.Errorf("before any answer: %+v, %q", lag, why)
	}
	q.err = nil
	if lag, why := q.measureNow(); lag.Behind != 7 || lag.Old || why != "" {
		t.Errorf("with an answer: %+v, %q", lag, why)
	}
	q.entries, q.err = 0, errors.New("away")
	if lag, why := q.measureNow(); lag.Behind != 7 || !lag.Old || why != "away" {
		t.Errorf("after an answer: %+v, %q", lag, why)
	}
}

// Lag is not measured unless it is requested, and a hung tap delays only the report that started its round.
func TestHungTapDelaysOnlyOneReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 200 * time.Millisecond
		rounds := make(chan struct{}, 10) // more capacity than the test can use
		m := NewMeter()
		go m.Run(t.Context(), func(ctx context.Context) error { // runs until the test ends
			rounds <- struct{}{}
			<-ctx.Done()
			return ctx.Err()
		})
		for i, step := range []struct {
			after, waits time.Duration
			rounds       int
		}{{time.Hour, patience, 1}, {time.Second, 0, 1}, {RoundTimeout, patience, 2}} {
			time.Sleep(step.after)
			began := time.Now()
			MeasureAll([]*Meter{m, nil}, time.Second, patience)
			if took := time.Since(began); took != step.waits || len(rounds) != step.rounds {
				t.Errorf("report %d waited %s after %d rounds, want %s after %d", i, took, len(rounds), step.waits, step.rounds)
			}
		}
	})
}

// Records in the object that a sink is filling do not count as a backlog, unless much more input is unread.
func TestLagInFlight(t *testing.T) {
	for read, want := range map[uint64]bool{0: false, 100: false, 490: true} {
		q := &fakeQueue{entries: 500}
		q.RecordAck(wire.LowWater{Gen: 1})
		q.measureNow()
		if got := q.IsLagInFlight(send.SourceStats{Read: read, Lines: read}); got != want {
			t.Errorf("%d of 500 entries are read: in flight is %v", read, got)
		}
		q.RecordAck(wire.LowWater{Gen: 1, Next: read})
		if got := q.IsLagInFlight(send.SourceStats{Read: read, Acked: read, Lines: read}); got != want {
			t.Errorf("%d of 500 entries are acked since the measurement: in flight is %v", read, got)
		}
	}
}

// The summary of a run requests a status after its node has stopped.
func TestNobodyWaitsForAStoppedLagMeter(t *testing.T) {
	m := NewMeter()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	m.Run(ctx, nil)
	if m.request(0, time.Second) != nil {
		t.Error("got a round to wait for, want none")
	}
}
