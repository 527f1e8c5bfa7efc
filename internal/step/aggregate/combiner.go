package aggregate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/expr/jq"
)

const (
	// maxLineBytes limits both the output of one jq filter for a line and the total size of a line's group keys.
	maxLineBytes = 16 << 20
	// maxValuesPerLine limits how many values one line may add to all groups together. A jq filter can have several outputs,
	// so a line can have many values and be in many groups, and each value is added to each group.
	maxValuesPerLine = 1 << 18
	// maxCombinerBytes limits the memory used by groups between two calls of Flush. A block approaches the limit only
	// if its filters put each line into hundreds of groups.
	maxCombinerBytes = 256 << 20
	// maxRetainedTableBytes is the size of the largest table whose memory is reused after Flush. The table for a
	// typical block is smaller.
	maxRetainedTableBytes = 8 << 20
	// maxExcerptBytes is how much of a value an error message quotes: enough to recognize it.
	maxExcerptBytes = 40
)

// Combiner is the first phase of an aggregate. It accumulates lines in a hash table of groups, and Flush emits one
// partial result, or partial, per group, which is usually far less data than the lines. It is not safe for concurrent use.
//
// As in SQL, an aggregate has group keys and result columns. The jq filters in its setting "by" give the group keys. Each
// column in its setting "into" applies a function, such as sum, to the outputs of its own filter. What a function has
// accumulated so far is its state. The functions distinct and collect keep all values. The functions top, min_by and max_by
// keep pairs: a key by which they rank, and the value that they return.
//
// A line is added in two stages. First its group keys and column updates are computed (staged), which may fail. Only
// then are they applied to the table, so a line that fails changes nothing.
type Combiner struct {
	aggregate *Aggregate
	machine   *jq.Machine // runs the aggregate's jq filters on the loaded line
	table     *groupTable
	line      []byte // the current line
	lines     uint64 // lines loaded since the last Flush
	// collectedBytes is the size of the values that those lines passed to collect. It is tracked separately because the
	// table stores a repeated value once, whereas a partial repeats it.
	collectedBytes int
	// nullCounts has, for each filter, how often it gave null in those lines. Many nulls cause a warning that a field name
	// may be misspelled.
	nullCounts []fieldpath.Count

	// The next fields are used only with a window. Windows may overlap, so lines are grouped by pane instead: a slice of time
	// of which each window contains a whole number. The fields hold the time of the current line, and cache the pane of the
	// last line that was added.
	eventTime          int64
	paneStart, paneEnd int64
	paneKey            []byte // the encoded pane number, followed by space for a group key

	// The staged keys and updates of the current line, and scratch space for computing them.
	keys, scratchKeys keyList
	updates           []columnUpdate
	updateTexts       []byte     // backing storage for the updates whose values are not numbers
	pairKeys          []jq.Value // the non-null keys of one top, min_by or max_by column
	jsonBuf           []byte
}

// keyList stores group keys back to back. ends has the end offset of each.
type keyList struct {
	bytes []byte
	ends  []int
}

// columnUpdate is one value to be merged into a result column. The value has the form of a state that covers only itself.
type columnUpdate struct {
	column int
	funcState
}

// NewCombiner returns an empty Combiner.
func (a *Aggregate) NewCombiner() *Combiner {
	return &Combiner{aggregate: a, machine: a.program.NewMachine(maxLineBytes), table: newTable(a.into), nullCounts: make([]fieldpath.Count, len(a.nullCounts))}
}

// Add adds a JSON line. The line belongs to one group for each combination of the outputs of the "by" filters, and so to
// no group if one of them has no output. Every non-null output of an "into" filter is aggregated. A line that fails
// changes nothing.
func (c *Combiner) Add(ctx context.Context, line []byte) error {
	if _, err := c.Load(ctx, line); err != nil {
		return err
	}
	return c.AddLoaded(ctx)
}

