package check

import "slices"

// Tally counts the records of a run.
type Tally struct {
	Read, Acked uint64
	Lost        uint64 // acked, but missing in a sink's file and no dead letter
	Duplicates  uint64 // further copies in the files of sinks
	Letters     uint64 // dead letters, each counted once, with those that were replayed
}

// Count counts the records of a history. The outcomes are those of each tap.
func Count(h *History, outcomes map[string]Outcome) (t Tally) {
	tapOf := make(map[uint64]string) // by record
	there := make(map[uint64][]uint64)
	acked := make(map[uint64]bool)
	letters := make(map[placeInOrder]bool)
	begins := func(e *Event) bool { // A whole role begins no records: it reads what its program printed.
		_, isTap := outcomes[TapOf(e.Text)]
		return isTap
	}
	for e := range h.run {
		switch {
		case e.Kind == EventRead && begins(e):
			tapOf[e.Record] = TapOf(e.Text)
		case e.Kind == EventAcked && begins(e):
			acked[e.Record] = true
		case e.Kind == EventStored && slices.Contains(there[e.Record], e.Leaf):
			t.Duplicates++
		case e.Kind == EventStored:
			there[e.Record] = append(there[e.Record], e.Leaf)
		case e.Kind == EventLetter, e.Kind == EventKept:
			letters[placeInOrder{e.Record, e.Leaf}] = true
		case e.Kind == EventOver && e.N > 0:
			for l := range letters {
				letters[l] = false
			}
		}
	}
	for l, kept := range letters {
		if kept {
			there[l.record] = append(there[l.record], l.leaf)
		}
	}
	t.Letters = uint64(len(letters))
	for record := range acked {
		if o := outcomes[tapOf[record]]; o.Missing(record, there[record]) != "" {
			t.Lost++
		}
	}
	t.Read, t.Acked = uint64(len(tapOf)), uint64(len(acked))
	return t
}
