package window

import (
	"bytes"
	"container/heap"
	"slices"

	"weir/internal/state/store"
)

// mergeBytes is how much the cursors of a merge read ahead together. Each reads at least one entry.
const mergeBytes = 256 << 10

// merge yields the entries below several prefixes, sorted by the rest of their keys, from that rest on. The slices are lent.
func merge(st Store, prefixes [][]byte, from []byte, yield func(prefix, rest, value []byte) bool) error {
	if len(prefixes) == 1 {
		prefix := prefixes[0]
		return st.Scan(slices.Concat(prefix, from), store.PrefixEnd(prefix), func(key, value []byte) bool {
			return yield(prefix, key[len(prefix):], value)
		})
	}
	var all cursors
	for _, prefix := range prefixes {
		c := &cursor{prefix: prefix, next: slices.Concat(prefix, from), bytesMax: mergeBytes / len(prefixes)}
		if err := c.fill(st); err != nil {
			return err
		}
		if len(c.entries) > 0 {
			all = append(all, c)
		}
	}
	heap.Init(&all)
	for len(all) > 0 && yield(all[0].prefix, all[0].entries[0].rest, all[0].entries[0].value) {
		c := all[0]
		c.entries = c.entries[1:]
		if err := c.fill(st); err != nil {
			return err
		}
		if len(c.entries) == 0 {
			heap.Pop(&all)
		} else {
			heap.Fix(&all, 0)
		}
	}
	return nil
}

// cursor reads the entries below a prefix in pieces, so that a merge keeps no scan open.
type cursor struct {
	prefix   []byte
	next     []byte // the key after entries; nil: there is none
	entries  []entry
	buffer   arena
	bytesMax int
}

type entry struct{ rest, value []byte }

// fill reads the next piece, if the last one is used up.
func (c *cursor) fill(st Store) error {
	if len(c.entries) > 0 || c.next == nil {
		return nil
	}
	from := c.next
	c.next = nil
	c.buffer = c.buffer[:0]
	return st.Scan(from, store.PrefixEnd(c.prefix), func(key, value []byte) bool {
		if len(c.buffer) > c.bytesMax {
			c.next = bytes.Clone(key)
			return false
		}
		c.entries = append(c.entries, entry{c.buffer.keep(key[len(c.prefix):]), c.buffer.keep(value)})
		return true
	})
}

// arena has copies of lent slices.
type arena []byte

func (a *arena) keep(b []byte) []byte {
	*a = append(*a, b...)
	return (*a)[len(*a)-len(b):]
}

// cursors is a heap by their next entries.
type cursors []*cursor

func (cs cursors) Len() int      { return len(cs) }
func (cs cursors) Swap(i, j int) { cs[i], cs[j] = cs[j], cs[i] }
func (cs *cursors) Push(c any)   { *cs = append(*cs, c.(*cursor)) }

func (cs cursors) Less(i, j int) bool {
	return bytes.Compare(cs[i].entries[0].rest, cs[j].entries[0].rest) < 0
}

func (cs *cursors) Pop() any {
	last := (*cs)[len(*cs)-1]
	*cs = (*cs)[:len(*cs)-1]
	return last
}
