package window

import (
	"bytes"
	"container/heap"
	"slices"

	"weir/internal/state/store"
)

// mergeReadAheadBytes is how much all cursors of one mergeScan may buffer together. Each cursor reads at least one entry.
const mergeReadAheadBytes = 256 << 10

// mergeScan scans several key prefixes of a key-value store at once, with a k-way merge as in merge sort.
//
// An aggregate stores a time window as several shorter periods, called panes, each under its own prefix. The rest of a
// key, its suffix, identifies the group of lines that the entry is about. Merging by suffix therefore brings together a
// group's entries from all panes.
//
// Entries are yielded in the order of their suffix, starting at the suffix from, until yield returns false. The
// arguments of yield are valid only during its call.
func mergeScan(st Store, prefixes [][]byte, from []byte, yield func(prefix, suffix, value []byte) bool) error {
	if len(prefixes) == 1 {
		prefix := prefixes[0]
		return st.Scan(slices.Concat(prefix, from), store.PrefixEnd(prefix), func(key, value []byte) bool {
			return yield(prefix, key[len(prefix):], value)
		})
	}
	var active cursorHeap
	for _, prefix := range prefixes {
		c := &prefixCursor{prefix: prefix, resumeKey: slices.Concat(prefix, from), maxBufferBytes: mergeReadAheadBytes / len(prefixes)}
		if err := c.refill(st); err != nil {
			return err
		}
		if len(c.entries) > 0 {
			active = append(active, c)
		}
	}
	heap.Init(&active)
	for len(active) > 0 && yield(active[0].prefix, active[0].entries[0].suffix, active[0].entries[0].value) {
		c := active[0]
		c.entries = c.entries[1:]
		if err := c.refill(st); err != nil {
			return err
		}
		if len(c.entries) == 0 {
			heap.Pop(&active)
		} else {
			heap.Fix(&active, 0)
		}
	}
	return nil
}

// prefixCursor reads the entries under one prefix in batches. Store.Scan passes entries to a callback and cannot be
// suspended, so each batch is a separate scan.
type prefixCursor struct {
	prefix         []byte
	resumeKey      []byte // the key at which the next batch starts; nil if there is none
	entries        []cursorEntry
	buffer         arena
	maxBufferBytes int
}

type cursorEntry struct{ suffix, value []byte }

// refill reads the next batch if the current one is exhausted.
func (c *prefixCursor) refill(st Store) error {
	if len(c.entries) > 0 || c.resumeKey == nil {
		return nil
	}
	from := c.resumeKey
	c.resumeKey = nil
	c.buffer = c.buffer[:0]
	return st.Scan(from, store.PrefixEnd(c.prefix), func(key, value []byte) bool {
		if len(c.buffer) > c.maxBufferBytes {
			c.resumeKey = bytes.Clone(key)
			return false
		}
		c.entries = append(c.entries, cursorEntry{c.buffer.copyOf(key[len(c.prefix):]), c.buffer.copyOf(value)})
		return true
	})
}

// arena stores copies of short-lived slices in one buffer.
type arena []byte

func (a *arena) copyOf(b []byte) []byte {
	*a = append(*a, b...)
	return (*a)[len(*a)-len(b):]
}

// cursorHeap implements heap.Interface. It orders cursors by the key suffix of their next entry.
type cursorHeap []*prefixCursor

func (cs cursorHeap) Len() int      { return len(cs) }
func (cs cursorHeap) Swap(i, j int) { cs[i], cs[j] = cs[j], cs[i] }
func (cs *cursorHeap) Push(c any)   { *cs = append(*cs, c.(*prefixCursor)) }

func (cs cursorHeap) Less(i, j int) bool {
	return bytes.Compare(cs[i].entries[0].suffix, cs[j].entries[0].suffix) < 0
}

func (cs *cursorHeap) Pop() any {
	last := (*cs)[len(*cs)-1]
	*cs = (*cs)[:len(*cs)-1]
	return last
}
