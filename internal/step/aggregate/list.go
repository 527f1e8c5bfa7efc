package aggregate

// The cells of the functions that keep many values. Those of quantile and top have a sorted list of bounded length. Those of distinct
// and collect have items (items.go): there may be more than fit in memory, so each is spilled by itself.

import "sort"

// element is a part of a list. For top it is the offset and the length of a pair in texts. For quantile it is a bucket and its count.
type element struct{ at, size int64 }

const elementBytes = 16

func (t *table) list(c *cell) []element { return t.elements[c.value:][:c.size] }

func (t *table) pair(e element) []byte { return t.texts[e.at:][:e.size] }

// insert adds an element at index i. A list has room up to the next power of two, and then moves to the end of t.elements.
func (t *table) insert(c *cell, i int, e element) {
	if c.size&(c.size-1) == 0 {
		full, size := t.list(c), max(1, 2*int(c.size))
		c.value = int64(len(t.elements))
		t.elements = withRoom(t.elements, size)[:len(t.elements)+size]
		copy(t.list(c), full)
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
		t.texts = append(withRoom(t.texts, len(pair)), pair...)
	}
	if full {
		copy(list[i+1:], list[i:])
		list[i] = e
	} else {
		t.insert(c, i, e)
	}
}
