package aggregate

// The cells of distinct and collect have items, in the order in which they first came. An item is an element: a word for its text, and
// how often it came. A text of at most eight bytes is its own word, which is positive, since JSON and ranks begin with ASCII and have no
// zero byte. The word of a longer text is negative: 31 bits of its hash, and then the offset in texts of its length and its bytes.

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math"
	"math/bits"
	"slices"
)

const (
	// listedItemsMax is the most items that are searched one by one, in the cell's list. More get an itemSet.
	listedItemsMax = 16
	// A table keeps the memory of setsKeptMax sets with up to setItemsKeptMax items over a reset, which is enough for a usual block.
	setsKeptMax     = 32
	setItemsKeptMax = 4096
	// setItemBytes is an item of a set with its two slots.
	setItemBytes = elementBytes + 2*4
	// sortedItemBytes is what an item takes besides, while its set is sorted.
	sortedItemBytes = elementBytes + 2*16
	lengthBytes     = 4
	// indexMask is the part of a slot that names its item; combinerBytesMax allows fewer. The other bits are a mark from the item's
	// hash, which spares most reads of other items.
	indexMask = 1<<24 - 1
)

// itemSet has the items of one cell.
type itemSet struct {
	items []element
	slots []uint32 // open addressing, at most half full: a mark, and then the index of an item + 1
}

// addItem counts a value of distinct or collect n times.
func (t *table) addItem(c *cell, text []byte, n int64) {
	tag := int64(firstWord(text))
	if len(text) > wordBytes || tag < 0 {
		tag = tagOf(int64(maphash.Bytes(t.seed, text)) | math.MinInt64)
	}
	if c.kind != setCell {
		list := t.list(c)
		for i, e := range list {
			if tagOf(e.at) == tag && (tag >= 0 || bytes.Equal(t.item(e), text)) {
				list[i].size += n
				return
			}
		}
		if len(list) < listedItemsMax {
			t.insert(c, len(list), t.newItem(tag, text, n))
			return
		}
		t.makeSet(c)
	}
	s := &t.sets[c.value]
	if 2*len(s.items) >= len(s.slots) {
		t.growSet(s)
	}
	hash, mask := t.hashTag(tag), uint64(len(s.slots)-1)
	i, mark := hash&mask, markOf(hash)
	for ; s.slots[i] != 0; i = (i + 1) & mask {
		if s.slots[i]&^indexMask != mark {
			continue
		}
		if e := &s.items[s.slots[i]&indexMask-1]; tagOf(e.at) == tag && (tag >= 0 || bytes.Equal(t.item(*e), text)) {
			e.size += n
			return
		}
	}
	s.items = append(s.items, t.newItem(tag, text, n))
	s.slots[i] = mark | uint32(len(s.items))
}

func markOf(hash uint64) uint32 { return uint32(hash>>32) &^ indexMask }

// tagOf returns the word of an item without its offset. Equal texts have equal tags.
func tagOf(word int64) int64 {
	if word < 0 {
		return word &^ math.MaxUint32
	}
	return word
}

// hashTag folds a product twice, as wyhash does. The factor is 2^64 divided by the golden ratio.
func (t *table) hashTag(tag int64) uint64 {
	const factor = 0x9e3779b97f4a7c15
	high, low := bits.Mul64(uint64(tag)^t.salt, factor)
	high, low = bits.Mul64(high^low, factor)
	return high ^ low
}

func (t *table) newItem(tag int64, text []byte, n int64) element {
	if tag < 0 {
		tag |= int64(len(t.texts))
		t.texts = binary.LittleEndian.AppendUint32(withRoom(t.texts, lengthBytes+len(text)), uint32(len(text)))
		t.texts = append(t.texts, text...)
	}
	return element{tag, n}
}

// makeSet moves the list of a cell to a set that has no slots yet.
func (t *table) makeSet(c *cell) {
	index := len(t.sets)
	t.sets = slices.Grow(t.sets, 1)[:index+1]
	s := &t.sets[index]
	s.items = append(s.items[:0], t.list(c)...)
	s.slots = s.slots[:0]
	c.kind, c.value = setCell, int64(index)
}

// growSet doubles a set that is full.
func (t *table) growSet(s *itemSet) {
	size := 2 * len(s.items)
	t.setsBytes += (size - len(s.slots)/2) * setItemBytes
	t.largestSet = max(t.largestSet, size)
	if cap(s.slots) < 2*size {
		s.items = append(make([]element, 0, size), s.items...)
		s.slots = make([]uint32, 2*size)
	} else {
		s.slots = s.slots[:2*size]
		clear(s.slots)
	}
	mask := uint64(len(s.slots) - 1)
	for index, e := range s.items {
		hash := t.hashTag(tagOf(e.at))
		i := hash & mask
		for s.slots[i] != 0 {
			i = (i + 1) & mask
		}
		s.slots[i] = markOf(hash) | uint32(index+1)
	}
}

func (t *table) resetSets() {
	for i := range t.sets {
		if i >= setsKeptMax || cap(t.sets[i].items) > setItemsKeptMax {
			t.sets[i] = itemSet{}
		}
	}
	t.sets = t.sets[:0]
	t.setsBytes = 0
	t.largestSet = 0
}

func (t *table) itemsOf(c *cell) []element {
	if c.kind == setCell {
		return t.sets[c.value].items
	}
	return t.list(c)
}

// sortItems orders items by their texts, after which their set cannot be searched. Its short loops let their cache misses overlap.
func (t *table) sortItems(items []element) {
	order := t.itemSorter.sort(len(items), func(i int) []byte { return t.item(items[i]) })
	t.unsorted = append(t.unsorted[:0], items...)
	for i, e := range order {
		items[i] = t.unsorted[e.index]
	}
}

// item returns the text of an item. It is valid until the next call.
func (t *table) item(e element) []byte {
	if e.at < 0 {
		text := t.texts[uint32(e.at):]
		return text[lengthBytes:][:binary.LittleEndian.Uint32(text)]
	}
	binary.BigEndian.PutUint64(t.word[:], uint64(e.at))
	return t.word[:wordBytes-bits.TrailingZeros64(uint64(e.at))/8]
}
