package check

import "slices"

// Tally summarizes what became of the records of a simulated run.
type Tally struct {
	Read, Acked uint64 // distinct source records
	Lost        uint64 // acked records with an output that is neither in a sink's file nor a dead letter
	Duplicates  uint64 // extra copies in the files of sinks
	Letters     uint64 // distinct dead letters, including those that were later replayed
	// Abandoned counts the unacked records that a restarted tap could not read again, because its input was live or had
	// been replaced.
	Abandoned uint64
}

// Count tallies the records of a history. outcomes has an entry for each tap, which says what sinks the tap's records
// must reach.
//
// A source record may have several outputs, one for each path through the graph. An event identifies the source record
// by the number Record, and the output by the number Leaf. A recordLeaf is such a pair.
//
// At the end of a run, the simulator adds an EventStored for each output that it finds in the sinks' files, and then an
// EventOver. It usually also scans the dead letter stores, and adds an EventKept for each dead letter that is there.
func Count(h *History, outcomes map[string]Outcome) (t Tally) {
	stored := make(map[uint64][]uint64)    // by record: the Leaf of each of its stored outputs and dead letters
	partitionOf := make(map[uint64]string) // by record
	openedAt := make(map[string]uint64)    // by partition: the record at which its last opening has started
	acked := make(map[uint64]bool)
	deadLetters := make(map[recordLeaf]bool) // true if the dead letter is still stored
	// A whole-input role also reports reads and acks, but those are of its program's output, not of source records.
	fromTap := func(e *Event) bool {
		_, isTap := outcomes[TapOf(e.Text)]
		return isTap
	}
	// runEvents yields the events up to EventOver, and then those of the final scan for dead letters.
	for e := range h.runEvents {
		switch {
		case e.Kind == EventRead && fromTap(e): // Text is the name of the partition, from which TapOf extracts the tap
			partitionOf[e.Record] = e.Text
		case e.Kind == EventOpened:
			openedAt[e.Text] = e.Record
		case e.Kind == EventAcked && fromTap(e):
			acked[e.Record] = true
		case e.Kind == EventStored && slices.Contains(stored[e.Record], e.Leaf): // the sinks' files have a second copy of this output
			t.Duplicates++
		case e.Kind == EventStored:
			stored[e.Record] = append(stored[e.Record], e.Leaf)
		// EventLetter means that a dead letter was created, and EventKept that a scan found one in a store.
		case e.Kind == EventLetter, e.Kind == EventKept:
			deadLetters[recordLeaf{e.Record, e.Leaf}] = true
		// In an EventOver, N > 0 is a flag which says that the final scan for dead letters follows. Only the dead letters that
		// it finds count as stored.
		case e.Kind == EventOver && e.N > 0:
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
		if o := outcomes[TapOf(partitionOf[record])]; o.Missing(record, stored[record]) != "" { // a required output is absent
			t.Lost++
		}
	}
	for record, partition := range partitionOf {
		if !acked[record] && record < openedAt[partition] { // An input that replaces another has higher record numbers.
			t.Abandoned++
		}
	}
	t.Read, t.Acked = uint64(len(partitionOf)), uint64(len(acked))
	return t
}