// Load is the first half of Add. It loads a line and returns its event time in microseconds (see ParseEventTime), or 0
// if the aggregate has no window. The caller can then decide whether to call AddLoaded.
func (c *Combiner) Load(ctx context.Context, line []byte) (int64, error) {
	if err := c.machine.Load(line); err != nil {
		return 0, err
	}
	c.line = line
	c.lines++
	a := c.aggregate
	if a.paneGrid == nil { // paneGrid divides time into panes, and is nil without a window.
		return 0, nil
	}
	values, err := c.machine.Run(ctx, a.timeColumn.filterIndex)
	if err != nil {
		return 0, fmt.Errorf("time: %w", err)
	}
	if len(values) != 1 {
		return 0, fmt.Errorf("time: %s got %d values, but needs exactly one", a.timeColumn.displayExpr(), len(values))
	}
	if c.eventTime, err = ParseEventTime(values[0], a.paneGrid.zone); err != nil {
		return 0, fmt.Errorf("time: %s %w", a.timeColumn.displayExpr(), err)
	}
	return c.eventTime, nil
}

// AddLoaded is the second half of Add. It adds the line from the last call of Load.
func (c *Combiner) AddLoaded(ctx context.Context) error {
	if err := c.stageKeys(ctx); err != nil || len(c.keys.ends) == 0 {
		return err
	}
	if err := c.stageUpdates(ctx); err != nil {
		return err
	}
	if int64(c.table.sizeBytes()+c.collectedBytes)+c.estimateAddedBytes() > maxCombinerBytes {
		return fmt.Errorf("the groups of one block take more than %d MiB", maxCombinerBytes>>20)
	}
	start := 0
	for _, end := range c.keys.ends {
		key := c.keys.bytes[start:end]
		if c.aggregate.paneGrid != nil {
			key = c.prependPane(key)
		}
		row := c.table.findOrAdd(key)
		for i := range c.updates {
			u := &c.updates[i]
			col := &c.aggregate.into[u.column]
			c.table.merge(&row[u.column], col, &u.funcState)
			if col.function == funcCollect {
				c.collectedBytes += len(u.text)
			}
		}
		start = end
	}
	return nil
}

// prependPane returns key prefixed with the pane of the current line.
func (c *Combiner) prependPane(key []byte) []byte {
	if g := c.aggregate.paneGrid; c.eventTime < c.paneStart || c.eventTime >= c.paneEnd {
		pane := g.PaneOf(c.eventTime)
		c.paneStart, c.paneEnd = g.PaneStart(pane), g.PaneStart(pane+1)
		c.paneKey = appendPane(c.paneKey[:0], pane)
	}
	c.paneKey = append(c.paneKey[:paneBytes], key...)
	return c.paneKey
}

// Flush appends the partials for the lines added since the last Flush to dst, and resets the Combiner. A partial is a
// line whose group key is everything before its only tab. The same lines in the same order produce the same bytes.
func (c *Combiner) Flush(dst []byte) []byte {
	defer c.reset()
	return c.aggregate.appendPartials(dst, c.table)
}

