package aggregate

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"weir/internal/exitcode"
)

// maxArrayBytes limits the JSON size of the array that collect or top produces, because a row is built in memory.
const maxArrayBytes = 16 << 20

// LimitError reports that the row of a group exceeds a size limit. Other groups are not affected.
type LimitError struct {
	group     string // the start of the row, as JSON
	limitText string // describes the limit that was exceeded
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("the group %.200s has %s", e.group, e.limitText)
}

// ExitCode returns the exit status for bad input data.
func (e *LimitError) ExitCode() int { return exitcode.Data }

// RowBuilder turns the entries of a group into its output row, a JSON line. Call Add for each entry of the group and
// then Append, and repeat for the next group. A group has one head entry per pane (time slice), with the state of most
// functions, and an item entry for each value of distinct and collect.
//
// A RowBuilder is not safe for concurrent use.
type RowBuilder struct {
	aggregate        *Aggregate
	headMerger       *Merger
	items            []columnItems // indexed by column
	lastDistinctItem []byte        // the previous Item of a distinct column, to skip duplicates

	// statesAreResults is set if all functions are count, sum, min or max, whose encoded state is also their result. If
	// such a row has only one head entry, it is printed without parsing.
	statesAreResults bool
	firstHead        []byte // the state of that head entry
	numHeads         int    // head entries added for the current row

	window        int64  // the number of the window whose bounds are cached
	bounds        []byte // the cached JSON for the bounds of window, with which a row starts
	collationKeys []byte // scratch space for byte-comparable encodings of the values of collect
}

// columnItems accumulates the item entries of one column.
type columnItems struct {
	size   int64 // for distinct, the number of values; for collect, their total bytes, including a comma each
	texts  []byte
	values []collectedValue
}

// collectedValue is one value of collect, with its number of occurrences.
type collectedValue struct {
	from, to       int32 // offsets in columnItems.texts
	keyFrom, keyTo int32 // offsets in RowBuilder.collationKeys
	count          int32
}

// NewRowBuilder returns an empty RowBuilder.
func (a *Aggregate) NewRowBuilder() *RowBuilder {
	// The functions after funcMax compute their result from their state. A session's hidden time columns must be parsed too.
	needsComputing := slices.ContainsFunc(a.into, func(c column) bool { return c.function > funcMax || c.filterIndex == eventTimeFilter })
	return &RowBuilder{aggregate: a, statesAreResults: !needsComputing, headMerger: a.NewMerger(), items: make([]columnItems, len(a.into))}
}

// Add adds an entry of the current group, from any pane of the window. Equal items must be added consecutively.
func (r *RowBuilder) Add(item, state []byte) error {
	if len(item) == 0 {
		return r.addHead(state)
	}
	column, s, err := r.aggregate.decodeItem(item, state)
	if err != nil {
		return err
	}
	b := &r.items[column]
	if r.aggregate.into[column].function == funcDistinct {
		if !bytes.Equal(item, r.lastDistinctItem) {
			r.lastDistinctItem = append(r.lastDistinctItem[:0], item...)
			b.size++
		}
		return nil
	}
	b.size += min(s.count, maxArrayBytes) * int64(len(s.text)+1)
	if b.size < maxArrayBytes {
		from := len(b.texts)
		b.texts = append(b.texts, s.text...)
		b.values = append(b.values, collectedValue{from: int32(from), to: int32(len(b.texts)), count: int32(s.count)})
	}
	return nil
}

func (r *RowBuilder) addHead(state []byte) error {
	r.numHeads++
	if r.statesAreResults && r.numHeads == 1 {
		r.firstHead = append(r.firstHead[:0], state...)
		return nil
	}
	if r.statesAreResults && r.numHeads == 2 {
		if err := r.headMerger.addHead(r.firstHead); err != nil {
			return err
		}
	}
	return r.headMerger.addHead(state)
}

