package aggregate

// An aggregate accumulates its groups in a groupTable, which has one cell (stateCell) for each column of each group. The
// aggregate functions `distinct` and `collect` have to keep the values that they have seen. This file stores those values,
// which it calls items.
//
// A cell keeps its items in first-seen order. It starts with a short list. When that is full, the items move to an itemSet,
// a hash set. The cell's kind then becomes setCell, and its value is the index of the set in groupTable.sets.
//
// An item is stored as a listElement, a pair of integers that other aggregate functions use too. For an item, the field
// size is the number of occurrences, and the field ref holds or refers to the text:
//
//   - A text of at most eight bytes is stored inline, as a big-endian number that is padded with zero bytes. The text is
//     JSON or a sort key, so it starts with an ASCII byte, which makes ref positive. It contains no zero byte, so the
//     padding shows where it ends.
//   - A longer text has a negative ref: 31 bits of its hash, followed by the offset in groupTable.texts at which its
//     length and its bytes are stored.
//
// An item's tag is its ref without that offset. Equal texts have equal tags, so a search compares tags before texts.

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math"
	"math/bits"
	"slices"
)

const (
	// maxListItems is the most items that are searched linearly in the cell's list. With more, the cell gets an
	// itemSet.
	maxListItems = 16
	// A table is reset after each block of input. It retains the memory of up to maxRetainedSets sets with up to
	// maxRetainedSetItems items each, which is enough for a typical block.
	maxRetainedSets     = 32
	maxRetainedSetItems = 4096
	// setItemBytes is the memory for one item in a set: the listElement, and two 4-byte slots of the hash table.
	setItemBytes = elementBytes + 2*4
	// sortedItemBytes is the additional memory for one item while its set is being sorted: a copy of the listElement, and
	// a 16-byte entry in each of the sorter's two buffers.
	sortedItemBytes   = elementBytes + 2*16
	lengthPrefixBytes = 4
	// slotIndexMask selects the bits of a hash table slot that hold the index of an item. The memory limit of a groupTable
	// (maxCombinerBytes) keeps every index within them. The other bits, the fingerprint, are taken from the hash of the item's
	// tag. A search skips most slots of other items by their fingerprint, without reading those items.
	slotIndexMask = 1<<24 - 1
)

// itemSet is an insertion-ordered hash set of the items of one cell.
type itemSet struct {
	items []listElement
	slots []uint32 // open addressing, at most half full; each slot is a fingerprint and the item's index + 1
}

// addItem adds n occurrences of a value to a cell of distinct or collect.
func (t *groupTable) addItem(c *stateCell, text []byte, n int64) {
	// Compute the tag. firstWord returns the first eight bytes of the text as a number, which is the tag of an inline text.
	// Any other text gets a hash with the sign bit set.
	tag := int64(firstWord(text))
	if len(text) > wordBytes || tag < 0 {
		tag = tagOf(int64(maphash.Bytes(t.seed, text)) | math.MinInt64)
	}
	if c.kind != setCell {
		list := t.list(c)
		for i, e := range list {
			if tagOf(e.ref) == tag && (tag >= 0 || bytes.Equal(t.itemText(e), text)) {
				list[i].size += n
				return
			}
		}
		if len(list) < maxListItems {
			t.insertElement(c, len(list), t.newItem(tag, text, n))
			return
		}
		t.convertToSet(c)
	}
	s := &t.sets[c.value]
	if 2*len(s.items) >= len(s.slots) {
		t.growSet(s)
	}
	hash, mask := t.hashTag(tag), uint64(len(s.slots)-1)
	i, fingerprint := hash&mask, slotFingerprint(hash)
	for ; s.slots[i] != 0; i = (i + 1) & mask {
		if s.slots[i]&^slotIndexMask != fingerprint {
			continue
		}
		if e := &s.items[s.slots[i]&slotIndexMask-1]; tagOf(e.ref) == tag && (tag >= 0 || bytes.Equal(t.itemText(*e), text)) {
			e.size += n
			return
		}
	}
	s.items = append(s.items, t.newItem(tag, text, n))
	s.slots[i] = fingerprint | uint32(len(s.items))
}