// FlushEntries is like Flush, but yields entries for a key-value store instead of partials. Each group has a "head" entry
// with the states of its columns. The values of distinct and collect can be too many for one entry, so each follows as an
// "item" entry of its own. yield must not retain the slices of an Entry.
func (c *Combiner) FlushEntries(yield func(Entry) error) error {
	defer c.reset()
	var sortKey []byte
	for group := range c.table.numGroups() {
		pane, key := c.aggregate.splitPaneKey(c.table.key(group))
		// Encode the group key so that its bytes sort in the order of its values. The Combiner's own keys are well-formed.
		sortKey, _ = appendSortKey(sortKey[:0], key, len(c.aggregate.by))
		// The argument true makes yieldGroup sort the item entries. The state of an item of distinct is a single byte that never
		// changes. Fixed tells the store that it can overwrite such an entry instead of merging it.
		err := c.table.yieldGroup(sortKey, c.table.row(group), true, func(key, state []byte) error {
			return yield(Entry{Pane: pane, Group: sortKey, Item: key[len(sortKey):], State: state, Fixed: isItem(state) && len(state) == 1})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// reset empties the Combiner, and adds its null counts to those of the Aggregate.
func (c *Combiner) reset() {
	if c.table.sizeBytes() > maxRetainedTableBytes {
		c.table = newTable(c.aggregate.into)
	} else {
		c.table.reset()
	}
	c.aggregate.mu.Lock()
	defer c.aggregate.mu.Unlock()
	for i := range c.nullCounts {
		c.nullCounts[i].Lines = c.lines
		c.aggregate.nullCounts[i].Add(c.nullCounts[i])
		c.nullCounts[i].Missing = 0
	}
	c.line, c.lines = nil, 0
	c.collectedBytes = 0
}

// countNull records that col is null in the current line.
func (c *Combiner) countNull(col *column) {
	n := &c.nullCounts[col.filterIndex]
	// For the first few such lines, look for a field with a similar name, which the warning suggests.
	if n.Missing++; n.WantsSample() {
		n.Near = fieldpath.SuggestPath(col.filterText, c.line)
	}
}

func isNull(values []jq.Value) bool { return len(values) == 1 && values[0].Kind() == jq.Null }

// estimateAddedBytes returns an approximate upper bound on how much the staged line will grow the table.
func (c *Combiner) estimateAddedBytes() int64 {
	return int64(len(c.keys.bytes)) + int64(len(c.keys.ends))*int64(len(c.updateTexts)+len(c.aggregate.into)*cellBytes)
}

// stageKeys runs the "by" filters, and stores the keys of all groups of the current line in c.keys.
func (c *Combiner) stageKeys(ctx context.Context) error {
	c.keys.bytes, c.keys.ends = c.keys.bytes[:0], append(c.keys.ends[:0], 0)
	if len(c.aggregate.by) == 0 {
		c.keys.bytes, c.keys.ends[0] = append(c.keys.bytes, noKey...), len(noKey)
	}
	for i := range c.aggregate.by {
		values, err := c.machine.Run(ctx, c.aggregate.by[i].filterIndex)
		if isNull(values) {
			c.countNull(&c.aggregate.by[i])
		}
		if err == nil {
			err = c.extendKeys(values, i > 0)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", c.aggregate.by[i].Name, err)
		}
	}
	return nil
}

var errKeyTooLong = fmt.Errorf("the key of the group is longer than %d KiB", maxValueBytes>>10)

// extendKeys replaces c.keys with its Cartesian product with values.
func (c *Combiner) extendKeys(values []jq.Value, needsSeparator bool) error {
	if k := &c.keys; len(values) == 1 && len(k.ends) == 1 {
		if needsSeparator {
			k.bytes = append(k.bytes, fieldSeparator)
		}
		k.bytes = values[0].AppendKey(k.bytes)
		if k.ends[0] = len(k.bytes); len(k.bytes) > maxValueBytes {
			return errKeyTooLong
		}
		return nil
	}
	next, start := keyList{c.scratchKeys.bytes[:0], c.scratchKeys.ends[:0]}, 0
	for _, end := range c.keys.ends {
		for _, v := range values {
			keyStart := len(next.bytes)
			if next.bytes = append(next.bytes, c.keys.bytes[start:end]...); needsSeparator {
				next.bytes = append(next.bytes, fieldSeparator)
			}
			next.bytes = v.AppendKey(next.bytes)
			next.ends = append(next.ends, len(next.bytes))
			if len(next.bytes)-keyStart > maxValueBytes {
				return errKeyTooLong
			}
			if len(next.ends) > maxValuesPerLine || len(next.bytes) > maxLineBytes {
				return fmt.Errorf("the line is in more than %d groups, or their keys exceed %d MiB", maxValuesPerLine, maxLineBytes>>20)
			}
		}
		start = end
	}
	c.keys, c.scratchKeys = next, c.keys
	return nil
}

// stageUpdates runs the "into" filters, and stores their values in c.updates.
func (c *Combiner) stageUpdates(ctx context.Context) error {
	c.updates, c.updateTexts = c.updates[:0], c.updateTexts[:0]
	lastWasOneNumber := false // the last filter produced exactly one number
	for i := range c.aggregate.into {
		column := &c.aggregate.into[i]
		// Two kinds of column have no filter. One is a count without an argument, which uses only s.count. The others are the
		// hidden min and max of the event time in a session window, which is a window that ends after a gap without lines.
		if column.filterIndex < 0 {
			s := c.newUpdate(i)
			s.count, s.number.small = 1, c.eventTime // a decimal keeps its digits in small if they fit an int64
			continue
		}
		// Reuse the number of the previous column if this one reads the same, like max(.ms) after mean(.ms).
		if n := len(c.updates); column.sameInputAsPrevious && lastWasOneNumber && (n+1)*len(c.keys.ends) <= maxValuesPerLine {
			s := c.newUpdate(i)
			s.count, s.number = 1, c.updates[n-1].number
			continue
		}
		values, err := c.machine.Run(ctx, column.filterIndex)
		if err != nil {
			return fmt.Errorf("%s: %w", column.Name, err)
		}
		lastWasOneNumber = len(values) == 1 && values[0].Kind() == jq.Number
		if isNull(values) {
			c.countNull(column)
		}
		if column.function.storesPairs() {
			if err := c.stagePairs(ctx, i, values); err != nil {
				return fmt.Errorf("%s: %w", column.Name, err)
			}
			continue
		}
		if (len(c.updates)+len(values))*len(c.keys.ends) > maxValuesPerLine {
			return fmt.Errorf("%s: the line adds more than %d values to its groups", column.Name, maxValuesPerLine)
		}
		for _, v := range values {
			if problem := c.initState(c.newUpdate(i), column.function, v); problem != "" {
				return fmt.Errorf("%s: %s got the %s %s, %s", column.Name, column.displayExpr(), v.Kind(), excerpt(v), problem)
			}
		}
	}
	return nil
}

// newUpdate appends an update for a column, and returns its empty state. Filling that in place is much cheaper than
// copying a state.
func (c *Combiner) newUpdate(column int) *funcState {
	n := len(c.updates)
	c.updates = slices.Grow(c.updates, 1)[:n+1]
	u := &c.updates[n]
	*u = columnUpdate{}
	u.column = column
	return &u.funcState
}

// stagePairs stages the updates of column i, which is top, min_by or max_by. Such a column has two consecutive filters.
// keys are the outputs of the first, by which it ranks. Each non-null key is paired with each output of the second.
func (c *Combiner) stagePairs(ctx context.Context, i int, keys []jq.Value) error {
	c.pairKeys = c.pairKeys[:0]
	for _, key := range keys {
		if key.Kind() != jq.Null {
			c.pairKeys = append(c.pairKeys, key)
		}
	}
	if len(c.pairKeys) == 0 {
		return nil
	}
	column := &c.aggregate.into[i]
	values, err := c.machine.Run(ctx, column.filterIndex+1)
	if err != nil {
		return err
	}
	maxPairBytes := min(maxValueBytes, maxArrayBytes/column.maxPairs-1)
	for _, key := range c.pairKeys {
		if key.Kind() == jq.String {
			if remedy := c.machine.CheckRanked(key); remedy != "" {
				return fmt.Errorf("%s got %s, %s%s", column.displayExpr(), excerpt(key), rankedTextProblem, remedy)
			}
		}
		c.jsonBuf = key.AppendCompact(c.jsonBuf[:0])
		keyBytes := len(c.jsonBuf)
		for _, v := range values {
			c.jsonBuf = v.AppendCompact(c.jsonBuf[:keyBytes])
			if len(c.jsonBuf) > maxPairBytes {
				return fmt.Errorf("%s got a key and a value of %d bytes, and can keep at most %d", column.displayExpr(), len(c.jsonBuf), maxPairBytes)
			}
			start := len(c.updateTexts)
			// Store the key as a collation key: an encoding whose bytes compare as jq compares the values.
			c.updateTexts = append(c.table.appendCollationKey(c.updateTexts, c.jsonBuf[:keyBytes]), pairSeparator)
			c.updateTexts = append(c.updateTexts, c.jsonBuf[keyBytes:]...)
			s := c.newUpdate(i)
			s.count, s.text = 1, c.updateTexts[start:]
			if len(c.updates)*len(c.keys.ends) > maxValuesPerLine || len(c.updateTexts) > maxCombinerBytes {
				return fmt.Errorf("the line adds more than %d values or %d MiB to its groups", maxValuesPerLine, maxCombinerBytes>>20)
			}
		}
	}
	return nil
}

// initDistinctOrCollect sets the empty state s of distinct or collect to represent the single value v, or returns a
// phrase that describes the problem. For distinct, values that are equal in jq get the same text.
func (c *Combiner) initDistinctOrCollect(s *funcState, f aggregateFunc, v jq.Value) (problem string) {
	start := len(c.updateTexts)
	if f == funcDistinct && v.Kind() < jq.Array { // the kinds below Array are the scalars
		c.updateTexts = v.AppendKey(c.updateTexts)
	} else {
		c.updateTexts = v.AppendCompact(c.updateTexts)
	}
	if len(c.updateTexts)-start > maxValueBytes {
		return fmt.Sprintf("which is longer than %d KiB", maxValueBytes>>10)
	}
	// Arrays and objects can be equal although their JSON differs. Their collation keys are then the same, and are much cheaper
	// to compute than canonical JSON.
	if f == funcDistinct && v.Kind() >= jq.Array {
		c.jsonBuf = append(c.jsonBuf[:0], c.updateTexts[start:]...)
		c.updateTexts = c.table.appendCollationKey(c.updateTexts[:start], c.jsonBuf)
	}
	s.count, s.text = 1, c.updateTexts[start:]
	return ""
}

// initState sets the empty state s to represent the single value v. If f cannot accept v, it returns a phrase that
// describes the problem.
func (c *Combiner) initState(s *funcState, f aggregateFunc, v jq.Value) (problem string) {
	start, isMinOrMax := len(c.updateTexts), f == funcMin || f == funcMax
	switch kind := v.Kind(); {
	case kind == jq.Null:
		return ""
	case f == funcCount:
	case f.storesAllValues():
		return c.initDistinctOrCollect(s, f, v)
	case kind == jq.Number:
		var ok bool
		if s.number, ok = parseDecimal(v.RawJSON(), maxDigits); !ok {
			return fmt.Sprintf("which has more than %d digits before or after its point", maxDigits)
		}
		if f == funcQuantile {
			bucket, ok := bucketOf(s.number) // A quantile is estimated from a histogram, so only the number's bucket is kept.
			if !ok {
				return fmt.Sprintf("but needs 0, or a magnitude from %g to %g", 1/maxMagnitude, maxMagnitude)
			}
			s.number = decimal{small: bucket}
		}
	case kind == jq.String && isMinOrMax:
		if remedy := c.machine.CheckRanked(v); remedy != "" {
			return rankedTextProblem + remedy
		}
		c.updateTexts = v.AppendKey(c.updateTexts)
		if s.text = c.updateTexts[start:]; len(s.text) > maxValueBytes {
			return fmt.Sprintf("which is longer than %d KiB", maxValueBytes>>10)
		}
	case isMinOrMax:
		return "but needs a number or a string"
	default:
		return "but needs a number"
	}
	s.count = 1
	return ""
}

const rankedTextProblem = "which would be ranked as text: "

// excerpt returns the start of a value's JSON, for an error message.
func excerpt(v jq.Value) string {
	text := v.AppendJSON(nil)
	if len(text) > maxExcerptBytes {
		text = append(text[:maxExcerptBytes], "…"...)
	}
	return strings.ToValidUTF8(string(text), "")
}

// SetSource sets the provider of $meta and input_filename for the filters.
func (c *Combiner) SetSource(s jq.LineSource) { c.machine.SetSource(s) }
