package letters

import (
	"weir/internal/dead"
	"weir/stream"
)

// A replay sends stored dead letters into the pipeline again. Like a tap, it gives each one a record ID that consists
// of a source ID, a generation and a sequence number. That ID is stored with the dead letter, as a dead.Ticket. When an
// interrupted replay is resumed, a dead letter with a ticket is resent with the same ID, so that sinks can drop the
// outputs that they already have.
//
// Sinks also drop all records below a source's low-water mark. If the mark passed the ticket of a dead letter that is
// still stored and was not acked, a later replay of that dead letter would be dropped. This file groups dead letters by
// generation, and finds the generations in which that could happen. It performs no I/O.

// replayGeneration is a sequence of dead letters that are sent under one source ID and generation.
type replayGeneration struct {
	id        stream.ID // the source ID and generation; zero if the dead letters have no tickets yet
	letterIDs []string  // indexed by sequence number; "" marks a dead letter that was deleted or is not selected for this replay
	// hasUnselected is set if the replay skips a sequence number whose dead letter is still stored. The replay must then
	// send no low-water mark for this generation, because the mark would pass that dead letter.
	hasUnselected bool
}

// groupByGeneration groups the selected dead letters by the generation in their tickets. Those without a ticket form a
// last, new generation, in their given order.
func groupByGeneration(selected []string, tickets map[string]dead.Ticket) (generations []*replayGeneration) {
	var withoutTicket []string
	resumed := make(map[stream.ID]*replayGeneration)
	for _, letter := range selected {
		t, has := tickets[letter]
		if !has {
			withoutTicket = append(withoutTicket, letter)
			continue
		}
		id := stream.ID{Source: t.Source, Gen: t.Gen}
		if resumed[id] == nil {
			resumed[id] = &replayGeneration{id: id}
			generations = append(generations, resumed[id])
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
			g.hasUnselected = true
		}
	}
	if len(withoutTicket) > 0 {
		generations = append(generations, &replayGeneration{letterIDs: withoutTicket})
	}
	return generations
}
