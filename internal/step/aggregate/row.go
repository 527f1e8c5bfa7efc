package aggregate

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"weir/internal/exitcode"
)

// arrayBytesMax is the longest array of collect or top, as JSON. A row is in memory as a whole.
const arrayBytesMax = 16 << 20

// LimitError says that a group has too much for a row. Other groups are not affected.
type LimitError struct {
	group  string // the start of the row, as JSON
	excess string
}

func (e *LimitError) Error() string { return fmt.Sprintf("the group %.200s has %s", e.group, e.excess) }

// ExitCode says that the input is at fault.
func (e *LimitError) ExitCode() int { return exitcode.Data }

// RowBuilder makes the row of one group after the other. It is for one goroutine.
type RowBuilder struct {
	aggregate *Aggregate
	heads     *Merger
	bags      []bag  // by column
	last      []byte // the last Item of a distinct

	// The states of count, sum, min and max are their results. A row that has only these, and one head, is printed without parsing.
	literal bool
	sole    []byte // that head
	added   int    // heads

	window int64
	bounds []byte // of that window, as a row begins
	ranks  []byte
}

// bag has the items of one column.
type bag struct {
	size   int64 // for distinct the number of values, and for collect their bytes with a comma each
	texts  []byte
	values []collected
}

// collected is a value of collect.
type collected struct {
	from, to         int32 // in bag.texts
	rankFrom, rankTo int32 // in RowBuilder.ranks
	count            int32
}

// NewRowBuilder returns an empty Row.
func (a *Aggregate) NewRowBuilder() *RowBuilder {
	computed := slices.ContainsFunc(a.into, func(c column) bool { return c.function > maximum || c.filter == lineTime })
	return &RowBuilder{aggregate: a, literal: !computed, heads: a.NewMerger(), bags: make([]bag, len(a.into))}
}

// Add adds an entry of the group, from any pane of the window. Equal items must follow each other.
func (r *RowBuilder) Add(item, state []byte) error {
	if len(item) == 0 {
		return r.addHead(state)
	}
	column, s, err := r.aggregate.readItem(item, state)
	if err != nil {
		return err
	}
	b := &r.bags[column]
	if r.aggregate.into[column].function == distinct {
		if !bytes.Equal(item, r.last) {
			r.last = append(r.last[:0], item...)
			b.size++
		}
		return nil
	}
	b.size += min(s.count, arrayBytesMax) * int64(len(s.text)+1)
	if b.size < arrayBytesMax {
		from := len(b.texts)
		b.texts = append(b.texts, s.text...)
		b.values = append(b.values, collected{from: int32(from), to: int32(len(b.texts)), count: int32(s.count)})
	}
	return nil
}

func (r *RowBuilder) addHead(state []byte) error {
	r.added++
	if r.literal && r.added == 1 {
		r.sole = append(r.sole[:0], state...)
		return nil
	}
	if r.literal && r.added == 2 {
		if err := r.heads.add(r.sole); err != nil {
			return err
		}
	}
	return r.heads.add(state)
}

// Append appends the row as a line of JSON, and empties r. Sessions need no number of a window. The only error is a *LimitError, with
// which the row has just its window and its group.
func (r *RowBuilder) Append(dst, group []byte, window int64) ([]byte, error) {
	defer r.reset()
	a, start := r.aggregate, len(dst)
	dst = r.appendBounds(dst, window)
	for i := range a.by {
		dst, group = cutSortKey(append(dst, a.by[i].prefix...), group)
	}
	groupEnd, sole := len(dst), r.sole
	for i := range a.into {
		c := &a.into[i]
		if c.function == collect && r.bags[i].size >= arrayBytesMax {
			return refuse(dst[:groupEnd], start, fmt.Sprintf(
				"more than %d MiB in %s, which is the limit of collect: add a field to by, or use top", arrayBytesMax>>20, c.Name))
		}
		var text []byte
		if r.literal && r.added == 1 {
			text, sole, _ = cutByte(sole, separator)
		}
		if len(text) > 0 {
			dst = append(append(dst, c.prefix...), text...)
		} else if c.filter != lineTime {
			dst = r.appendResult(append(dst, c.prefix...), i)
		}
	}
	dst = append(dst, '}')
	if size := len(dst) - start; a.recordMax > 0 && size > a.recordMax {
		return refuse(dst[:groupEnd], start, fmt.Sprintf("a row of %d bytes, and a record has at most %d: raise record-max", size, a.recordMax))
	}
	return append(dst, '\n'), nil
}

