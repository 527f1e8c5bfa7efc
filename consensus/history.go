package consensus

import "weir/consensus/state"

// Pure: the last entries, which a node keeps for its watchers.

const (
	// historyEntries is how many entries are kept. They cover some minutes with many changes. A watcher that is further behind gets
	// the whole State.
	historyEntries = 1024
	// historyBytes is the greatest size of all entries.
	historyBytes = 4 << 20
)

type history struct {
	before  uint64 // the index before the first entry
	entries []*state.Entry
	bytes   int
}

// restart deletes all entries, after a whole State with that index.
func (h *history) restart(index uint64) { *h = history{before: index} }

func (h *history) add(e *state.Entry) {
	h.entries = append(h.entries, e)
	h.bytes += e.Size()
	for len(h.entries) > historyEntries || h.bytes > historyBytes {
		h.before = h.entries[0].Index
		h.bytes -= h.entries[0].Size()
		h.entries[0] = nil
		h.entries = h.entries[1:]
	}
}

// after returns the entries after index, or false if some of them are not kept. The caller must not change the slice.
func (h *history) after(index uint64) ([]*state.Entry, bool) {
	if index < h.before {
		return nil, false
	}
	i := len(h.entries)
	for i > 0 && h.entries[i-1].Index > index {
		i--
	}
	return h.entries[i:len(h.entries):len(h.entries)], true
}
