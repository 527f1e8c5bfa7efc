package letters

import (
	"weir/node/dead"
	"weir/stream"
)

// A replay sends stored dead letters into the pipeline again. Like a tap, it gives each one a record ID that consists
// of a source ID, a generation and a sequence number. That ID is stored as the dead letter's ticket. When an
// interrupted replay is resumed, a dead letter with a ticket is resent with the same ID, so that sinks can drop the
// outputs that they already have.
//
// Sinks also drop all records below a source's low-water mark. The mark must therefore not advance past the ticket of a
// dead letter that is still stored and was not acked. This file groups dead letters accordingly. It performs no I/O.

// replayGeneration is a sequence of dead letters that are sent under one source ID and generation.
type replayGeneration struct {
	id        stream.ID // the source ID and generation; zero if the dead letters have no tickets yet
	letterIDs []string  // indexed by sequence number; "" marks a dead letter that was deleted or is not selected for this replay
	partial   bool      // dead letters that are not selected have tickets in this generation, so it must send no low-water mark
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
		for uint64(len(g.letterIDs)) <= t.Seq {
			g.letterIDs = append(g.letterIDs, "")
		}
		g.letterIDs[t.Seq] = letter
	}
	for _, t := range tickets {
		g := resumed[stream.ID{Source: t.Source, Gen: t.Gen}]
		if g != nil && t.Seq < uint64(len(g.letterIDs)) && g.letterIDs[t.Seq] == "" {
			g.partial = true
		}
	}
	if len(fresh) > 0 {
		all = append(all, &replayGeneration{letterIDs: fresh})
	}
	return all
}
