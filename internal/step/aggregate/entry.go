package aggregate

import (
	"bytes"
	"encoding/binary"
	"strconv"
)

// Entry is a piece of the state of a group in a pane. Its size does not grow with the input, so it suits a sorted file or store.
//
// A group has one head, whose State is that of a partial without the values of distinct and collect. Each of these values is an item.
// Its Item is its column's index in two bytes, and the value. Its State is itemMark, followed for collect by how often it came.
type Entry struct {
	Pane  int64
	Group []byte // the sort key; none is a prefix of another
	Item  []byte // empty for the head
	State []byte
	Fixed bool // The item always has this State, so it needs no merging.
}

const (
	itemMark    = '#' // No head begins with it.
	columnBytes = 2
)

func isItem(state []byte) bool { return len(state) > 0 && state[0] == itemMark }

// itemCount returns how often an item counts.
func itemCount(state []byte) (n int64, ok bool) {
	if len(state) <= 1 {
		return 1, isItem(state)
	}
	n, ok = parseInteger(state[1:])
	return n, ok && n > 0 && isItem(state)
}

// readItem checks the Item and the State of an item.
func (a *Aggregate) readItem(item, itemState []byte) (column int, s state, err error) {
	n, ok := itemCount(itemState)
	if !ok || len(item) <= columnBytes {
		return 0, s, errDamaged
	}
	column = int(binary.BigEndian.Uint16(item))
	if column >= len(a.into) || !a.into[column].function.hasItems() {
		return 0, s, errDamaged
	}
	return column, state{count: n, text: item[columnBytes:]}, nil
}

// yieldGroup yields the head of a row under key, and then each item under key and its Item. It is the last use of the row.
func (t *table) yieldGroup(key []byte, row []cell, sorted bool, yield yield) error {
	t.states = t.appendStates(t.states[:0], row, false)
	if err := yield(key, t.states); err != nil {
		return err
	}
	for i := range row {
		f := t.columns[i].function
		if !f.hasItems() {
			continue
		}
		items := t.itemsOf(&row[i])
		if sorted && len(items) > 1 {
			t.sortItems(items)
		}
		t.itemKey = binary.BigEndian.AppendUint16(append(t.itemKey[:0], key...), uint16(i))
		for _, item := range items {
			t.itemKey = append(t.itemKey[:len(key)+columnBytes], t.item(item)...)
			t.states = append(t.states[:0], itemMark)
			if f == collect {
				t.states = strconv.AppendInt(t.states, item.size, 10)
			}
			if err := yield(t.itemKey, t.states); err != nil {
				return err
			}
		}
	}
	return nil
}

// GroupKeyLen returns the length of the Group with which key begins.
func (a *Aggregate) GroupKeyLen(key []byte) (n int) {
	for range 2 * len(a.by) {
		n += bytes.IndexByte(key[n:], 0) + 1
	}
	return n
}

// SessionBounds returns the first and the last time of the lines in the State of a head. Only sessions have these.
func (a *Aggregate) SessionBounds(head []byte) (first, last int64) {
	text, head, _ := bytes.Cut(head, []byte{separator})
	first, _ = parseInteger(text)
	text, _, _ = bytes.Cut(head, []byte{separator})
	last, _ = parseInteger(text)
	return first, last
}

// Merger merges the States of entries. It is for one goroutine.
type Merger struct {
	table *table
	row   []cell
}

// NewMerger returns a new Merger.
func (a *Aggregate) NewMerger() *Merger { return newMerger(a.into) }

func newMerger(columns []column) *Merger {
	return &Merger{table: newTable(columns), row: make([]cell, len(columns))}
}

// Merge appends the sum of two States of the same Group and Item. dst may be x[:0].
func (m *Merger) Merge(dst, x, y []byte) ([]byte, error) {
	if isItem(x) {
		nx, okx := itemCount(x)
		ny, oky := itemCount(y)
		switch {
		case !okx || !oky:
			return nil, errDamaged
		case len(x) == 1:
			return append(dst, itemMark), nil
		}
		return strconv.AppendInt(append(dst, itemMark), nx+ny, 10), nil
	}
	m.reset()
	if m.add(x) != nil || m.add(y) != nil {
		return nil, errDamaged
	}
	return m.table.appendStates(dst, m.row, false), nil
}

func (m *Merger) add(head []byte) error { return m.table.mergeStates(m.row, head) }

// sum returns the sum of the heads that were added. It is valid until the next call.
func (m *Merger) sum() []byte {
	t := m.table
	t.states = t.appendStates(t.states[:0], m.row, false)
	return t.states
}

func (m *Merger) reset() {
	clear(m.row)
	m.table.resetValues()
}
