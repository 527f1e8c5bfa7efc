package aggregate

import (
	"bufio"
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
	// fanInMax is the most runs that are merged at once. With it, some 10 million groups are written to disk only once.
	fanInMax = 128
	// sampleGroups is the size at which the first table shows whether keys repeat. It is several times the lines of a block, since the
	// partials of one block never do.
	sampleGroups = 1 << 15
	// bufferBytes is the buffer of each file and stream.
	bufferBytes = 64 << 10
	// stepsPerCheck is how many partials or groups pass between two looks at the context.
	stepsPerCheck = 1024
)

// yield takes groups in the order of their sort keys, each followed by its items (entry.go). It keeps neither slice.
type yield func(sortKey, states []byte) error

// Reduce merges partials, and writes a line of JSON for each group, sorted by window and then by key. Without By and
// Window it writes one row even if there are no partials, as SQL does, so such an aggregate must have only one Reduce.
// Groups that do not fit in memory go to unlinked files in spillDir; "" is the temporary directory. After an error, what
// it has written is incomplete. It ends when ctx does, but cannot interrupt a Read or Write that blocks.
func (a *Aggregate) Reduce(ctx context.Context, partials io.Reader, result io.Writer, spillDir string) error {
	return a.reducer(tableBytesMax, spillDir, fanInMax).reduce(ctx, partials, result)
}

// WindowObserver is told the window of each row: the number of a fixed one and the next number, or the group and the times of a session.
type WindowObserver func(group []byte, start, end int64)

// ReduceWindows is Reduce for an aggregate with a window.
func (a *Aggregate) ReduceWindows(ctx context.Context, partials io.Reader, result io.Writer, spillDir string, seen WindowObserver) error {
	r := a.reducer(tableBytesMax, spillDir, fanInMax)
	r.seen = seen
	return r.reduce(ctx, partials, result)
}

// reducer merges groups, and sorts them.
type reducer struct {
	aggregate     *Aggregate
	tableBytesMax int
	sampleGroups  int
	spill         spill
	seen          WindowObserver // may be nil

	table  *table // by sort key
	pile   *pile  // takes the place of the table while few keys repeat; else nil
	heads  int    // that were added since the last spill
	sorter sorter
	key    []byte
}

func (a *Aggregate) reducer(tableBytesMax int, spillDir string, fanIn int) *reducer {
	return &reducer{
		aggregate: a, tableBytesMax: tableBytesMax, sampleGroups: sampleGroups, table: newTable(a.into),
		spill: spill{dir: spillDir, fanIn: fanIn, columns: a.into},
	}
}

