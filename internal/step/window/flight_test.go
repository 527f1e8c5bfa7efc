package window

import (
	"testing"
	"time"

	contract "weir/internal/state"
	"weir/internal/step/aggregate"
)

// flightRig has two partitions of the tap in, and windows that are idle after two seconds.
func flightRig(t *testing.T) *rig {
	r := newRig(t, aggregate.Window{Size: time.Minute, Idle: 2 * time.Second}, nil)
	for source := range uint64(2) {
		r.in.Partitions = append(r.in.Partitions, Partition{Source: source + 1, Legs: []Leg{{"in", "w", source + 1}}})
	}
	return r
}

// flows lets time pass in which the first partition has read so many records, of which none is acked, and so many have arrived.
func (r *rig) flows(d time.Duration, read, arrived uint64, blocked bool) {
	for range d / stallMax {
		r.event.Flow = &Flow{
			Asked:   r.event.Now,
			Heads:   []contract.Head{{Role: "in", Source: 1, Next: read, Blocked: blocked}},
			Cursors: []contract.Cursor{{Role: "w", Source: 1, Next: arrived}, {Role: "other", Source: 1, Next: read}},
		}
		r.wait(stallMax)
	}
}

func TestLinesInFlightAreNotIdle(t *testing.T) {
	for name, c := range map[string]struct {
		read    uint64
		blocked bool
	}{"in a step": {3, false}, "behind another branch": {2, true}} {
		t.Run(name, func(t *testing.T) {
			r := flightRig(t)
			r.at(from(1), 1, 2)
			r.at(from(2), 61, 62)
			r.flows(10*time.Second, c.read, 2, c.blocked)
			r.expect("")
			r.at(from(1), 3)
			r.flows(3*time.Second, 3, 3, false) // Acks that another sink holds do not matter.
			r.expect("0:3 60:2")
		})
	}
}

func TestAnIdlePartitionGetsLinesInFlight(t *testing.T) {
	r := flightRig(t)
	now := r.event.Now.Unix()
	r.at(from(1), now, now+1)
	r.flows(10*time.Second, 2, 2, false)
	r.flows(2*time.Minute, 3, 2, false)
	r.expect("")
}

func TestTimeInWhichATapIsBlockedIsNoSilence(t *testing.T) {
	r := flightRig(t)
	r.at(from(1), 1, 2)
	r.flows(10*time.Second, 2, 2, true)
	r.flows(time.Second, 2, 2, false)
	r.expect("")
	r.flows(2*time.Second, 2, 2, false)
	r.expect("0:2")
}

// A slow filter drops all lines, and always has some.
func TestDroppedLinesAreSilence(t *testing.T) {
	r := flightRig(t)
	r.at(from(1), 1, 2)
	for arrived := range uint64(5) {
		r.flows(time.Second, arrived+3, arrived+2, false)
	}
	r.expect("0:2")
}