func slotFingerprint(hash uint64) uint32 { return uint32(hash>>32) &^ slotIndexMask }

// tagOf returns an item's tag: the inline text, or else the hash bits of ref.
func tagOf(ref int64) int64 {
	if ref < 0 {
		return ref &^ math.MaxUint32
	}
	return ref
}

// hashTag hashes a tag by two rounds of multiply-and-fold, like wyhash. The factor is 2^64 divided by the golden ratio.
func (t *groupTable) hashTag(tag int64) uint64 {
	const factor = 0x9e3779b97f4a7c15
	high, low := bits.Mul64(uint64(tag)^t.setSeed, factor)
	high, low = bits.Mul64(high^low, factor)
	return high ^ low
}

func (t *groupTable) newItem(tag int64, text []byte, n int64) listElement {
	if tag < 0 {
		tag |= int64(len(t.texts))
		t.texts = binary.LittleEndian.AppendUint32(ensureCapacity(t.texts, lengthPrefixBytes+len(text)), uint32(len(text)))
		t.texts = append(t.texts, text...)
	}
	return listElement{tag, n}
}

// convertToSet moves the items of a cell from its list to a new set. The set has no slots until growSet is called.
func (t *groupTable) convertToSet(c *stateCell) {
	index := len(t.sets)
	t.sets = slices.Grow(t.sets, 1)[:index+1]
	s := &t.sets[index]
	s.items = append(s.items[:0], t.list(c)...)
	s.slots = s.slots[:0]
	c.kind, c.value = setCell, int64(index)
}

// growSet doubles the capacity of a full set, and rehashes its items.
func (t *groupTable) growSet(s *itemSet) {
	size := 2 * len(s.items)
	t.setsBytes += (size - len(s.slots)/2) * setItemBytes
	t.largestSet = max(t.largestSet, size)
	if cap(s.slots) < 2*size {
		s.items = append(make([]listElement, 0, size), s.items...)
		s.slots = make([]uint32, 2*size)
	} else {
		s.slots = s.slots[:2*size]
		clear(s.slots)
	}
	mask := uint64(len(s.slots) - 1)
	for index, e := range s.items {
		hash := t.hashTag(tagOf(e.ref))
		i := hash & mask
		for s.slots[i] != 0 {
			i = (i + 1) & mask
		}
		s.slots[i] = slotFingerprint(hash) | uint32(index+1)
	}
}

func (t *groupTable) resetSets() {
	for i := range t.sets {
		if i >= maxRetainedSets || cap(t.sets[i].items) > maxRetainedSetItems {
			t.sets[i] = itemSet{}
		}
	}
	t.sets = t.sets[:0]
	t.setsBytes = 0
	t.largestSet = 0
}

func (t *groupTable) itemsOf(c *stateCell) []listElement {
	if c.kind == setCell {
		return t.sets[c.value].items
	}
	return t.list(c)
}

// sortItems sorts items by their text. Their set cannot be searched afterwards, because its slots hold the old indexes.
// The items are moved in a separate, simple loop after the order is known, so that the CPU can overlap the cache misses.
func (t *groupTable) sortItems(items []listElement) {
	order := t.itemSorter.sort(len(items), func(i int) []byte { return t.itemText(items[i]) })
	t.unsorted = append(t.unsorted[:0], items...)
	for i, e := range order {
		items[i] = t.unsorted[e.index]
	}
}

// itemText returns the text of an item. It is valid until the next call.
func (t *groupTable) itemText(e listElement) []byte {
	if e.ref < 0 {
		text := t.texts[uint32(e.ref):]
		return text[lengthPrefixBytes:][:binary.LittleEndian.Uint32(text)]
	}
	binary.BigEndian.PutUint64(t.inlineItemBuf[:], uint64(e.ref))
	return t.inlineItemBuf[:wordBytes-bits.TrailingZeros64(uint64(e.ref))/8]
}
