package letters

import (
	"weir/node/dead"
	"weir/stream"
)

// An interrupted replay resumes the way a tap does. A dead letter that was sent before has a ticket (dead.Ticket) with
// its record ID. It is resent with the same ID, so that sinks drop what they already have of it.
//
// Sinks also drop all records below a source's low-water mark. No mark may therefore pass the ticket of a dead letter
// that is still stored and was not acked. This file groups dead letters accordingly. It is pure.

// replayGeneration is a sequence of dead letters that are sent under one source ID and generation.
type replayGeneration struct {
	id      stream.ID // zero if the dead letters have no tickets yet
	ids     []string  // indexed by sequence number; "" marks one that was deleted or is not selected
	partial bool      // unselected dead letters have tickets in this generation, so it sends no low-water mark
}

// groupByGeneration groups the selected dead letters by the generation in their tickets. Those without a ticket form a
// last, new generation, in their given order.
func groupByGeneration(selected []string, tickets map[string]dead.Ticket) (all []*replayGeneration) {
	var fresh []string
	resumed := make(map[stream.ID]*replayGeneration)
	for _, letter := range selected {
		t, has := tickets[letter]
		if !has {
			fresh = append(fresh, letter)
			continue
		}
		id := stream.ID{Source: t.Source, Gen: t.Gen}
		if resumed[id] == nil {
			resumed[id] = &replayGeneration{id: id}
			all = append(all, resumed[id])
		}
		g := resumed[id]
		for uint64(len(g.ids)) <= t.Seq {
			g.ids = append(g.ids, "")
		}
		g.ids[t.Seq] = letter
	}
	for _, t := range tickets {
		g := resumed[stream.ID{Source: t.Source, Gen: t.Gen}]
		if g != nil && t.Seq < uint64(len(g.ids)) && g.ids[t.Seq] == "" {
			g.partial = true
		}
	}
	if len(fresh) > 0 {
		all = append(all, &replayGeneration{ids: fresh})
	}
	return all
}
