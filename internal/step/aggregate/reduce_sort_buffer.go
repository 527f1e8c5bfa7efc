package aggregate

import (
	"bytes"
	"context"
)

// maxSortBufferBytes is the size at which a sortBuffer is spilled to disk. A small buffer can be sorted within the CPU
// cache, and leaves little work for the end of the input.
const maxSortBufferBytes = 6 << 20

// sortBuffer is the sort-based alternative to a reducer's hash table. It stores the sort key and the encoded states of
// each partial result in arrival order, without hashing or parsing them, and merges equal keys only when it is drained.
// That is much cheaper than a hash table when few keys repeat.
type sortBuffer struct {
	texts   []byte
	entries []bufferedEntry
}

// bufferedEntry holds the offsets in sortBuffer.texts of a sort key, of its states, and of their end.
type bufferedEntry struct{ key, states, end uint32 }

// bufferedEntryBytes is the size of a bufferedEntry plus its two entries in a radixSorter.
const bufferedEntryBytes = 12 + 2*16

func (b *sortBuffer) sizeBytes() int { return len(b.texts) + len(b.entries)*bufferedEntryBytes }

func (b *sortBuffer) key(i int) []byte { return b.texts[b.entries[i].key:b.entries[i].states] }

func (b *sortBuffer) states(i int) []byte { return b.texts[b.entries[i].states:b.entries[i].end] }

func (b *sortBuffer) add(key, states []byte) {
	start := len(b.texts)
	b.texts = append(ensureCapacity(b.texts, len(key)+len(states)), key...)
	b.texts = append(b.texts, states...)
	b.entries = append(ensureCapacity(b.entries, 1), bufferedEntry{uint32(start), uint32(start + len(key)), uint32(len(b.texts))})
}

// flushSorted yields the buffered groups in key order, merging the states of equal keys, and empties the buffer. It
// returns the number of groups.
func (b *sortBuffer) flushSorted(ctx context.Context, s *radixSorter, m *Merger, yield yieldFunc) (groups int, err error) {
	for order := s.sort(len(b.entries), b.key); len(order) > 0; groups++ {
		if groups%cancelCheckInterval == 0 && ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		key, states := b.key(order[0].index), b.states(order[0].index)
		n := 1
		// word caches eight bytes of a key, so comparing it first rules out most unequal keys cheaply.
		for n < len(order) && order[n].word == order[0].word && bytes.Equal(b.key(order[n].index), key) {
			n++
		}
		if n > 1 {
			// Merge the states of the n equal keys. A Merger calls the encoded states of a group its "head".
			m.reset()
			for _, e := range order[:n] {
				if err := m.addHead(b.states(e.index)); err != nil {
					return 0, err
				}
			}
			states = m.mergedHead()
		}
		if err := yield(key, states); err != nil {
			return 0, err
		}
		order = order[n:]
	}
	b.texts, b.entries = b.texts[:0], b.entries[:0]
	return groups, nil
}
