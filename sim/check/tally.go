package check

import "slices"

// Tally summarizes what became of the records of a simulated run.
type Tally struct {
	Read, Acked uint64 // distinct source records
	Lost        uint64 // acked records with an output that is neither in a sink's file nor a dead letter
	Duplicates  uint64 // extra copies in the files of sinks
	Letters     uint64 // distinct dead letters, including those that were later replayed
}

// Count tallies the records of a history. outcomes says, by tap, where its records must end up.
func Count(h *History, outcomes map[string]Outcome) (t Tally) {
	tapOf := make(map[uint64]string)    // by record
	stored := make(map[uint64][]uint64) // by record: the IDs (Event.Leaf) of its stored outputs and dead letters
	acked := make(map[uint64]bool)
	deadLetters := make(map[recordLeaf]bool) // true if the dead letter is still stored
	// A whole-input role also reports reads and acks, but those are of its program's output, not of source records.
	fromTap := func(e *Event) bool {
		_, isTap := outcomes[TapOf(e.Text)]
		return isTap
	}
	for e := range h.runEvents {
		switch {
		case e.Kind == EventRead && fromTap(e): // Text is the name of the partition
			tapOf[e.Record] = TapOf(e.Text)
		case e.Kind == EventAcked && fromTap(e):
			acked[e.Record] = true
		case e.Kind == EventStored && slices.Contains(stored[e.Record], e.Leaf): // the final scan of the sinks' files has found a second copy
			t.Duplicates++
		case e.Kind == EventStored:
			stored[e.Record] = append(stored[e.Record], e.Leaf)
		case e.Kind == EventLetter, e.Kind == EventKept: // a dead letter was created, or found by a scan of a store
			deadLetters[recordLeaf{e.Record, e.Leaf}] = true
		case e.Kind == EventOver && e.N > 0: // the run ends with a scan, and only the dead letters that it finds are stored
			for l := range deadLetters {
				deadLetters[l] = false
			}
		}
	}
	for l, isStored := range deadLetters {
		if isStored {
			stored[l.record] = append(stored[l.record], l.leaf)
		}
	}
	t.Letters = uint64(len(deadLetters))
	for record := range acked {
		if o := outcomes[tapOf[record]]; o.Missing(record, stored[record]) != "" { // a required output is absent
			t.Lost++
		}
	}
	t.Read, t.Acked = uint64(len(tapOf)), uint64(len(acked))
	return t
}
