package aggregate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/step/jq"
)

const (
	// lineBytesMax is the most that one filter may give for a line, and the most that all keys of a line may take, in bytes.
	lineBytesMax = 16 << 20
	// lineValuesMax is the most values of a line, times the groups that it is in. Several outputs multiply.
	lineValuesMax = 1 << 18
	// combinerBytesMax is the most memory of the groups between two calls of Flush, in bytes. A block comes near it only if
	// its filters make hundreds of groups of each line.
	combinerBytesMax = 256 << 20
	// keptBytesMax is the largest table whose memory a Combiner keeps after Flush, in bytes. That of a usual block is smaller.
	keptBytesMax = 8 << 20
	// shownBytesMax is how much of a value an error quotes: enough to recognise it.
	shownBytesMax = 40
)

// Combiner turns lines into partials, one for each group. It is for one goroutine.
type Combiner struct {
	aggregate *Aggregate
	machine   *jq.Machine
	table     *table
	line      []byte            // the current one
	lines     uint64            // since the last Flush
	collected int               // the bytes that these lines gave to collect; the table has a repeated value once, and partials do not
	nulls     []fieldpath.Count // of these lines, by filter

	// With a window, these are the time of the current line, and the pane of the last one that was added.
	time               int64
	paneStart, paneEnd int64
	paneKey            []byte // the pane's number, and then room for a key

	// What the current line adds is gathered first, so that a line that fails changes nothing.
	keys, spare keyList
	updates     []update
	texts       []byte
	pairKeys    []jq.Value
	json        []byte
}

// keyList has keys one after the other.
type keyList struct {
	bytes []byte
	ends  []int
}

// update is a value for a column of Into.
type update struct {
	column int
	state
}

// NewCombiner returns an empty Combiner.
func (a *Aggregate) NewCombiner() *Combiner {
	return &Combiner{aggregate: a, machine: a.program.NewMachine(lineBytesMax), table: newTable(a.into), nulls: make([]fieldpath.Count, len(a.nulls))}
}

// Add adds a line of JSON. The line is in one group for each combination of the outputs of the filters of By, and so in
// none if one of them has no output. Each output of a filter of Into counts, unless it is null. A line that fails changes
// nothing.
func (c *Combiner) Add(ctx context.Context, line []byte) error {
	if _, err := c.Load(ctx, line); err != nil {
		return err
	}
	return c.AddLoaded(ctx)
}

// Load is the first half of Add. It reads a line, and returns its time as ParseEventTime does, or 0 without a window.
func (c *Combiner) Load(ctx context.Context, line []byte) (int64, error) {
	if err := c.machine.Load(line); err != nil {
		return 0, err
	}
	c.line = line
	c.lines++
	a := c.aggregate
	if a.grid == nil {
		return 0, nil
	}
	values, err := c.machine.Run(ctx, a.time.filter)
	if err != nil {
		return 0, fmt.Errorf("time: %w", err)
	}
	if len(values) != 1 {
		return 0, fmt.Errorf("time: %s got %d values, but needs exactly one", a.time.inLine(), len(values))
	}
	if c.time, err = ParseEventTime(values[0], a.grid.zone); err != nil {
		return 0, fmt.Errorf("time: %s %w", a.time.inLine(), err)
	}
	return c.time, nil
}

// AddLoaded is the second half of Add. It adds the line that was loaded.
func (c *Combiner) AddLoaded(ctx context.Context) error {
	if err := c.gatherKeys(ctx); err != nil || len(c.keys.ends) == 0 {
		return err
	}
	if err := c.gatherUpdates(ctx); err != nil {
		return err
	}
	if int64(c.table.bytes()+c.collected)+c.addedBytesMax() > combinerBytesMax {
		return fmt.Errorf("the groups of one block take more than %d MiB", combinerBytesMax>>20)
	}
	start := 0
	for _, end := range c.keys.ends {
		key := c.keys.bytes[start:end]
		if c.aggregate.grid != nil {
			key = c.inPane(key)
		}
		row := c.table.find(key)
		for i := range c.updates {
			u := &c.updates[i]
			of := &c.aggregate.into[u.column]
			c.table.merge(&row[u.column], of, &u.state)
			if of.function == collect {
				c.collected += len(u.text)
			}
		}
		start = end
	}
	return nil
}

// inPane returns a key with the pane of the current line before it.
func (c *Combiner) inPane(key []byte) []byte {
	if g := c.aggregate.grid; c.time < c.paneStart || c.time >= c.paneEnd {
		pane := g.PaneOf(c.time)
		c.paneStart, c.paneEnd = g.PaneStart(pane), g.PaneStart(pane+1)
		c.paneKey = appendPane(c.paneKey[:0], pane)
	}
	c.paneKey = append(c.paneKey[:paneBytes], key...)
	return c.paneKey
}

// Flush appends the partials of the lines that were added since the last Flush, and forgets these lines. A partial is a
// line whose key is all before its only tab. The same lines in the same order give the same bytes.
func (c *Combiner) Flush(dst []byte) []byte {
	defer c.forget()
	return c.aggregate.appendPartials(dst, c.table)
}