// Append appends the row to dst as a JSON line, and resets r. window is the window's number, which is ignored for
// sessions. The only possible error is a *LimitError, in which case the line has only the window and the group key.
func (r *RowBuilder) Append(dst, group []byte, window int64) ([]byte, error) {
	defer r.reset()
	a, start := r.aggregate, len(dst)
	dst = r.appendBounds(dst, window)
	for i := range a.by {
		dst, group = decodeSortKeyValue(append(dst, a.by[i].jsonPrefix...), group)
	}
	groupEnd, firstHead := len(dst), r.firstHead
	for i := range a.into {
		c := &a.into[i]
		if c.function == funcCollect && r.items[i].size >= maxArrayBytes {
			return truncateRow(dst[:groupEnd], start, fmt.Sprintf(
				"more than %d MiB in %s, which is the limit of collect: add a field to by, or use top", maxArrayBytes>>20, c.Name))
		}
		var text []byte
		if r.statesAreResults && r.numHeads == 1 {
			text, firstHead, _ = cutByte(firstHead, fieldSeparator)
		}
		if len(text) > 0 {
			dst = append(append(dst, c.jsonPrefix...), text...)
		} else if c.filterIndex != eventTimeFilter {
			dst = r.appendResult(append(dst, c.jsonPrefix...), i)
		}
	}
	dst = append(dst, '}')
	if size := len(dst) - start; a.maxRowBytes > 0 && size > a.maxRowBytes {
		return truncateRow(dst[:groupEnd], start, fmt.Sprintf("a row of %d bytes, and a record has at most %d: raise record-max", size, a.maxRowBytes))
	}
	return append(dst, '\n'), nil
}

// truncateRow closes a row that exceeds a limit, and returns its *LimitError. The row starts at dst[start], and dst
// must end after its group key.
func truncateRow(dst []byte, start int, limitText string) ([]byte, error) {
	if len(dst) == start {
		dst = append(dst, '{')
	}
	dst = append(dst, '}')
	return append(dst, '\n'), &LimitError{group: string(dst[start:]), limitText: limitText}
}

func (r *RowBuilder) reset() {
	if !r.statesAreResults || r.numHeads > 1 {
		r.headMerger.reset()
	}
	r.numHeads = 0
	r.lastDistinctItem = r.lastDistinctItem[:0]
	for i := range r.items {
		if b := &r.items[i]; b.size > 0 {
			*b = columnItems{texts: b.texts[:0], values: b.values[:0]}
		}
	}
}

func (r *RowBuilder) appendBounds(dst []byte, window int64) []byte {
	switch g := r.aggregate.paneGrid; {
	case g == nil:
	case g.gap > 0: // a session; its first two columns hold its earliest and its latest event time
		return g.appendBounds(dst, r.headMerger.row[0].value, r.headMerger.row[1].value+g.gap)
	case r.bounds == nil || window != r.window:
		r.window = window
		// A fixed window starts with the pane that has its number, and is g.Panes panes long.
		r.bounds = g.appendBounds(r.bounds[:0], g.PaneStart(window), g.PaneStart(window+g.Panes))
	}
	return append(dst, r.bounds...)
}

// appendResult appends the value of column i.
func (r *RowBuilder) appendResult(dst []byte, i int) []byte {
	t, c := r.headMerger.table, &r.headMerger.row[i]
	switch f := t.columns[i].function; {
	case f == funcCount:
		return strconv.AppendInt(dst, c.count, 10)
	case f == funcDistinct:
		return strconv.AppendInt(dst, r.items[i].size, 10)
	case f == funcCollect:
		return r.appendCollected(dst, &r.items[i])
	case f == funcTop:
		dst = append(dst, '[')
		for _, e := range t.list(c) {
			_, value := splitPair(t.pairText(e))
			dst = append(append(dst, value...), ',')
		}
		return closeArray(dst)
	case c.count == 0:
		return append(dst, "null"...)
	case f == funcMinBy || f == funcMaxBy:
		_, value := splitPair(t.pairText(t.list(c)[0]))
		return append(dst, value...)
	case f == funcQuantile:
		return appendQuantile(dst, t.list(c), c.count, t.columns[i].quantileFraction)
	case f == funcMean:
		return t.appendMean(dst, t.number(c), c.count)
	case c.kind == textCell:
		return append(dst, t.text(c)...)
	}
	return t.number(c).appendCanonical(dst)
}

// appendCollected appends the values of collect as an array, in jq's sort order. Equal values, such as 1 and 1.0, are
// ordered by their text.
func (r *RowBuilder) appendCollected(dst []byte, b *columnItems) []byte {
	if len(b.values) > 1 {
		r.collationKeys = r.collationKeys[:0]
		for i := range b.values {
			v := &b.values[i]
			v.keyFrom = int32(len(r.collationKeys))
			r.collationKeys = r.headMerger.table.appendCollationKey(r.collationKeys, b.texts[v.from:v.to])
			v.keyTo = int32(len(r.collationKeys))
		}
		slices.SortFunc(b.values, func(x, y collectedValue) int {
			if order := bytes.Compare(r.collationKeys[x.keyFrom:x.keyTo], r.collationKeys[y.keyFrom:y.keyTo]); order != 0 {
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

// closeArray closes a JSON array in which every value is followed by a comma.
func closeArray(dst []byte) []byte { return append(bytes.TrimSuffix(dst, []byte(",")), ']') }
