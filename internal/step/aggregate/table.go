package aggregate

import (
	"bytes"
	"hash/maphash"
	"math/big"
	"math/rand/v2"
	"reflect"
)

// state is what a function has seen of some values. A single value is a state with the count 1.
type state struct {
	count  int64   // 0 if it has seen none; exact only for count, mean, quantile and collect
	number decimal // the sum, the minimum, the maximum, or the bucket of a quantile
	text   []byte  // in place of number: an item, a pair, or a minimum or maximum that is a string, as canonical JSON
}

// cell is a state in a table. It has no pointer, so the garbage collector does not read tables. See list.go for the
// value and the size of a list, and of items.
type cell struct {
	count int64
	value int64 // the coefficient; of a large number, its index in larges; of a text, its offset in texts
	size  int32 // the scale of a number, or the length of a text
	kind  cellKind
}

type cellKind uint8

const (
	smallCell cellKind = iota
	largeCell
	textCell
	setCell // Its value is an index in sets.
)

// These are the sizes by which a table estimates its memory, in bytes.
const (
	cellBytes  = 24
	groupBytes = 4 + 2*16 // its end in keys, and its two entries in a sorter
	slotBytes  = 8
	largeBytes = 80 // a big.Int, a pointer to it and its spare words, without its digits
)

// slotsMin is the size of an empty hash table. It is a power of two.
const slotsMin = 64

// table has a row of cells for each key. Groups are numbered in the order in which they came.
type table struct {
	columns []column
	seed    maphash.Seed
	salt    uint64   // is the seed of the sets
	slots   []uint64 // open addressing, at most half full: 32 bits of the hash, then the group's number + 1
	keys    []byte
	ends    []uint32 // group g has keys[ends[g]:ends[g+1]]
	cells   []cell

	texts       []byte
	larges      []*big.Int
	largesBytes int
	elements    []element
	sets        []itemSet
	setsBytes   int
	largestSet  int // the most items that one set has room for

	// These only spare allocations.
	itemKey, states []byte
	word            [wordBytes]byte
	unsorted        []element
	itemSorter      sorter
	calculator
	ranker
}

func newTable(columns []column) *table {
	return &table{columns: columns, seed: maphash.MakeSeed(), salt: rand.Uint64(), slots: make([]uint64, slotsMin), ends: []uint32{0}}
}

func (t *table) groups() int { return len(t.ends) - 1 }

func (t *table) key(group int) []byte { return t.keys[t.ends[group]:t.ends[group+1]] }

func (t *table) row(group int) []cell { return t.cells[group*len(t.columns):][:len(t.columns)] }

// bytes estimates the memory in use. A group has two to four slots.
func (t *table) bytes() int {
	groups := len(t.keys) + t.groups()*(groupBytes+3*slotBytes) + len(t.cells)*cellBytes
	return groups + len(t.texts) + t.largesBytes + len(t.elements)*elementBytes + t.setsBytes + t.largestSet*sortedItemBytes
}

// reset empties the table, and keeps its memory.
func (t *table) reset() {
	clear(t.slots)
	t.keys = t.keys[:0]
	t.ends = t.ends[:1]
	t.cells = t.cells[:0]
	t.resetValues()
}

// resetValues forgets all that cells refer to.
func (t *table) resetValues() {
	clear(t.larges)
	t.larges = t.larges[:0]
	t.largesBytes = 0
	t.texts = t.texts[:0]
	t.elements = t.elements[:0]
	t.resetSets()
}

// find returns the row of a key, which it adds if it is new. The row is valid until the next find.
func (t *table) find(key []byte) []cell {
	hash, mask := maphash.Bytes(t.seed, key)>>32, uint64(len(t.slots)-1)
	i := hash & mask
	for ; t.slots[i] != 0; i = (i + 1) & mask {
		if group := int(uint32(t.slots[i])) - 1; t.slots[i]>>32 == hash && bytes.Equal(t.key(group), key) {
			return t.row(group)
		}
	}
	t.keys = append(withRoom(t.keys, len(key)), key...)
	t.ends = append(withRoom(t.ends, 1), uint32(len(t.keys)))
	t.cells = withRoom(t.cells, len(t.columns))
	for range t.columns {
		t.cells = append(t.cells, cell{})
	}
	t.slots[i] = hash<<32 | uint64(t.groups())
	if 2*t.groups() > len(t.slots) {
		t.grow()
	}
	return t.row(t.groups() - 1)
}

