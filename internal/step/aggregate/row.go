package aggregate

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"weir/internal/failure/exitcode"
)

// maxArrayBytes limits the JSON size of the array that the aggregate functions `collect` and `top` produce, because a
// row is built in memory.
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

// RowBuilder builds the output row, a JSON line, of one group of an aggregate. A row has the bounds of the time window
// if there is one, the group key, and the result columns. The pipeline file lists the key columns under `by` and the
// result columns under `into`, and Aggregate has fields of the same names.
//
// A window consists of panes, which are slices of time. For each pane, a group's state is stored as key-value entries of
// two kinds:
//
//   - One main entry, called the head, has the state of most aggregate functions, such as `sum` and `max`.
//   - The functions `distinct` and `collect` need every value that they have seen, and have an item entry for each. The
//     key of that entry, called the item, encodes the column and identifies the value.
//
// Call Add for each entry of the group and then Append, and repeat for the next group. A RowBuilder is not safe for
// concurrent use.
type RowBuilder struct {
	aggregate        *Aggregate
	headMerger       *Merger       // combines the head entries of the panes
	items            []columnItems // indexed by column
	lastDistinctItem []byte        // the previous item of a distinct column, to skip duplicates

	// stateIsResultText is set if all functions are `count`, `sum`, `min` or `max`, whose state is stored as the JSON text
	// of their result. If such a row has only one head entry, that text is copied to the row without parsing.
	stateIsResultText bool
	firstHead         []byte // the state of that head entry
	numHeads          int    // head entries added for the current row

	window        int64  // the window whose bounds are cached, identified by the number of its first pane
	bounds        []byte // the cached JSON for the bounds of window, with which a row starts
	collationKeys []byte // scratch space for byte-comparable encodings of the values of collect
}

// columnItems accumulates the item entries of one column.
type columnItems struct {
	size   int64  // for distinct, the number of values; for collect, their total bytes, including a comma each
	texts  []byte // for collect, the JSON texts of the values, concatenated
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
	// The constants for `count`, `sum`, `min` and `max` come first and end with funcMax. Every later function computes its
	// result from its state.
	//
	// The state of a session window, which ends after a gap in activity, must be parsed too. It has two hidden columns that
	// hold the session's earliest and latest event time. Their filterIndex has the special value eventTimeFilter.
	needsComputing := slices.ContainsFunc(a.into, func(c column) bool { return c.function > funcMax || c.filterIndex == eventTimeFilter })
	return &RowBuilder{aggregate: a, stateIsResultText: !needsComputing, headMerger: a.NewMerger(), items: make([]columnItems, len(a.into))}
}

// Add adds an entry of the current group, from any pane of the window. item is empty for a head entry. Equal items must
// be added consecutively.
func (r *RowBuilder) Add(item, state []byte) error {
	if len(item) == 0 {
		return r.addHead(state)
	}
	// For `collect`, decoded has the JSON text of the value and how often it has occurred.
	column, decoded, err := r.aggregate.decodeItem(item, state)
	if err != nil {
		return err
	}
	items := &r.items[column]
	if r.aggregate.into[column].function == funcDistinct {
		if !bytes.Equal(item, r.lastDistinctItem) {
			r.lastDistinctItem = append(r.lastDistinctItem[:0], item...)
			items.size++
		}
		return nil
	}
	items.size += min(decoded.count, maxArrayBytes) * int64(len(decoded.text)+1)
	if items.size < maxArrayBytes {
		from := len(items.texts)
		items.texts = append(items.texts, decoded.text...)
		items.values = append(items.values, collectedValue{from: int32(from), to: int32(len(items.texts)), count: int32(decoded.count)})
	}
	return nil
}

func (r *RowBuilder) addHead(state []byte) error {
	r.numHeads++
	if r.stateIsResultText && r.numHeads == 1 {
		r.firstHead = append(r.firstHead[:0], state...)
		return nil
	}
	if r.stateIsResultText && r.numHeads == 2 {
		if err := r.headMerger.addHead(r.firstHead); err != nil {
			return err
		}
	}
	return r.headMerger.addHead(state)
}

