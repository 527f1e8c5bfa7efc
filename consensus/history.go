package consensus

import (
	"slices"
	"sort"

	"weir/consensus/state"
)

// Pure: the last entries, which a node keeps for its watchers.

const (
	// historyEntries is how many entries are kept. They cover some minutes with many changes. A watcher that is further behind gets
	// the whole State.
	historyEntries = 1024
	// historyBytes is the greatest size of these entries, and of those in one frame.
	historyBytes = 4 << 20
)

// history keeps more entries beside backlogs, which make the whole State expensive.
type history struct {
	before  uint64 // the index before the first entry
	entries []*state.Entry
	bytes   int

	backlogs  int64 // State.BacklogBytes
	newcomers int   // the watchers that get a large State, or the entries that came meanwhile
}

// restart deletes all entries, after a whole State with that index.
func (h *history) restart(index uint64) { h.before, h.entries, h.bytes = index, nil, 0 }

func (h *history) add(e *state.Entry) {
	h.entries = append(h.entries, e)
	h.bytes += e.Size()
	extra := h.backlogs
	if h.newcomers == 0 {
		extra /= trailShare
	}
	for int64(len(h.entries)) > historyEntries+extra/entryCost || int64(h.bytes) > historyBytes+extra {
		h.before = h.entries[0].Index
		h.bytes -= h.entries[0].Size()
		h.entries[0] = nil
		h.entries = h.entries[1:]
	}
}

// after returns the entries after index, or false if some of them are not kept. The slice is valid until the next add.
func (h *history) after(index uint64) ([]*state.Entry, bool) {
	if index < h.before {
		return nil, false
	}
	i := sort.Search(len(h.entries), func(i int) bool { return h.entries[i].Index > index })
	return h.entries[i:], true
}

// oneFrame returns a copy of the first entries that fit into a frame.
func oneFrame(entries []*state.Entry) []*state.Entry {
	bytes := 0
	for i, e := range entries {
		if bytes += e.Size(); i == historyEntries || i > 0 && bytes > historyBytes {
			return slices.Clone(entries[:i])
		}
	}
	return slices.Clone(entries)
}
