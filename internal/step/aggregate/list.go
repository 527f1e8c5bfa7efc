package aggregate

// The cells of the functions that keep many values. Those of quantile and top have a sorted list of bounded length. Those of distinct
// and collect have items, which are in a table of their own: there may be more than fit in memory, so each is spilled by itself.

import (
	"encoding/binary"
	"sort"
)

// element is a part of a list. For top it is the offset and the length of a pair in texts. For quantile it is a bucket and its count.
type element struct{ at, size int64 }

const elementBytes = 16

func (t *table) list(c *cell) []element { return t.elements[c.value:][:c.size] }

func (t *table) pair(e element) []byte { return t.texts[e.at:][:e.size] }

// insert adds an element at index i. A list has room up to the next power of two, and then moves to the end of t.elements.
func (t *table) insert(c *cell, i int, e element) {
	if c.size&(c.size-1) == 0 {
		full := t.list(c)
		c.value = int64(len(t.elements))
		t.elements = append(append(t.elements, full...), make([]element, max(1, c.size))...)
	}
	c.size++
	list := t.list(c)
	copy(list[i+1:], list[i:])
	list[i] = e
}

// addToBucket counts n values of a quantile.
func (t *table) addToBucket(c *cell, bucket, n int64) {
	list := t.list(c)
	i := len(list)
	if i > 0 && list[i-1].at >= bucket { // A stored sketch comes in order, and needs no search.
		i = sort.Search(i, func(i int) bool { return list[i].at >= bucket })
	}
	if i < len(list) && list[i].at == bucket {
		list[i].size += n
	} else {
		t.insert(c, i, element{bucket, n})
	}
}

// addPair keeps a pair if it is among the best of its column. The list begins with the best one.
func (t *table) addPair(c *cell, of *column, pair []byte) {
	list := t.list(c)
	beats := func(i int) bool {
		if of.function == minBy {
			return t.comparePairs(pair, t.pair(list[i])) < 0
		}
		return t.comparePairs(pair, t.pair(list[i])) > 0
	}
	i := len(list)
	if i > 0 && beats(i-1) {
		i = sort.Search(i-1, beats)
	}
	if i == of.keeps {
		return
	}
	full := len(list) == of.keeps
	e := element{int64(len(t.texts)), int64(len(pair))}
	if full && e.size <= list[len(list)-1].size {
		e.at = list[len(list)-1].at
		copy(t.pair(e), pair)
	} else {
		t.texts = append(t.texts, pair...)
	}
	if full {
		copy(list[i+1:], list[i:])
		list[i] = e
	} else {
		t.insert(c, i, e)
	}
}

// The key of an item in t.items is a number that its cell has in size, and then its text. The item's own cell counts how often it
// came. The items of a cell are a chain: each value is the number of the next item + 1, or 0 at the end.
const ownerBytes = 4

// addItem counts a value of distinct or collect n times.
func (t *table) addItem(c *cell, text []byte, n int64) {
	if c.count == 0 {
		c.size = int32(t.items.groups()) // No other cell has this number, since an item is added now.
	}
	t.itemKey = append(binary.LittleEndian.AppendUint32(t.itemKey[:0], uint32(c.size)), text...)
	item := &t.items.find(t.itemKey)[0]
	if item.count == 0 {
		item.value = c.value
		c.value = int64(t.items.groups())
	}
	item.count += n
}

// itemsOf returns the items of a cell. They are valid until the next call.
func (t *table) itemsOf(c *cell) []sortEntry {
	t.chain = t.chain[:0]
	for next := c.value; next > 0; next = t.items.cells[next-1].value {
		t.chain = append(t.chain, sortEntry{group: int(next - 1)})
	}
	return t.chain
}

// item returns the text of an item, and how often it came.
func (t *table) item(e sortEntry) (text []byte, n int64) {
	return t.items.key(e.group)[ownerBytes:], t.items.cells[e.group].count
}