func (r *reducer) reduce(ctx context.Context, partials io.Reader, result io.Writer) error {
	defer r.spill.close()
	a := r.aggregate
	if len(a.by) == 0 && a.grid == nil {
		r.table.find(nil)
	}
	if err := r.read(ctx, partials); err != nil {
		return err
	}
	if g := a.grid; g != nil && (g.Panes > 1 || g.gap > 0) {
		windows := a.reducer(r.tableBytesMax, r.spill.dir, r.spill.fanIn)
		windows.seen = r.seen
		defer windows.spill.close()
		add := windows.addOverlapping
		if g.gap > 0 {
			add = windows.addSessions
		}
		if err := add(ctx, r); err != nil {
			return err
		}
		return windows.print(ctx, result)
	}
	return r.print(ctx, result)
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
		if err := r.spillIfFull(ctx); err != nil {
			return err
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
	g := r.aggregate.grid
	var pane int64
	if g != nil {
		text, rest, _ := cutByte(states, separator)
		number, ok := parseInteger(text)
		if !ok {
			return nil, errDamaged
		}
		pane, states = number, rest
	}
	if g != nil && g.gap == 0 {
		buffer = appendPane(buffer, pane)
	}
	sortKey, ok := appendSortKey(buffer, key, len(r.aggregate.by))
	if !ok {
		return nil, errDamaged
	}
	if g != nil && g.gap > 0 { // Sessions are found in the adjacent panes of one group.
		sortKey = appendPane(sortKey, pane)
	}
	return sortKey, r.addHead(sortKey, states)
}

func (r *reducer) addHead(sortKey, states []byte) error {
	r.heads++
	if r.pile != nil {
		r.pile.add(sortKey, states)
		return nil
	}
	return r.table.mergeStates(r.table.find(sortKey), states)
}

func (r *reducer) spillIfFull(ctx context.Context) error {
	switch {
	case r.pile != nil && r.pile.bytes() > min(pileBytesMax, r.tableBytesMax):
	case r.table.bytes() > r.tableBytesMax:
	case r.table.groups() == r.sampleGroups && len(r.spill.runs) == 0 && r.suitsPile(r.sampleGroups):
	default:
		return nil
	}
	return r.spill.add(ctx, r.drainRun)
}

// suitsPile reports whether a pile is better than a table for heads like those since the last spill, which made that many groups.
// Items must be spilled one by one, and a pile cannot do that.
func (r *reducer) suitsPile(groups int) bool {
	return 2*r.heads < 3*groups && !slices.ContainsFunc(r.aggregate.into, func(c column) bool { return c.function.hasItems() })
}

// drainRun yields what is in memory as a run, and chooses between a table and a pile for the next one.
func (r *reducer) drainRun(ctx context.Context, yield yield) (err error) {
	groups := r.table.groups()
	if r.pile != nil {
		groups, err = r.pile.drain(ctx, &r.sorter, r.aggregate.NewMerger(), yield)
	} else {
		err = r.drain(ctx, true, yield)
	}
	if !r.suitsPile(groups) {
		r.pile = nil
	} else if r.pile == nil {
		r.pile, r.table = new(pile), newTable(r.aggregate.into)
	}
	r.heads = 0
	return err
}

// drain yields the groups of the table, and empties it.
func (r *reducer) drain(ctx context.Context, sortItems bool, yield yield) error {
	t := r.table
	for i, e := range r.sorter.sort(t.groups(), t.key) {
		if i%stepsPerCheck == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := t.yieldGroup(t.key(e.index), t.row(e.index), sortItems, yield); err != nil {
			return err
		}
	}
	t.reset()
	return nil
}

// finish yields the head of each group in the order of their keys, each followed by its items. It is the reducer's last use.
func (r *reducer) finish(ctx context.Context, yield func(key, item, state []byte) error) error {
	keyBytes := 0
	split := func(key, state []byte) error {
		if !isItem(state) {
			keyBytes = len(key)
		}
		return yield(key[:keyBytes], key[keyBytes:], state)
	}
	if len(r.spill.runs) == 0 {
		defer r.release()
		return r.drain(ctx, false, split)
	}
	defer r.spill.close()
	if err := r.spill.add(ctx, r.drainRun); err != nil {
		return err
	}
	r.release()
	return runAhead(ctx, r.spill.drain, split)
}

// release leaves the memory of the table to what comes next.
func (r *reducer) release() {
	r.table, r.pile = nil, nil
	r.sorter = sorter{}
}

// print writes the row of each group.
func (r *reducer) print(ctx context.Context, result io.Writer) error {
	w := bufio.NewWriterSize(result, bufferBytes)
	row := r.aggregate.NewRowBuilder()
	var current, line []byte
	begun := false
	endRow := func() (err error) {
		if !begun {
			return nil
		}
		window, group := r.aggregate.cutPane(current)
		switch g := r.aggregate.grid; {
		case r.seen == nil:
		case g.gap > 0:
			r.seen(group, row.heads.row[0].value, row.heads.row[1].value+g.gap)
		default:
			r.seen(nil, window, window+1)
		}
		if line, err = row.Append(line[:0], group, window); err == nil {
			_, err = w.Write(line)
		}
		return err
	}
	err := r.finish(ctx, func(key, item, state []byte) error {
		if len(item) == 0 {
			if err := endRow(); err != nil {
				return err
			}
			current, begun = append(current[:0], key...), true
		}
		return row.Add(item, state)
	})
	if err != nil {
		return err
	}
	if err := endRow(); err != nil {
		return err
	}
	return w.Flush()
}

// partialBytesMax is more than the length of any partial.
func (a *Aggregate) partialBytesMax() int {
	return (2+len(a.into))*(valueBytesMax+1) + elementBytesMax
}
