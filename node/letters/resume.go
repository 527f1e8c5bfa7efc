package letters

import (
	"weir/node/dead"
	"weir/stream"
)

// A replay resumes as a tap does: a letter that was sent before keeps the ID of its ticket, and sinks drop what they have of it.
// Sinks also drop all records below a low-water mark. So no mark may pass the ticket of a letter that is stored and was not acked.
// This file is pure.

// generation is the letters that one source sends.
type generation struct {
	id      stream.ID // Zero: the letters have no tickets yet.
	ids     []string  // These are indexed by seq. "" is a letter that is gone or is not selected.
	partial bool      // Letters that are not selected have tickets of this generation, so it sends no low-water mark.
}

// generationsOf groups the selected letters by their tickets. Those without a ticket come last, in their order.
func generationsOf(selected []string, tickets map[string]dead.Ticket) (all []*generation) {
	var fresh []string
	begun := make(map[stream.ID]*generation)
	for _, letter := range selected {
		t, has := tickets[letter]
		if !has {
			fresh = append(fresh, letter)
			continue
		}
		id := stream.ID{Source: t.Source, Gen: t.Gen}
		if begun[id] == nil {
			begun[id] = &generation{id: id}
			all = append(all, begun[id])
		}
		g := begun[id]
		for uint64(len(g.ids)) <= t.Seq {
			g.ids = append(g.ids, "")
		}
		g.ids[t.Seq] = letter
	}
	for _, t := range tickets {
		g := begun[stream.ID{Source: t.Source, Gen: t.Gen}]
		if g != nil && t.Seq < uint64(len(g.ids)) && g.ids[t.Seq] == "" {
			g.partial = true
		}
	}
	if len(fresh) > 0 {
		all = append(all, &generation{ids: fresh})
	}
	return all
}
