package window

import (
	"testing"
	"time"

	contract "weir/internal/state"
	"weir/internal/step/aggregate"
)

// newInFlightHarness returns a harness with two partitions of the tap "in", and an idle timeout of two seconds.
func newInFlightHarness(t *testing.T) *testHarness {
	r := newTestHarness(t, aggregate.Window{Size: time.Minute, Idle: 2 * time.Second}, nil)
	for source := range uint64(2) {
		r.in.Partitions = append(r.in.Partitions, Partition{Source: source + 1, Legs: []Leg{{"in", "w", source + 1}}})
	}
	return r
}

// waitWithFlow lets d pass. During that time the first partition reports the given numbers of records as read and as
// arrived, and none as acked.
func (r *testHarness) waitWithFlow(d time.Duration, read, arrived uint64, blocked bool) {
	for range d / maxIdleIncrement {
		r.event.Flow = &Flow{
			Asked:   r.event.Now,
			Heads:   []contract.SourceProgress{{Role: "in", Source: 1, Next: read, Blocked: blocked}},
			Cursors: []contract.RoleProgress{{Role: "w", Source: 1, Next: arrived}, {Role: "other", Source: 1, Next: read}},
		}
		r.wait(maxIdleIncrement)
	}
}

func TestLinesInFlightAreNotIdle(t *testing.T) {
	for name, c := range map[string]struct {
		read    uint64
		blocked bool
	}{"in a step": {3, false}, "behind another branch": {2, true}} {
		t.Run(name, func(t *testing.T) {
			r := newInFlightHarness(t)
			r.addAt(recordFrom(1), 1, 2)
			r.addAt(recordFrom(2), 61, 62)
			r.waitWithFlow(10*time.Second, c.read, 2, c.blocked)
			r.expect("")
			r.addAt(recordFrom(1), 3)
			r.waitWithFlow(3*time.Second, 3, 3, false) // Acks that another sink delays do not matter.
			r.expect("0:3 60:2")
		})
	}
}

func TestIdlePartitionHoldsWatermarkOnceLinesAreInFlight(t *testing.T) {
	r := newInFlightHarness(t)
	now := r.event.Now.Unix()
	r.addAt(recordFrom(1), now, now+1)
	r.waitWithFlow(10*time.Second, 2, 2, false)
	r.waitWithFlow(2*time.Minute, 3, 2, false)
	r.expect("")
}

func TestBackpressureDoesNotCountAsIdleTime(t *testing.T) {
	r := newInFlightHarness(t)
	r.addAt(recordFrom(1), 1, 2)
	r.waitWithFlow(10*time.Second, 2, 2, true)
	r.waitWithFlow(time.Second, 2, 2, false)
	r.expect("")
	r.waitWithFlow(2*time.Second, 2, 2, false)
	r.expect("0:2")
}

// A slow filter drops all lines, and always has some in flight.
func TestDroppedLinesCountAsIdleTime(t *testing.T) {
	r := newInFlightHarness(t)
	r.addAt(recordFrom(1), 1, 2)
	for arrived := range uint64(5) {
		r.waitWithFlow(time.Second, arrived+3, arrived+2, false)
	}
	r.expect("0:2")
}