// FlushEntries is Flush with entries in place of partials. Each head comes before its items. yield must not keep their slices.
func (c *Combiner) FlushEntries(yield func(Entry) error) error {
	defer c.forget()
	var sortKey []byte
	for group := range c.table.groups() {
		pane, key := c.aggregate.cutPane(c.table.key(group))
		sortKey, _ = appendSortKey(sortKey[:0], key, len(c.aggregate.by)) // The Combiner's own keys are whole.
		err := c.table.yieldGroup(sortKey, c.table.row(group), true, func(key, state []byte) error {
			return yield(Entry{Pane: pane, Group: sortKey, Item: key[len(sortKey):], State: state, Fixed: isItem(state) && len(state) == 1})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// forget empties the Combiner, and hands its counts of nulls to the Aggregate.
func (c *Combiner) forget() {
	if c.table.bytes() > keptBytesMax {
		c.table = newTable(c.aggregate.into)
	} else {
		c.table.reset()
	}
	c.aggregate.mu.Lock()
	defer c.aggregate.mu.Unlock()
	for i := range c.nulls {
		c.nulls[i].Lines = c.lines
		c.aggregate.nulls[i].Add(c.nulls[i])
		c.nulls[i].Missing = 0
	}
	c.line, c.lines = nil, 0
	c.collected = 0
}

// noteNull counts the current line as one in which a column is null.
func (c *Combiner) noteNull(of *column) {
	n := &c.nulls[of.filter]
	if n.Missing++; n.WantsSample() {
		n.Near = fieldpath.SuggestPath(of.source, c.line)
	}
}

func isNull(values []jq.Value) bool { return len(values) == 1 && values[0].Kind() == jq.Null }

// addedBytesMax is about the most that the gathered line adds to the table.
func (c *Combiner) addedBytesMax() int64 {
	return int64(len(c.keys.bytes)) + int64(len(c.keys.ends))*int64(len(c.texts)+len(c.aggregate.into)*cellBytes)
}

func (c *Combiner) gatherKeys(ctx context.Context) error {
	c.keys.bytes, c.keys.ends = c.keys.bytes[:0], append(c.keys.ends[:0], 0)
	if len(c.aggregate.by) == 0 {
		c.keys.bytes, c.keys.ends[0] = append(c.keys.bytes, noKey...), len(noKey)
	}
	for i := range c.aggregate.by {
		values, err := c.machine.Run(ctx, c.aggregate.by[i].filter)
		if isNull(values) {
			c.noteNull(&c.aggregate.by[i])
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

var errLongKey = fmt.Errorf("the key of the group is longer than %d KiB", valueBytesMax>>10)

// extendKeys replaces each key by one for each value.
func (c *Combiner) extendKeys(values []jq.Value, separate bool) error {
	if k := &c.keys; len(values) == 1 && len(k.ends) == 1 {
		if separate {
			k.bytes = append(k.bytes, separator)
		}
		k.bytes = values[0].AppendKey(k.bytes)
		if k.ends[0] = len(k.bytes); len(k.bytes) > valueBytesMax {
			return errLongKey
		}
		return nil
	}
	next, start := keyList{c.spare.bytes[:0], c.spare.ends[:0]}, 0
	for _, end := range c.keys.ends {
		for _, v := range values {
			before := len(next.bytes)
			if next.bytes = append(next.bytes, c.keys.bytes[start:end]...); separate {
				next.bytes = append(next.bytes, separator)
			}
			next.bytes = v.AppendKey(next.bytes)
			next.ends = append(next.ends, len(next.bytes))
			if len(next.bytes)-before > valueBytesMax {
				return errLongKey
			}
			if len(next.ends) > lineValuesMax || len(next.bytes) > lineBytesMax {
				return fmt.Errorf("the line is in more than %d groups, or their keys exceed %d MiB", lineValuesMax, lineBytesMax>>20)
			}
		}
		start = end
	}
	c.keys, c.spare = next, c.keys
	return nil
}

func (c *Combiner) gatherUpdates(ctx context.Context) error {
	c.updates, c.texts = c.updates[:0], c.texts[:0]
	oneNumber := false // is what the last filter gave
	for i := range c.aggregate.into {
		column := &c.aggregate.into[i]
		if column.filter < 0 { // A plain count ignores the time.
			s := c.newUpdate(i)
			s.count, s.number.small = 1, c.time
			continue
		}
		if n := len(c.updates); column.repeats && oneNumber && (n+1)*len(c.keys.ends) <= lineValuesMax {
			s := c.newUpdate(i)
			s.count, s.number = 1, c.updates[n-1].number
			continue
		}
		values, err := c.machine.Run(ctx, column.filter)
		if err != nil {
			return fmt.Errorf("%s: %w", column.Name, err)
		}
		oneNumber = len(values) == 1 && values[0].Kind() == jq.Number
		if isNull(values) {
			c.noteNull(column)
		}
		if column.function.hasPairs() {
			if err := c.gatherPairs(ctx, i, values); err != nil {
				return fmt.Errorf("%s: %w", column.Name, err)
			}
			continue
		}
		if (len(c.updates)+len(values))*len(c.keys.ends) > lineValuesMax {
			return fmt.Errorf("%s: the line adds more than %d values to its groups", column.Name, lineValuesMax)
		}
		for _, v := range values {
			if problem := c.read(c.newUpdate(i), column.function, v); problem != "" {
				return fmt.Errorf("%s: %s got the %s %s, %s", column.Name, column.inLine(), v.Kind(), shown(v), problem)
			}
		}
	}
	return nil
}

// newUpdate adds an update of a column, and returns its empty state. To fill that in place is much cheaper than to copy one.
func (c *Combiner) newUpdate(column int) *state {
	n := len(c.updates)
	c.updates = slices.Grow(c.updates, 1)[:n+1]
	u := &c.updates[n]
	*u = update{}
	u.column = column
	return &u.state
}

// gatherPairs pairs each key of column i that is not null with each of its values.
func (c *Combiner) gatherPairs(ctx context.Context, i int, keys []jq.Value) error {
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
	values, err := c.machine.Run(ctx, column.filter+1)
	if err != nil {
		return err
	}
	pairBytesMax := min(valueBytesMax, arrayBytesMax/column.keeps-1)
	for _, key := range c.pairKeys {
		if key.Kind() == jq.String {
			c.machine.WarnIfNumeric(key)
		}
		c.json = key.AppendCompact(c.json[:0])
		keyBytes := len(c.json)
		for _, v := range values {
			c.json = v.AppendCompact(c.json[:keyBytes])
			if len(c.json) > pairBytesMax {
				return fmt.Errorf("%s got a key and a value of %d bytes, and can keep at most %d", column.inLine(), len(c.json), pairBytesMax)
			}
			start := len(c.texts)
			c.texts = append(c.table.appendRank(c.texts, c.json[:keyBytes]), pairSeparator)
			c.texts = append(c.texts, c.json[keyBytes:]...)
			s := c.newUpdate(i)
			s.count, s.text = 1, c.texts[start:]
			if len(c.updates)*len(c.keys.ends) > lineValuesMax || len(c.texts) > combinerBytesMax {
				return fmt.Errorf("the line adds more than %d values or %d MiB to its groups", lineValuesMax, combinerBytesMax>>20)
			}
		}
	}
	return nil
}

// readItem is read for distinct and collect. Values that are equal in jq are one item of distinct.
func (c *Combiner) readItem(s *state, f function, v jq.Value) (problem string) {
	start := len(c.texts)
	if f == distinct && v.Kind() < jq.Array {
		c.texts = v.AppendKey(c.texts)
	} else {
		c.texts = v.AppendCompact(c.texts)
	}
	if len(c.texts)-start > valueBytesMax {
		return fmt.Sprintf("which is longer than %d KiB", valueBytesMax>>10)
	}
	if f == distinct && v.Kind() >= jq.Array { // A rank is much cheaper than their canonical JSON.
		c.json = append(c.json[:0], c.texts[start:]...)
		c.texts = c.table.appendRank(c.texts[:start], c.json)
	}
	s.count, s.text = 1, c.texts[start:]
	return ""
}

// read makes the empty state s that of one value, or says what is wrong with the value.
func (c *Combiner) read(s *state, f function, v jq.Value) (problem string) {
	start, ordered := len(c.texts), f == minimum || f == maximum
	switch kind := v.Kind(); {
	case kind == jq.Null:
		return ""
	case f == count:
	case f.hasItems():
		return c.readItem(s, f, v)
	case kind == jq.Number:
		var ok bool
		if s.number, ok = parseDecimal(v.RawJSON(), digitsMax); !ok {
			return fmt.Sprintf("which has more than %d digits before or after its point", digitsMax)
		}
		if f == quantile {
			bucket, ok := bucketOf(s.number)
			if !ok {
				return fmt.Sprintf("but needs 0, or a magnitude from %g to %g", 1/magnitudeMax, magnitudeMax)
			}
			s.number = decimal{small: bucket}
		}
	case kind == jq.String && ordered:
		c.machine.WarnIfNumeric(v)
		c.texts = v.AppendKey(c.texts)
		if s.text = c.texts[start:]; len(s.text) > valueBytesMax {
			return fmt.Sprintf("which is longer than %d KiB", valueBytesMax>>10)
		}
	case ordered:
		return "but needs a number or a string"
	default:
		return "but needs a number"
	}
	s.count = 1
	return ""
}

// shown returns the start of a value for an error.
func shown(v jq.Value) string {
	text := v.AppendJSON(nil)
	if len(text) > shownBytesMax {
		text = append(text[:shownBytesMax], "…"...)
	}
	return strings.ToValidUTF8(string(text), "")
}

// SetSource tells the filters where their lines come from.
func (c *Combiner) SetSource(s jq.Source) { c.machine.SetSource(s) }
