package aggregate

import (
	"bytes"
	"hash/maphash"
	"math/big"
	"math/rand/v2"
	"reflect"
)

// funcState is the partial result of one aggregate function, such as sum, quantile or top, over some values. All input
// is merged into a groupTable in this form, so a single value is a funcState with count 1.
//
// Numbers have the type decimal, which is an integer coefficient and a scale, the number of decimal places.
type funcState struct {
	count  int64   // the number of values; for functions other than count, mean, quantile and collect, it only matters whether it is 0
	number decimal // the sum, the minimum or the maximum; for quantile, which keeps a histogram, the number of a bucket
	// text is used instead of number in three cases. For distinct and collect, it is a value. For top, min_by and max_by, it
	// is a pair of a sort key and a value. For a minimum or maximum that is a string, it is the string as canonical JSON.
	text []byte
}

// stateCell stores the state of one column of one group. It contains no pointers, so the garbage collector does not
// have to scan tables.
//
// Some functions, such as quantile and top, need a list of values in each cell. For them, value is the list's offset in
// groupTable.elements, and size is its length.
type stateCell struct {
	count int64
	value int64 // depends on kind
	size  int32 // the scale of a number, or the length of a text
	kind  cellKind
}

// cellKind tells how to interpret stateCell.value.
type cellKind uint8

const (
	int64Cell  cellKind = iota // the coefficient of a decimal
	bigIntCell                 // an index into groupTable.bigInts
	textCell                   // an offset into groupTable.texts
	setCell                    // an index into groupTable.sets
)

// Sizes in bytes, from which a table estimates its memory use.
const (
	cellBytes           = 24
	groupBytes          = 4 + 2*16 // a group's entry in groupTable.keyOffsets, and the two entries needed to sort it
	slotBytes           = 8        // an element of groupTable.slots
	bigIntOverheadBytes = 80       // a big.Int, a pointer to it and its spare capacity, excluding its digits
)

// minSlots is the size of an empty hash table. It must be a power of two.
const minSlots = 64

// groupTable is the hash table in which an aggregate accumulates its groups, both when it computes partial results and
// when it combines them. It maps a group key to a row of cells, one per column. Groups are numbered in insertion order.
//
// Keys, cells and variable-sized values are stored in a few large slices, so adding a group rarely allocates, and reset
// can reuse the memory.
type groupTable struct {
	columns []column
	seed    maphash.Seed
	setSeed uint64 // the hash seed of the elements of sets
	// slots is the hash index of the groups. It uses open addressing, and is at most half full. An element holds 32 bits of
	// the key's hash and the group's number + 1, or 0 if it is free.
	slots      []uint64
	keys       []byte
	keyOffsets []uint32 // the key of group g is keys[keyOffsets[g]:keyOffsets[g+1]]
	cells      []stateCell

	// Storage that cells refer to.
	texts        []byte
	bigInts      []*big.Int
	bigIntsBytes int
	elements     []listElement // the lists of quantile, top, min_by and max_by, and short ones of distinct and collect
	sets         []itemSet     // the values of distinct and collect, for cells that have many
	setsBytes    int
	largestSet   int // the capacity of the largest set, in items

	// Scratch space for encoding and sorting the table's contents, to avoid allocations.
	itemKey, encodedStates []byte
	inlineItemBuf          [wordBytes]byte
	unsorted               []listElement
	itemSorter             radixSorter
	calculator             // does decimal arithmetic
	collator               // builds byte strings that sort like the values they encode
}

func newTable(columns []column) *groupTable {
	return &groupTable{columns: columns, seed: maphash.MakeSeed(), setSeed: rand.Uint64(), slots: make([]uint64, minSlots), keyOffsets: []uint32{0}}
}

func (t *groupTable) numGroups() int { return len(t.keyOffsets) - 1 }

func (t *groupTable) key(group int) []byte { return t.keys[t.keyOffsets[group]:t.keyOffsets[group+1]] }

func (t *groupTable) row(group int) []stateCell {
	return t.cells[group*len(t.columns):][:len(t.columns)]
}

// sizeBytes estimates the memory in use, including what is needed to sort the groups and the largest set. There are two
// to four hash slots for each group, so it assumes three.
func (t *groupTable) sizeBytes() int {
	groups := len(t.keys) + t.numGroups()*(groupBytes+3*slotBytes) + len(t.cells)*cellBytes
	return groups + len(t.texts) + t.bigIntsBytes + len(t.elements)*elementBytes + t.setsBytes + t.largestSet*sortedItemBytes
}

// reset empties the table but retains its memory.
func (t *groupTable) reset() {
	clear(t.slots)
	t.keys = t.keys[:0]
	t.keyOffsets = t.keyOffsets[:1]
	t.cells = t.cells[:0]
	t.resetValues()
}

// resetValues discards the storage that cells refer to.
func (t *groupTable) resetValues() {
	clear(t.bigInts)
	t.bigInts = t.bigInts[:0]
	t.bigIntsBytes = 0
	t.texts = t.texts[:0]
	t.elements = t.elements[:0]
	t.resetSets()
}

