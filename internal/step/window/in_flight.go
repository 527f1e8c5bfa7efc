package window

// This file tracks lines that are in flight between a tap and the role that aggregates them into time windows. The
// watermark normally waits for every partition of the tap. A partition that delivers nothing for an idle timeout is no
// longer waited for, but it must not count as idle if its lines are only delayed by a slow step. The code does no I/O.

import (
	"time"

	contract "weir/internal/state"
)

// Flow is a snapshot of a pipeline's progress, polled from its nodes. Its Heads say how far each source has been read,
// and its Cursors how far each stateful role has received the records of each source.
type Flow = contract.Flow

// A Leg is one section of the path that records take through the graph. It starts at a role that creates source
// records, and ends at the next stateful role. The first leg starts at a tap. A dedupe step on the path ends one leg
// and starts another, because it stores its output and emits it as new source records.
type Leg struct {
	From, To string
	Source   uint64 // the source ID of the records; 0 means all sources of From
}

// transitDelay describes how long the lines of a partition take to reach the windows.
type transitDelay struct {
	lag           time.Duration // all lines that were read at least this long ago have arrived
	stillInFlight bool          // some lines have been in flight since an earlier Flow
	blocked       bool          // the tap is under backpressure, so it may have more lines than it has read
}

func (d transitDelay) add(other transitDelay) transitDelay {
	return transitDelay{d.lag + other.lag, d.stillInFlight || other.stillInFlight, d.blocked || other.blocked}
}

// readMarker records how far a source had read at one time. The delay of a leg is measured by how long those records
// take to arrive, and only then is the next marker taken. Waiting for a marker, rather than for an empty leg, lets a
// file with no new lines become idle even if a slow step always has some lines in flight.
type readMarker struct {
	gen, next uint64 // the source's generation, and the sequence number of its first unread record
	takenAt   time.Time
}

// inFlightTracker derives the delay of each leg by comparing successive Flows.
type inFlightTracker struct {
	polledAt time.Time // when the last Flow was requested; zero if there was none
	markers  map[Leg]readMarker
	delays   map[Leg]transitDelay // as of polledAt
}

// update recomputes the delays from a Flow, unless it has already seen that Flow.
func (t *inFlightTracker) update(flow *Flow, inputs *Inputs) {
	if flow.Asked.Equal(t.polledAt) { // Asked is when the Flow was requested
		return
	}
	// arrived maps a role, a source and its generation to the sequence number below which the role has received all
	// records. A Cursor holds that number in Next, so the map's keys are Cursors without it.
	arrived := make(map[contract.RoleProgress]uint64)
	for _, c := range flow.Cursors {
		arrived[contract.RoleProgress{Role: c.Role, Source: c.Source, Gen: c.Gen}] = c.Next
	}
	next := inFlightTracker{polledAt: flow.Asked, markers: make(map[Leg]readMarker), delays: make(map[Leg]transitDelay)}
	// A roleLeg stands for all sources between its two roles, and gets the worst of their delays.
	for roleLeg := range inputs.roleLegs() {
		// A Head tells how far a source has been read (Next) and acked.
		for _, h := range flow.Heads {
			if h.Role != roleLeg.From {
				continue
			}
			leg := Leg{roleLeg.From, roleLeg.To, h.Source}
			arrivedBelow := max(h.Acked, arrived[contract.RoleProgress{Role: leg.To, Source: h.Source, Gen: h.Gen}])
			d := next.updateLeg(t, leg, h, arrivedBelow)
			next.delays[leg] = d
			others := next.delays[roleLeg]
			next.delays[roleLeg] = transitDelay{max(d.lag, others.lag), d.stillInFlight || others.stillInFlight, d.blocked || others.blocked}
		}
	}
	*t = next
}

// updateLeg sets the marker of a leg and returns its delay. All records with a sequence number below arrived have
// reached the end of the leg.
func (t *inFlightTracker) updateLeg(previous *inFlightTracker, leg Leg, h contract.SourceProgress, arrived uint64) transitDelay {
	d := transitDelay{blocked: h.Blocked}
	old, pending := previous.markers[leg]
	if arrived >= h.Next {
		return d
	}
	if pending && old.gen == h.Gen && arrived < old.next {
		t.markers[leg] = old
		d.stillInFlight = true
		return d
	}
	t.markers[leg] = readMarker{h.Gen, h.Next, t.polledAt}
	if pending {
		d.lag = t.polledAt.Sub(old.takenAt)
	} else if !previous.polledAt.IsZero() {
		d.lag = t.polledAt.Sub(previous.polledAt)
	}
	return d
}

// totalDelay returns the combined delay of lines that travel the given legs.
func (t *inFlightTracker) totalDelay(legs []Leg, now time.Time) (d transitDelay) {
	if !t.polledAt.IsZero() {
		d.lag = max(now.Sub(t.polledAt), 0)
	}
	for _, leg := range legs {
		d = d.add(t.delays[leg])
	}
	return d
}

// roleLegs returns the legs of all partitions that feed the windows, each with Source 0, which means all sources.
func (in *Inputs) roleLegs() map[Leg]bool {
	all := make(map[Leg]bool)
	add := func(legs []Leg) {
		for _, leg := range legs {
			all[Leg{From: leg.From, To: leg.To}] = true
		}
	}
	add(in.UnclaimedLegs) // of the taps that claim no partitions, such as stdin
	for i := range in.Partitions {
		add(in.Partitions[i].Legs)
	}
	return all
}
