package aggregate

import (
	"bytes"
	"encoding/binary"
	"strconv"
)

// Entry is the key-value form of an aggregate's state. It is used in the temporary files to which an aggregate spills
// when memory is full, and in the key-value store of a window over unbounded input. An entry's size does not grow with
// the input.
//
// As in SQL's GROUP BY, a group is the lines that agree in the grouping fields, which Aggregate.by lists. Each output
// column, listed in Aggregate.into, applies a function such as "sum" to the group. For windows, time is divided into
// slices called panes, and a group has a separate state in each pane.
//
// The functions "distinct" and "collect" must store every value that they see, so there are two kinds of entries:
//
//   - Each group has one head entry. Its State holds the states of all columns, but omits the values of "distinct" and
//     "collect". Otherwise the encoding is that of the partial results that nodes send to each other.
//   - Each value of "distinct" or "collect" has an item entry. Its Item is the column index in two bytes, followed by the
//     value. Its State is itemMarker, followed for "collect" by the number of occurrences.
type Entry struct {
	Pane int64
	// Group is the group's sort key: its grouping fields, encoded so that the bytes compare as the values do. No sort key is
	// a prefix of another.
	Group []byte
	Item  []byte // empty in a head entry
	State []byte
	// Fixed is set if the State never changes, as for a value of "distinct". It can then be overwritten instead of merged.
	Fixed bool
}

const (
	itemMarker       = '#' // never the first byte of a head entry's State
	columnIndexBytes = 2
)

func isItem(state []byte) bool { return len(state) > 0 && state[0] == itemMarker }

// itemCount returns the number of occurrences stored in the State of an item entry. A value of "distinct" stores no
// number, and counts as 1.
func itemCount(state []byte) (n int64, ok bool) {
	if len(state) <= 1 {
		return 1, isItem(state)
	}
	n, ok = parseInteger(state[1:])
	return n, ok && n > 0 && isItem(state)
}

// decodeItem validates and decodes the Item and the State of an item entry.
func (a *Aggregate) decodeItem(item, itemState []byte) (column int, s funcState, err error) {
	n, ok := itemCount(itemState)
	if !ok || len(item) <= columnIndexBytes {
		return 0, s, errCorruptState
	}
	column = int(binary.BigEndian.Uint16(item))
	if column >= len(a.into) || !a.into[column].function.storesAllValues() {
		return 0, s, errCorruptState
	}
	return column, funcState{count: n, text: item[columnIndexBytes:]}, nil
}

// yieldGroup yields the entries of one group. A groupTable holds groups in memory, each as a row with one cell of state
// for each column.
//
// The head entry comes first, under key. Each item entry follows, under key plus its Item. If sorted is set, the items
// of a column come in byte order. The row must not be used afterwards.
func (t *groupTable) yieldGroup(key []byte, row []stateCell, sorted bool, yield yieldFunc) error {
	t.encodedStates = t.appendStates(t.encodedStates[:0], row, false) // false omits the values of distinct and collect
	if err := yield(key, t.encodedStates); err != nil {
		return err
	}
	for i := range row {
		f := t.columns[i].function
		if !f.storesAllValues() {
			continue
		}
		items := t.itemsOf(&row[i])
		if sorted && len(items) > 1 {
			t.sortItems(items)
		}
		t.itemKey = binary.BigEndian.AppendUint16(append(t.itemKey[:0], key...), uint16(i))
		for _, item := range items {
			t.itemKey = append(t.itemKey[:len(key)+columnIndexBytes], t.itemText(item)...)
			t.encodedStates = append(t.encodedStates[:0], itemMarker)
			if f == funcCollect {
				t.encodedStates = strconv.AppendInt(t.encodedStates, item.size, 10) // for an item, size is its number of occurrences
			}
			if err := yield(t.itemKey, t.encodedStates); err != nil {
				return err
			}
		}
	}
	return nil
}

// GroupKeyLen returns the length of the Entry.Group at the start of key. The encoding of each grouping field contains
// exactly two zero bytes, and ends with the second.
func (a *Aggregate) GroupKeyLen(key []byte) (n int) {
	for range 2 * len(a.by) {
		n += bytes.IndexByte(key[n:], 0) + 1
	}
	return n
}

// SessionBounds returns the earliest and the latest event time in the State of a head entry. It is valid only for
// session windows, which end when a group has had no line for some time. Their first two columns hold those times.
func (a *Aggregate) SessionBounds(head []byte) (first, last int64) {
	text, head, _ := bytes.Cut(head, []byte{fieldSeparator})
	first, _ = parseInteger(text)
	text, _, _ = bytes.Cut(head, []byte{fieldSeparator})
	last, _ = parseInteger(text)
	return first, last
}

// Merger merges the States of entries. It is not safe for concurrent use.
type Merger struct {
	table *groupTable // holds no groups; it only decodes states, and stores their variable-sized values
	row   []stateCell // the merged state of each column
}

// NewMerger returns a new Merger.
func (a *Aggregate) NewMerger() *Merger { return newMerger(a.into) }

func newMerger(columns []column) *Merger {
	return &Merger{table: newTable(columns), row: make([]stateCell, len(columns))}
}

// Merge merges two States that have the same Group and Item, and appends the result to dst. dst may be x[:0].
func (m *Merger) Merge(dst, x, y []byte) ([]byte, error) {
	if isItem(x) {
		nx, okx := itemCount(x)
		ny, oky := itemCount(y)
		switch {
		case !okx || !oky:
			return nil, errCorruptState
		case len(x) == 1: // a value of distinct, which has no count
			return append(dst, itemMarker), nil
		}
		return strconv.AppendInt(append(dst, itemMarker), nx+ny, 10), nil
	}
	m.reset()
	if m.addHead(x) != nil || m.addHead(y) != nil {
		return nil, errCorruptState
	}
	return m.table.appendStates(dst, m.row, false), nil
}

// addHead merges the State of a head entry into m.row.
func (m *Merger) addHead(head []byte) error { return m.table.mergeStates(m.row, head) }

// mergedHead returns the merged State of the heads added since the last reset. It is valid until the next call.
func (m *Merger) mergedHead() []byte {
	t := m.table
	t.encodedStates = t.appendStates(t.encodedStates[:0], m.row, false)
	return t.encodedStates
}

func (m *Merger) reset() {
	clear(m.row)
	m.table.resetValues()
}