// findOrAdd returns the row for key, and adds an empty row if the key is new. The row is valid until the next call.
func (t *groupTable) findOrAdd(key []byte) []stateCell {
	hash, mask := maphash.Bytes(t.seed, key)>>32, uint64(len(t.slots)-1)
	i := hash & mask
	for ; t.slots[i] != 0; i = (i + 1) & mask {
		if group := int(uint32(t.slots[i])) - 1; t.slots[i]>>32 == hash && bytes.Equal(t.key(group), key) {
			return t.row(group)
		}
	}
	t.keys = append(ensureCapacity(t.keys, len(key)), key...)
	t.keyOffsets = append(ensureCapacity(t.keyOffsets, 1), uint32(len(t.keys)))
	t.cells = ensureCapacity(t.cells, len(t.columns))
	for range t.columns {
		t.cells = append(t.cells, stateCell{})
	}
	t.slots[i] = hash<<32 | uint64(t.numGroups())
	if 2*t.numGroups() > len(t.slots) {
		t.grow()
	}
	return t.row(t.numGroups() - 1)
}

func (t *groupTable) grow() {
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

// ensureCapacity returns s with capacity for n more elements. It avoids append's growth policy, which enlarges a big
// slice by only a quarter, and so copies its contents about five times in total.
func ensureCapacity[T any](s []T, n int) []T {
	if len(s)+n > cap(s) {
		return growSlice(s, n)
	}
	return s
}

// growSlice returns a copy of s with about twice the capacity, plus n. It grows more slowly near maxTableBytes, so that
// it does not allocate much more than a full table needs.
func growSlice[T any](s []T, n int) []T {
	maxLen := maxTableBytes / int(reflect.TypeFor[T]().Size())
	extra := max(min(len(s), maxLen-len(s)), len(s)/4)
	return append(make([]T, 0, len(s)+extra+n), s...)
}

// merge merges s into a cell of column col. It does not retain s. The operation is commutative and associative.
func (t *groupTable) merge(c *stateCell, col *column, s *funcState) {
	f := col.function
	// Fast path: most values fit in an int64 and have the same scale as their cell. A decimal keeps its coefficient in the
	// int64 field small if it fits there, in which case the big.Int field large is nil.
	sameScale := c.kind == int64Cell && s.text == nil && s.number.large == nil && s.number.scale == int(c.size)
	switch x, y := c.value, s.number.small; {
	case f == funcCount || s.count == 0:
	case sameScale && (f == funcSum || f == funcMean) && (x+y > x) == (y > 0): // the last condition rules out overflow
		c.value = x + y
	case sameScale && f == funcMin && c.count > 0:
		c.value = min(x, y)
	case sameScale && f == funcMax && c.count > 0:
		c.value = max(x, y)
	case f == funcSum || f == funcMean:
		t.setNumber(c, t.add(t.number(c), s.number))
	case f == funcQuantile:
		t.addToBucket(c, y, s.count)
	case f.storesAllValues():
		t.addItem(c, s.text, s.count)
	case f.storesPairs():
		t.addPair(c, col, s.text)
	case c.count > 0 && (t.compareToCell(s, c) < 0) != (f == funcMin): // the cell already has the better minimum or maximum
	case s.text != nil:
		t.setText(c, s.text)
	default:
		t.setNumber(c, s.number)
	}
	c.count += s.count
}

// compareToCell compares the value of s with that of c. As in jq, all numbers sort before all strings.
func (t *groupTable) compareToCell(s *funcState, c *stateCell) int {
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

func (t *groupTable) number(c *stateCell) decimal {
	if c.kind == bigIntCell {
		return decimal{large: t.bigInts[c.value], scale: int(c.size)}
	}
	return decimal{small: c.value, scale: int(c.size)}
}

func (t *groupTable) setNumber(c *stateCell, d decimal) {
	c.size = int32(d.scale)
	if d.large == nil && c.kind != bigIntCell {
		c.kind, c.value = int64Cell, d.small
	} else {
		t.setBigInt(c, d)
	}
}

func (t *groupTable) setBigInt(c *stateCell, d decimal) {
	if c.kind != bigIntCell {
		c.kind, c.value = bigIntCell, int64(len(t.bigInts))
		t.bigInts = append(t.bigInts, new(big.Int))
		t.bigIntsBytes += bigIntOverheadBytes
	}
	n := t.bigInts[c.value]
	before := cap(n.Bits())
	if d.large != nil {
		n.Set(d.large)
	} else {
		n.SetInt64(d.small)
	}
	t.bigIntsBytes += 8 * (cap(n.Bits()) - before)
}

func (t *groupTable) text(c *stateCell) []byte { return t.texts[c.value:][:c.size] }

// setText overwrites the cell's text in place if the new text fits. Otherwise the old space is wasted until the next
// reset.
func (t *groupTable) setText(c *stateCell, text []byte) {
	if c.kind == textCell && len(text) <= int(c.size) {
		copy(t.texts[c.value:], text)
	} else {
		c.kind, c.value = textCell, int64(len(t.texts))
		t.texts = append(ensureCapacity(t.texts, len(text)), text...)
	}
	c.size = int32(len(text))
}