// refuse ends the row that begins at start after its group.
func refuse(dst []byte, start int, excess string) ([]byte, error) {
	if len(dst) == start {
		dst = append(dst, '{')
	}
	dst = append(dst, '}')
	return append(dst, '\n'), &LimitError{group: string(dst[start:]), excess: excess}
}

func (r *RowBuilder) reset() {
	if !r.literal || r.added > 1 {
		r.heads.reset()
	}
	r.added = 0
	r.last = r.last[:0]
	for i := range r.bags {
		if b := &r.bags[i]; b.size > 0 {
			*b = bag{texts: b.texts[:0], values: b.values[:0]}
		}
	}
}

func (r *RowBuilder) appendBounds(dst []byte, window int64) []byte {
	switch g := r.aggregate.grid; {
	case g == nil:
	case g.gap > 0:
		return g.appendBounds(dst, r.heads.row[0].value, r.heads.row[1].value+g.gap)
	case r.bounds == nil || window != r.window:
		r.window = window
		r.bounds = g.appendBounds(r.bounds[:0], g.PaneStart(window), g.PaneStart(window+g.Panes))
	}
	return append(dst, r.bounds...)
}

// appendResult appends the value of column i.
func (r *RowBuilder) appendResult(dst []byte, i int) []byte {
	t, c := r.heads.table, &r.heads.row[i]
	switch f := t.columns[i].function; {
	case f == count:
		return strconv.AppendInt(dst, c.count, 10)
	case f == distinct:
		return strconv.AppendInt(dst, r.bags[i].size, 10)
	case f == collect:
		return r.appendCollected(dst, &r.bags[i])
	case f == top:
		dst = append(dst, '[')
		for _, e := range t.list(c) {
			_, value := cutPair(t.pair(e))
			dst = append(append(dst, value...), ',')
		}
		return closeArray(dst)
	case c.count == 0:
		return append(dst, "null"...)
	case f == minBy || f == maxBy:
		_, value := cutPair(t.pair(t.list(c)[0]))
		return append(dst, value...)
	case f == quantile:
		return appendQuantile(dst, t.list(c), c.count, t.columns[i].share)
	case f == mean:
		return t.appendMean(dst, t.number(c), c.count)
	case c.kind == textCell:
		return append(dst, t.text(c)...)
	}
	return t.number(c).append(dst)
}

// appendCollected appends the values as jq sorts them. Equal ones are in the order of their spellings.
func (r *RowBuilder) appendCollected(dst []byte, b *bag) []byte {
	if len(b.values) > 1 {
		r.ranks = r.ranks[:0]
		for i := range b.values {
			v := &b.values[i]
			v.rankFrom = int32(len(r.ranks))
			r.ranks = r.heads.table.appendRank(r.ranks, b.texts[v.from:v.to])
			v.rankTo = int32(len(r.ranks))
		}
		slices.SortFunc(b.values, func(x, y collected) int {
			if order := bytes.Compare(r.ranks[x.rankFrom:x.rankTo], r.ranks[y.rankFrom:y.rankTo]); order != 0 {
				return order
			}
			return bytes.Compare(b.texts[x.from:x.to], b.texts[y.from:y.to])
		})
	}
	dst = append(dst, '[')
	for _, v := range b.values {
		for range v.count {
			dst = append(append(dst, b.texts[v.from:v.to]...), ',')
		}
	}
	return closeArray(dst)
}

// closeArray ends an array that has a comma after each value.
func closeArray(dst []byte) []byte { return append(bytes.TrimSuffix(dst, []byte(",")), ']') }
