package aggregate

import (
	"context"
	"fmt"
	"strings"

	"weir/internal/base/field"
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
	line      []byte        // the current one
	lines     uint64        // since the last Flush
	nulls     []field.Count // of these lines, by filter

	// What the current line adds is gathered first, so that a line that fails changes nothing.
	keys, spare keyList
	updates     []update
	texts       []byte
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

// Combiner returns an empty Combiner.
func (a *Aggregate) Combiner() *Combiner {
	return &Combiner{aggregate: a, machine: a.program.Machine(lineBytesMax), table: newTable(a.into), nulls: make([]field.Count, len(a.nulls))}
}

// Add adds a line of JSON. The line is in one group for each combination of the outputs of the filters of By, and so in
// none if one of them has no output. Each output of a filter of Into counts, unless it is null. A line that fails changes
// nothing.
func (c *Combiner) Add(ctx context.Context, line []byte) error {
	if err := c.machine.Load(line); err != nil {
		return err
	}
	c.line = line
	c.lines++
	if err := c.gatherKeys(ctx); err != nil || len(c.keys.ends) == 0 {
		return err
	}
	if err := c.gatherUpdates(ctx); err != nil {
		return err
	}
	if c.table.bytes()+c.addedBytesMax() > combinerBytesMax {
		return fmt.Errorf("the groups of one block take more than %d MiB", combinerBytesMax>>20)
	}
	start := 0
	for _, end := range c.keys.ends {
		row := c.table.find(c.keys.bytes[start:end])
		for i := range c.updates {
			u := &c.updates[i]
			c.table.merge(&row[u.column], c.aggregate.into[u.column].function, &u.state)
		}
		start = end
	}
	return nil
}

// Flush appends the partials of the lines that were added since the last Flush, and forgets these lines. A partial is a
// line whose key is all before its only tab. The same lines in the same order give the same bytes.
func (c *Combiner) Flush(dst []byte) []byte {
	dst = c.aggregate.appendPartials(dst, c.table)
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
	return dst
}

// noteNull counts the current line as one in which a column is null.
func (c *Combiner) noteNull(of *column) {
	n := &c.nulls[of.filter]
	if n.Missing++; n.WantsSample() {
		n.Near = field.Near(of.source, c.line)
	}
}

func isNull(values []jq.Value) bool { return len(values) == 1 && values[0].Kind() == jq.Null }

// addedBytesMax is about the most that the gathered line adds to the table.
func (c *Combiner) addedBytesMax() int {
	return len(c.keys.bytes) + len(c.keys.ends)*(len(c.texts)+len(c.aggregate.into)*cellBytes)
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
	for i := range c.aggregate.into {
		column := &c.aggregate.into[i]
		if column.filter < 0 {
			c.updates = append(c.updates, update{i, state{count: 1}})
			continue
		}
		values, err := c.machine.Run(ctx, column.filter)
		if err != nil {
			return fmt.Errorf("%s: %w", column.Name, err)
		}
		if isNull(values) {
			c.noteNull(column)
		}
		if (len(c.updates)+len(values))*len(c.keys.ends) > lineValuesMax {
			return fmt.Errorf("%s: the line adds more than %d values to its groups", column.Name, lineValuesMax)
		}
		for _, v := range values {
			c.updates = append(c.updates, update{column: i})
			if problem := c.read(&c.updates[len(c.updates)-1].state, column.function, v); problem != "" {
				return fmt.Errorf("%s: %s got the %s %s, %s", column.Name, strings.Join(strings.Fields(column.Expr), " "), v.Kind(), shown(v), problem)
			}
		}
	}
	return nil
}

// read makes the empty state s that of one value, or says what is wrong with the value.
func (c *Combiner) read(s *state, f function, v jq.Value) (problem string) {
	start, ordered := len(c.texts), f == minimum || f == maximum
	switch kind := v.Kind(); {
	case kind == jq.Null:
		return ""
	case f == count:
	case kind == jq.Number:
		c.texts = v.AppendJSON(c.texts)
		text, ok := c.texts[start:], false
		c.texts = c.texts[:start]
		if s.number, ok = parseDecimal(text, digitsMax); !ok {
			if string(text) == "null" { // as jq prints nan
				return ""
			}
			return fmt.Sprintf("which has more than %d digits before or after its point", digitsMax)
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