// Append appends the row to dst as a JSON line, and resets r. groupKey holds the encoded values of the key columns.
// window is the number of the window's first pane, and is ignored for sessions. The only possible error is a
// *LimitError, in which case the line has only the window and the group key.
func (r *RowBuilder) Append(dst, groupKey []byte, window int64) ([]byte, error) {
	defer r.reset()
	a, start := r.aggregate, len(dst)
	dst = r.appendBounds(dst, window)
	for i := range a.by {
		dst, groupKey = decodeSortKeyValue(append(dst, a.by[i].jsonPrefix...), groupKey)
	}
	groupEnd, firstHead := len(dst), r.firstHead
	for i := range a.into {
		c := &a.into[i]
		if c.function == funcCollect && r.items[i].size >= maxArrayBytes {
			return truncateRow(dst[:groupEnd], start, fmt.Sprintf(
				"more than %d MiB in %s, which is the limit of collect: add a field to by, or use top", maxArrayBytes>>20, c.Name))
		}
		var text []byte
		if r.stateIsResultText && r.numHeads == 1 {
			// Take this column's text from the head entry, which has one field for each column.
			text, firstHead, _ = cutByte(firstHead, fieldSeparator)
		}
		if len(text) > 0 {
			dst = append(append(dst, c.jsonPrefix...), text...)
		} else if c.filterIndex != eventTimeFilter { // The hidden columns of a session are not printed.
			dst = r.appendResult(append(dst, c.jsonPrefix...), i)
		}
	}
	dst = append(dst, '}')
	if size := len(dst) - start; a.maxRowBytes > 0 && size > a.maxRowBytes {
		return truncateRow(dst[:groupEnd], start, fmt.Sprintf("a row of %d bytes, but the limit for a record is %d: raise record-max", size, a.maxRowBytes))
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
	if !r.stateIsResultText || r.numHeads > 1 {
		r.headMerger.reset()
	}
	r.numHeads = 0
	r.lastDistinctItem = r.lastDistinctItem[:0]
	for i := range r.items {
		if items := &r.items[i]; items.size > 0 {
			*items = columnItems{texts: items.texts[:0], values: items.values[:0]}
		}
	}
}

func (r *RowBuilder) appendBounds(dst []byte, window int64) []byte {
	switch grid := r.aggregate.paneGrid; {
	case grid == nil: // The aggregate has no time window.
	case grid.gap > 0: // a session; its first two columns hold its earliest and its latest event time
		return grid.appendBounds(dst, r.headMerger.row[0].value, r.headMerger.row[1].value+grid.gap)
	case r.bounds == nil || window != r.window:
		r.window = window
		// A fixed window starts with the pane that has its number, and is grid.Panes panes long.
		r.bounds = grid.appendBounds(r.bounds[:0], grid.PaneStart(window), grid.PaneStart(window+grid.Panes))
	}
	return append(dst, r.bounds...)
}

// appendResult appends the value of column i.
func (r *RowBuilder) appendResult(dst []byte, i int) []byte {
	// The merger has one cell with the merged state of each column. Longer values, such as lists and texts, are kept in its
	// table, and the cell only refers to them.
	table, cell := r.headMerger.table, &r.headMerger.row[i]
	switch f := table.columns[i].function; {
	case f == funcCount:
		return strconv.AppendInt(dst, cell.count, 10)
	case f == funcDistinct:
		return strconv.AppendInt(dst, r.items[i].size, 10)
	case f == funcCollect:
		return r.appendCollected(dst, &r.items[i])
	case f == funcTop:
		dst = append(dst, '[')
		for _, e := range table.list(cell) {
			// Each element is a pair of a sort key and a value.
			_, value := splitPair(table.pairText(e))
			dst = append(append(dst, value...), ',')
		}
		return closeArray(dst)
	case cell.count == 0:
		return append(dst, "null"...)
	case f == funcMinBy || f == funcMaxBy:
		_, value := splitPair(table.pairText(table.list(cell)[0]))
		return append(dst, value...)
	case f == funcQuantile:
		return appendQuantile(dst, table.list(cell), cell.count, table.columns[i].quantileFraction)
	case f == funcMean:
		return table.appendMean(dst, table.number(cell), cell.count)
	case cell.kind == textCell:
		return append(dst, table.text(cell)...)
	}
	return table.number(cell).appendCanonical(dst)
}

// appendCollected appends the values of collect as an array, in jq's sort order. Equal values, such as 1 and 1.0, are
// ordered by their text.
func (r *RowBuilder) appendCollected(dst []byte, items *columnItems) []byte {
	if len(items.values) > 1 {
		r.collationKeys = r.collationKeys[:0]
		for i := range items.values {
			v := &items.values[i]
			v.keyFrom = int32(len(r.collationKeys))
			r.collationKeys = r.headMerger.table.appendCollationKey(r.collationKeys, items.texts[v.from:v.to])
			v.keyTo = int32(len(r.collationKeys))
		}
		slices.SortFunc(items.values, func(x, y collectedValue) int {
			if order := bytes.Compare(r.collationKeys[x.keyFrom:x.keyTo], r.collationKeys[y.keyFrom:y.keyTo]); order != 0 {
				return order
			}
			return bytes.Compare(items.texts[x.from:x.to], items.texts[y.from:y.to])
		})
	}
	dst = append(dst, '[')
	for _, v := range items.values {
		for range v.count {
			dst = append(append(dst, items.texts[v.from:v.to]...), ',')
		}
	}
	return closeArray(dst)
}

// closeArray closes a JSON array in which every value is followed by a comma.
func closeArray(dst []byte) []byte { return append(bytes.TrimSuffix(dst, []byte(",")), ']') }