func (t *table) grow() {
	slots := make([]uint64, 2*len(t.slots))
	mask := uint64(len(slots) - 1)
	for _, slot := range t.slots {
		if slot != 0 {
			i := slot >> 32 & mask
			for slots[i] != 0 {
				i = (i + 1) & mask
			}
			slots[i] = slot
		}
	}
	t.slots = slots
}

// withRoom returns s with room for n more. append would grow a large slice by a quarter, and so copy it five times over.
func withRoom[T any](s []T, n int) []T {
	if len(s)+n > cap(s) {
		return doubled(s, n)
	}
	return s
}

// doubled returns a copy of s with room for as much again and n more. It does not go far beyond the size of a full table.
func doubled[T any](s []T, n int) []T {
	full := tableBytesMax / int(reflect.TypeFor[T]().Size())
	room := max(min(len(s), full-len(s)), len(s)/4)
	return append(make([]T, 0, len(s)+room+n), s...)
}

// merge adds s to a cell of a column, and keeps no memory of s. It is commutative and associative.
func (t *table) merge(c *cell, of *column, s *state) {
	f := of.function
	// Most values are small numbers with the scale of their cell.
	alike := c.kind == smallCell && s.text == nil && s.number.large == nil && s.number.scale == int(c.size)
	switch x, y := c.value, s.number.small; {
	case f == count || s.count == 0:
	case alike && (f == sum || f == mean) && (x+y > x) == (y > 0):
		c.value = x + y
	case alike && f == minimum && c.count > 0:
		c.value = min(x, y)
	case alike && f == maximum && c.count > 0:
		c.value = max(x, y)
	case f == sum || f == mean:
		t.setNumber(c, t.add(t.number(c), s.number))
	case f == quantile:
		t.addToBucket(c, y, s.count)
	case f.hasItems():
		t.addItem(c, s.text, s.count)
	case f.hasPairs():
		t.addPair(c, of, s.text)
	case c.count > 0 && (t.order(s, c) < 0) != (f == minimum):
	case s.text != nil:
		t.setText(c, s.text)
	default:
		t.setNumber(c, s.number)
	}
	c.count += s.count
}

// order compares the value of s with that of c. As in jq, all numbers come before all strings.
func (t *table) order(s *state, c *cell) int {
	switch {
	case s.text != nil && c.kind == textCell:
		return compareStrings(s.text, t.text(c))
	case s.text != nil:
		return 1
	case c.kind == textCell:
		return -1
	}
	return t.compare(s.number, t.number(c))
}

func (t *table) number(c *cell) decimal {
	if c.kind == largeCell {
		return decimal{large: t.larges[c.value], scale: int(c.size)}
	}
	return decimal{small: c.value, scale: int(c.size)}
}

func (t *table) setNumber(c *cell, d decimal) {
	c.size = int32(d.scale)
	if d.large == nil && c.kind != largeCell {
		c.kind, c.value = smallCell, d.small
	} else {
		t.setLarge(c, d)
	}
}

func (t *table) setLarge(c *cell, d decimal) {
	if c.kind != largeCell {
		c.kind, c.value = largeCell, int64(len(t.larges))
		t.larges = append(t.larges, new(big.Int))
		t.largesBytes += largeBytes
	}
	n := t.larges[c.value]
	before := cap(n.Bits())
	if d.large != nil {
		n.Set(d.large)
	} else {
		n.SetInt64(d.small)
	}
	t.largesBytes += 8 * (cap(n.Bits()) - before)
}

func (t *table) text(c *cell) []byte { return t.texts[c.value:][:c.size] }

// setText overwrites the cell's text if the new one fits. Otherwise the old one is waste until the next reset.
func (t *table) setText(c *cell, text []byte) {
	if c.kind == textCell && len(text) <= int(c.size) {
		copy(t.texts[c.value:], text)
	} else {
		c.kind, c.value = textCell, int64(len(t.texts))
		t.texts = append(withRoom(t.texts, len(text)), text...)
	}
	c.size = int32(len(text))
}
