package aggregate

// A groupTable holds the running state of an aggregate, with one cell for each group and output column. Some aggregate
// functions need a list in each cell. This file stores those lists, all within the one slice groupTable.elements.
//
//   - quantile keeps a histogram of its input, as a sorted list of buckets.
//   - top, min_by and max_by keep a sorted list of their best pairs. A pair is a sort key followed by a JSON value, and its
//     bytes are in the buffer groupTable.texts.
//   - distinct and collect keep the values that they have seen. Unlike the other lists, these have no bound on their length,
//     so when the table is spilled to disk, each value is written separately. table_items.go implements them.

import "sort"

// listElement is one element of a cell's list. The meaning of its fields depends on the column's function:
//
//	function              ref                                     size
//	top, min_by, max_by   offset of a pair in groupTable.texts    length of the pair
//	quantile              histogram bucket                        number of values in the bucket
//	distinct, collect     the value, or a reference to it         number of occurrences
type listElement struct{ ref, size int64 }

const elementBytes = 16

// list returns the list of a cell. A cell with a list uses its field value for the list's offset in t.elements, and its
// field size for the list's length.
func (t *groupTable) list(c *stateCell) []listElement { return t.elements[c.value:][:c.size] }

func (t *groupTable) pairText(e listElement) []byte { return t.texts[e.ref:][:e.size] }

// insertElement inserts e at index i of the cell's list. The capacity of a list is its length rounded up to a power of
// two. A full list is moved to the end of t.elements, with twice the capacity.
func (t *groupTable) insertElement(c *stateCell, i int, e listElement) {
	if c.size&(c.size-1) == 0 { // The length is 0 or a power of two, so the list is full.
		old, size := t.list(c), max(1, 2*int(c.size))
		c.value = int64(len(t.elements))
		t.elements = ensureCapacity(t.elements, size)[:len(t.elements)+size]
		copy(t.list(c), old)
	}
	c.size++
	list := t.list(c)
	copy(list[i+1:], list[i:])
	list[i] = e
}

// addToBucket adds n values to a bucket of a quantile's histogram.
func (t *groupTable) addToBucket(c *stateCell, bucket, n int64) {
	list := t.list(c)
	i := len(list)
	// When another histogram is merged into an empty one, its buckets arrive in ascending order. Each then belongs at the end,
	// and needs no search.
	if i > 0 && list[i-1].ref >= bucket {
		i = sort.Search(i, func(i int) bool { return list[i].ref >= bucket })
	}
	if i < len(list) && list[i].ref == bucket {
		list[i].size += n
	} else {
		t.insertElement(c, i, listElement{bucket, n})
	}
}

// addPair inserts a key-value pair if it is among the best col.maxPairs pairs of the cell: those with the smallest keys
// for min_by, and with the largest keys otherwise. The list is sorted best first.
func (t *groupTable) addPair(c *stateCell, col *column, pair []byte) {
	list := t.list(c)
	ranksBefore := func(i int) bool {
		if col.function == funcMinBy {
			return t.comparePairs(pair, t.pairText(list[i])) < 0
		}
		return t.comparePairs(pair, t.pairText(list[i])) > 0
	}
	i := len(list)
	if i > 0 && ranksBefore(i-1) {
		i = sort.Search(i-1, ranksBefore)
	}
	if i == col.maxPairs {
		return
	}
	full := len(list) == col.maxPairs
	e := listElement{int64(len(t.texts)), int64(len(pair))}
	// A full list loses its last pair. If the new pair is no longer than that one, reuse its bytes in t.texts.
	if full && e.size <= list[len(list)-1].size {
		e.ref = list[len(list)-1].ref
		copy(t.pairText(e), pair)
	} else {
		t.texts = append(ensureCapacity(t.texts, len(pair)), pair...)
	}
	if full {
		copy(list[i+1:], list[i:])
		list[i] = e
	} else {
		t.insertElement(c, i, e)
	}
}
