package consensus

import (
	"slices"
	"sort"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
)

const (
	// maxHistoryEntries is the number of entries that are retained, enough for several minutes of frequent changes. An
	// observer that lags further receives the complete State instead.
	maxHistoryEntries = 1024
	// maxHistoryBytes limits the total size of the retained entries, and of the entries in one frame, that is, one message
	// to an observer.
	maxHistoryBytes = 4 << 20
)

// entryHistory buffers the most recent committed entries, so that a node can send them to its observers, the non-voting
// nodes that watch it. An observer that needs an older entry must be sent the complete State instead.
//
// The State contains all waiting jobs, so a large backlog makes it expensive to send. To make that rare, the buffer may
// exceed maxHistoryEntries and maxHistoryBytes by a sixteenth of the backlogs' size. While an observer is catching up, it
// may exceed them by the full size, so that it still has the entries that are committed during the transfer.
//
// Protected by Consensus.mu.
type entryHistory struct {
	baseIndex uint64 // index of the State that precedes the first entry
	entries   []*state.Entry
	bytes     int // total size of entries

	backlogBytes int64 // total size of the waiting jobs, copied from State.BacklogBytes
	// catchingUp counts the observers that are receiving a large State, or are still receiving the entries that were
	// committed during that transfer.
	catchingUp int
}

// reset discards all entries. It is called when the node has received a complete State with the given index.
func (h *entryHistory) reset(index uint64) { h.baseIndex, h.entries, h.bytes = index, nil, 0 }

// add appends an entry, and evicts the oldest ones if the history exceeds its limits.
func (h *entryHistory) add(e *state.Entry) {
	h.entries = append(h.entries, e)
	h.bytes += e.Size()
	extra := h.backlogBytes
	if h.catchingUp == 0 {
		extra /= raftnode.TrailingDivisor // Divides by 16. A voter retains the same fraction in its Raft log after a snapshot.
	}
	// Raise both limits. The limit on the number of entries grows by one for every raftnode.EntryOverheadBytes of extra.
	for int64(len(h.entries)) > maxHistoryEntries+extra/raftnode.EntryOverheadBytes || int64(h.bytes) > maxHistoryBytes+extra {
		h.baseIndex = h.entries[0].Index
		h.bytes -= h.entries[0].Size()
		h.entries[0] = nil
		h.entries = h.entries[1:]
	}
}

// entriesAfter returns the entries after index, or false if some of them have been evicted. The slice is valid until
// the next add.
func (h *entryHistory) entriesAfter(index uint64) ([]*state.Entry, bool) {
	if index < h.baseIndex {
		return nil, false
	}
	i := sort.Search(len(h.entries), func(i int) bool { return h.entries[i].Index > index })
	return h.entries[i:], true
}

// limitToFrame returns a copy of the longest prefix of entries that fits into one frame.
func limitToFrame(entries []*state.Entry) []*state.Entry {
	bytes := 0
	for i, e := range entries {
		if bytes += e.Size(); i == maxHistoryEntries || i > 0 && bytes > maxHistoryBytes {
			return slices.Clone(entries[:i])
		}
	}
	return slices.Clone(entries)
}
