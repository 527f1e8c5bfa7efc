package window

// This file tracks lines that are in flight between a tap and the role that aggregates them into time windows. The
// watermark normally waits for every partition of the tap. A partition that delivers nothing for an idle timeout is no
// longer waited for, but it must not count as idle if its lines are only delayed by a slow step. The code does no I/O.

import (
	"time"

	contract "weir/internal/state"
)

// Flow is a snapshot of a pipeline's progress, polled from its nodes. It has two lists, which count in the sequence
// numbers of each source, the reader of one partition:
//
//   - Heads says how far each source has been read, and how far it is acked.
//   - Cursors says how far each stateful role has received the records of each source.
type Flow = contract.Flow

// A Leg is one section of the path that records take through the graph. It starts at a role that creates source
// records, and ends at the next stateful role. The first leg starts at a tap. A dedupe step on the path ends one leg
// and starts another, because it stores its output and emits it as new source records.
type Leg struct {
	From, To string
	Source   uint64 // identifies the partition of From that the records come from; 0 means all of them
}

// transitDelay describes how long the lines of a partition take to reach the windows.
type transitDelay struct {
	transitTime   time.Duration // all lines that were read at least this long ago have arrived
	stillInFlight bool          // some lines have been in flight since an earlier Flow
	blocked       bool          // the tap is under backpressure, so it may have more lines than it has read
}

// plus returns the delay over two consecutive legs.
func (d transitDelay) plus(other transitDelay) transitDelay {
	return transitDelay{d.transitTime + other.transitTime, d.stillInFlight || other.stillInFlight, d.blocked || other.blocked}
}

// readMarker records how far a source had read at one time. The delay of a leg is measured by how long the records up to
// the marker take to arrive, and only then is the next marker taken.
//
// Waiting for the leg to be empty would not work. One source may read several files, and a busy file can keep lines in a
// slow step at all times. A quiet file of that source could then never be declared idle.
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

// update recomputes the delays from a Flow, unless it has already seen that Flow. inputs lists the partitions that feed
// the windows, with the legs of each.
func (t *inFlightTracker) update(flow *Flow, inputs *Inputs) {
	if flow.Asked.Equal(t.polledAt) { // Asked is when the Flow was requested
		return
	}
	// arrived maps a role, a source and its generation to the sequence number below which the role has received all records.
	// The elements of flow.Cursors hold all four values, so their type also serves as the key, with Next left at 0.
	arrived := make(map[contract.RoleProgress]uint64)
	for _, c := range flow.Cursors {
		arrived[contract.RoleProgress{Role: c.Role, Source: c.Source, Gen: c.Gen}] = c.Next
	}
	updated := inFlightTracker{polledAt: flow.Asked, markers: make(map[Leg]readMarker), delays: make(map[Leg]transitDelay)}
	// A mergedLeg has Source 0. It stands for all sources between its two roles, and gets the worst of their delays.
	for mergedLeg := range inputs.allSourcesLegs() {
		for _, head := range flow.Heads {
			if head.Role != mergedLeg.From {
				continue
			}
			leg := Leg{mergedLeg.From, mergedLeg.To, head.Source}
			arrivedBelow := max(head.Acked, arrived[contract.RoleProgress{Role: leg.To, Source: head.Source, Gen: head.Gen}])
			d := updated.updateLeg(t, leg, head, arrivedBelow)
			updated.delays[leg] = d
			worst := updated.delays[mergedLeg]
			updated.delays[mergedLeg] = transitDelay{max(d.transitTime, worst.transitTime), d.stillInFlight || worst.stillInFlight, d.blocked || worst.blocked}
		}
	}
	*t = updated
}

// updateLeg sets the marker of a leg and returns its delay. head.Next is the sequence number of the source's first unread
// record, and all records below arrivedBelow have reached the end of the leg.
func (t *inFlightTracker) updateLeg(previous *inFlightTracker, leg Leg, head contract.SourceProgress, arrivedBelow uint64) transitDelay {
	d := transitDelay{blocked: head.Blocked}
	oldMarker, hadMarker := previous.markers[leg]
	if arrivedBelow >= head.Next {
		return d
	}
	if hadMarker && oldMarker.gen == head.Gen && arrivedBelow < oldMarker.next {
		t.markers[leg] = oldMarker
		d.stillInFlight = true
		return d
	}
	t.markers[leg] = readMarker{head.Gen, head.Next, t.polledAt}
	// The records that are still in flight were read after the old marker was taken or, without one, after the previous poll.
	if hadMarker {
		d.transitTime = t.polledAt.Sub(oldMarker.takenAt)
	} else if !previous.polledAt.IsZero() {
		d.transitTime = t.polledAt.Sub(previous.polledAt)
	}
	return d
}

// totalDelay returns the combined delay of lines that travel the given legs.
func (t *inFlightTracker) totalDelay(legs []Leg, now time.Time) (d transitDelay) {
	if !t.polledAt.IsZero() {
		d.transitTime = max(now.Sub(t.polledAt), 0)
	}
	for _, leg := range legs {
		d = d.plus(t.delays[leg])
	}
	return d
}

// allSourcesLegs returns the legs of all partitions that feed the windows, each with Source 0, which means all sources.
func (in *Inputs) allSourcesLegs() map[Leg]bool {
	all := make(map[Leg]bool)
	add := func(legs []Leg) {
		for _, leg := range legs {
			all[Leg{From: leg.From, To: leg.To}] = true
		}
	}
	add(in.UnclaimedLegs) // the legs of taps such as stdin, which take no claims and so are missing from in.Partitions
	for i := range in.Partitions {
		add(in.Partitions[i].Legs)
	}
	return all
}
