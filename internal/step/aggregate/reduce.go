package aggregate

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
)

const (
	// tableBytesMax is the size at which Reduce spills its table, in bytes. The garbage collector lets a heap grow to twice
	// what is live, and a whole process is to stay below 150 MiB.
	tableBytesMax = 24 << 20
	// fanInMax is the most runs that are merged at once. With it, some 15 million groups are written to disk only once.
	fanInMax = 64
	// bufferBytes is the buffer of each file and stream.
	bufferBytes = 64 << 10
	// stepsPerCheck is how many partials or groups pass between two looks at the context.
	stepsPerCheck = 1024
)

// yield takes groups in the order of their sort keys. It keeps neither slice.
type yield func(sortKey, states []byte) error

// Reduce merges partials, and writes a line of JSON for each group, sorted by key.
// Without By it writes one row even if there are no partials, as SQL does, so such an aggregate must have only one Reduce.
// Groups that do not fit in memory go to unlinked files in spillDir; "" is the temporary directory. After an error, what
// it has written is incomplete. It ends when ctx does, but cannot interrupt a Read or Write that blocks.
func (a *Aggregate) Reduce(ctx context.Context, partials io.Reader, result io.Writer, spillDir string) error {
	r := reducer{aggregate: a, tableBytesMax: tableBytesMax, spill: spill{dir: spillDir, fanIn: fanInMax}}
	return r.reduce(ctx, partials, result)
}

// reducer is one call of Reduce.
type reducer struct {
	aggregate     *Aggregate
	tableBytesMax int
	spill         spill

	table   *table // by sort key
	entries []sortEntry
}

func (r *reducer) reduce(ctx context.Context, partials io.Reader, result io.Writer) error {
	r.table, r.spill.columns = newTable(r.aggregate.into), r.aggregate.into
	defer r.spill.close()
	if len(r.aggregate.by) == 0 {
		r.table.find(nil)
	}
	if err := r.read(ctx, partials); err != nil {
		return err
	}
	groups := r.drain
	if len(r.spill.runs) > 0 {
		if err := r.spill.add(ctx, r.drain); err != nil {
			return err
		}
		r.table, r.entries, groups = nil, nil, r.spill.drain
	}
	w := bufio.NewWriterSize(result, bufferBytes)
	var c calculator
	err := groups(ctx, func(sortKey, states []byte) error {
		row, err := r.aggregate.appendRow(w.AvailableBuffer(), sortKey, states, &c)
		if err == nil {
			_, err = w.Write(row)
		}
		return err
	})
	if err != nil {
		return err
	}
	return w.Flush()
}

// read merges all partials into the table, and spills it whenever it is full.
func (r *reducer) read(ctx context.Context, partials io.Reader) error {
	lines := bufio.NewScanner(partials)
	lines.Buffer(make([]byte, bufferBytes), r.aggregate.partialBytesMax())
	var sortKey []byte
	n := 1
	for ; lines.Scan(); n++ {
		if n%stepsPerCheck == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if len(lines.Bytes()) == 0 {
			continue
		}
		var err error
		if sortKey, err = r.merge(sortKey[:0], lines.Bytes()); err != nil {
			if lines.Err() != nil { // which has cut the line short
				break
			}
			return fmt.Errorf("read partial result %d: %w", n, err)
		}
		if r.table.bytes() > r.tableBytesMax {
			if err := r.spill.add(ctx, r.drain); err != nil {
				return err
			}
		}
	}
	err := lines.Err()
	if errors.Is(err, bufio.ErrTooLong) {
		err = errDamaged
	}
	if err != nil {
		return fmt.Errorf("read partial result %d: %w", n, err)
	}
	return context.Cause(ctx)
}

// merge merges a partial into the table. It builds the sort key in buffer, and returns it for reuse.
func (r *reducer) merge(buffer, partial []byte) ([]byte, error) {
	key, states, err := r.aggregate.splitPartial(partial)
	if err != nil {
		return nil, err
	}
	sortKey, ok := appendSortKey(buffer, key, len(r.aggregate.by))
	if !ok {
		return nil, errDamaged
	}
	return sortKey, r.table.mergeStates(r.table.find(sortKey), states)
}

// drain yields the groups of the table, and empties it.
func (r *reducer) drain(ctx context.Context, yield yield) error {
	t := r.table
	r.entries = slices.Grow(r.entries[:0], t.groups())
	for group := range t.groups() {
		r.entries = append(r.entries, sortEntry{group: group})
	}
	t.sort(r.entries, 0)
	var states []byte
	for i, e := range r.entries {
		if i%stepsPerCheck == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		states = t.appendStates(states[:0], t.row(e.group))
		if err := yield(t.key(e.group), states); err != nil {
			return err
		}
	}
	t.reset()
	return nil
}

// partialBytesMax is more than the length of any partial.
func (a *Aggregate) partialBytesMax() int {
	return (2 + len(a.into)) * (valueBytesMax + 1)
}

// appendRow appends the line of JSON of a group.
func (a *Aggregate) appendRow(dst, sortKey, states []byte, c *calculator) ([]byte, error) {
	for i := range a.by {
		dst, sortKey = cutSortKey(append(dst, a.by[i].prefix...), sortKey)
	}
	for i := range a.into {
		var text []byte
		text, states, _ = bytes.Cut(states, []byte{separator})
		dst = append(dst, a.into[i].prefix...)
		switch f := a.into[i].function; {
		case len(text) == 0 && f == count:
			dst = append(dst, '0')
		case len(text) == 0:
			dst = append(dst, "null"...)
		case f == mean:
			var s state
			if !s.parse(mean, text) {
				return nil, errSpillDamaged
			}
			dst = c.appendMean(dst, s.number, s.count)
		default:
			dst = append(dst, text...)
		}
	}
	return append(dst, "}\n"...), nil
}
