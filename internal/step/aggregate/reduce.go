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
	// maxTableBytes is the size at which Reduce spills its hash table to disk. The garbage collector lets the heap grow
	// to twice the live data, and the entire process should stay below 150 MiB.
	maxTableBytes = 24 << 20
	// maxFanIn is the most sorted runs that are merged in one pass. With this value, up to about 10 million groups are
	// written to disk only once.
	maxFanIn = 128
	// defaultRepeatCheckGroups is the number of groups at which Reduce first checks whether keys repeat often enough for a
	// hash table to pay off. One block of input yields at most one partial result for each key, so repeats show only across
	// blocks. The value is therefore several times the number of lines in a block.
	defaultRepeatCheckGroups = 1 << 15
	// ioBufferBytes is the buffer size for each file and stream.
	ioBufferBytes = 64 << 10
	// cancelCheckInterval is the number of partial results or groups processed between two checks for cancellation.
	cancelCheckInterval = 1024
)

// yieldFunc receives groups in the order of their sort keys. A sort key encodes a group's key and window so that they can
// be compared as bytes. yieldFunc must not retain either slice.
//
// It is called once or more for each group. The first call passes the head entry, whose states are the encoded running
// values of aggregate functions such as count and sum. The functions distinct and collect keep all their values instead.
// Each such value follows in a call of its own, as an item entry, whose sort key is the head's with the item appended.
type yieldFunc func(sortKey, states []byte) error

// Reduce is the second phase of an aggregate. The first phase turns each block of input into partials, which are lines
// with the partial result of one group. Reduce merges the partials, and writes one JSON line per group, sorted by
// window and then by key.
//
// If the aggregate has no grouping keys and no window, Reduce writes one row even if there are no partials, as SQL
// does. The partials of such an aggregate must therefore all go to one call of Reduce, or each call would write a row.
//
// Groups that do not fit in memory are spilled to unlinked files in spillDir, or in the default temporary directory if
// that is empty. After an error, the output is incomplete. Reduce stops when ctx is cancelled, but cannot interrupt a
// blocked Read or Write.
func (a *Aggregate) Reduce(ctx context.Context, partials io.Reader, result io.Writer, spillDir string) error {
	return a.newReducer(maxTableBytes, spillDir, maxFanIn).reduce(ctx, partials, result)
}

// WindowObserver is called with the window of each row. Windows of a fixed length are numbered: start is the window's
// number, end is start+1, and group is nil. A session is a window of one group that ends after a gap without lines. For
// a session, group is that group's key, and start and end are times.
type WindowObserver func(group []byte, start, end int64)

// ReduceWindows is Reduce for a windowed aggregate. It calls observe for each row.
func (a *Aggregate) ReduceWindows(ctx context.Context, partials io.Reader, result io.Writer, spillDir string, observe WindowObserver) error {
	r := a.newReducer(maxTableBytes, spillDir, maxFanIn)
	r.observeWindow = observe
	return r.reduce(ctx, partials, result)
}

// reducer merges and sorts groups with bounded memory, by an external merge sort:
//
//  1. Partials are merged in memory, in a hash table or, if few keys repeat, in a sortBuffer.
//  2. Whenever that is full, its groups are written to disk as a sorted run.
//  3. At the end of the input, the runs are merged, and each group becomes a row.
type reducer struct {
	aggregate         *Aggregate
	spillThreshold    int // in bytes
	repeatCheckGroups int
	spill             spillStore
	observeWindow     WindowObserver // may be nil

	table           *groupTable // keyed by sort key
	sortBuffer      *sortBuffer // a list of partials that is sorted later; replaces the table while few keys repeat, and is otherwise nil
	addedSinceSpill int         // number of calls of addGroupStates since the last spill
	sorter          radixSorter
	keyBuf          []byte
}

func (a *Aggregate) newReducer(spillThreshold int, spillDir string, fanIn int) *reducer {
	// a.into lists the output columns, each with its aggregate function.
	return &reducer{
		aggregate: a, spillThreshold: spillThreshold, repeatCheckGroups: defaultRepeatCheckGroups, table: newTable(a.into),
		spill: spillStore{dir: spillDir, fanIn: fanIn, columns: a.into},
	}
}

func (r *reducer) reduce(ctx context.Context, partials io.Reader, result io.Writer) error {
	defer r.spill.close()
	a := r.aggregate
	// a.by lists the grouping keys. a.paneGrid is set if there are windows. It divides time into panes, which are
	// non-overlapping slices from which the windows are built.
	if len(a.by) == 0 && a.paneGrid == nil {
		r.table.findOrAdd(nil)
	}
	if err := r.readPartials(ctx, partials); err != nil {
		return err
	}
	// Each partial covers one pane. An overlapping window consists of several panes, and so does a session. g.gap, the gap
	// that ends a session, is 0 for other windows. A second reducer merges the panes of each window.
	if g := a.paneGrid; g != nil && (g.Panes > 1 || g.gap > 0) {
		windows := a.newReducer(r.spillThreshold, r.spill.dir, r.spill.fanIn)
		windows.observeWindow = r.observeWindow
		defer windows.spill.close()
		add := windows.addOverlapping
		if g.gap > 0 {
			add = windows.addSessions
		}
		if err := add(ctx, r); err != nil {
			return err
		}
		return windows.writeRows(ctx, result)
	}
	return r.writeRows(ctx, result)
}

// readPartials merges all partials into memory, and spills whenever that is full.
func (r *reducer) readPartials(ctx context.Context, partials io.Reader) error {
	lines := bufio.NewScanner(partials)
	lines.Buffer(make([]byte, ioBufferBytes), r.aggregate.maxPartialBytes())
	var sortKey []byte
	n := 1
	for ; lines.Scan(); n++ {
		if n%cancelCheckInterval == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if len(lines.Bytes()) == 0 {
			continue
		}
		var err error
		if sortKey, err = r.mergePartial(sortKey[:0], lines.Bytes()); err != nil {
			if lines.Err() != nil { // a read error has truncated the line; report that instead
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
		err = errCorruptState
	}
	if err != nil {
		return fmt.Errorf("read partial result %d: %w", n, err)
	}
	return context.Cause(ctx)
}

// mergePartial merges one partial into memory. It builds the sort key in buffer, and returns that for reuse.
func (r *reducer) mergePartial(buffer, partial []byte) ([]byte, error) {
	key, states, err := r.aggregate.splitPartial(partial)
	if err != nil {
		return nil, err
	}
	g := r.aggregate.paneGrid
	var pane int64
	if g != nil {
		text, rest, _ := cutByte(states, fieldSeparator)
		number, ok := parseInteger(text)
		if !ok {
			return nil, errCorruptState
		}
		pane, states = number, rest
	}
	if g != nil && g.gap == 0 {
		buffer = appendPane(buffer, pane)
	}
	sortKey, ok := appendSortKey(buffer, key, len(r.aggregate.by))
	if !ok {
		return nil, errCorruptState
	}
	if g != nil && g.gap > 0 { // The pane goes last, because a session consists of adjacent panes of one group.
		sortKey = appendPane(sortKey, pane)
	}
	return sortKey, r.addGroupStates(sortKey, states)
}

// addGroupStates merges the encoded states of a group into the table, or appends them to the sort buffer.
func (r *reducer) addGroupStates(sortKey, states []byte) error {
	r.addedSinceSpill++
	if r.sortBuffer != nil {
		r.sortBuffer.add(sortKey, states)
		return nil
	}
	return r.table.mergeStates(r.table.findOrAdd(sortKey), states)
}

// spillIfFull writes a sorted run if memory is full. It also writes one early if the first table shows that few keys
// repeat, in order to switch to a sortBuffer.
func (r *reducer) spillIfFull(ctx context.Context) error {
	switch {
	case r.sortBuffer != nil && r.sortBuffer.sizeBytes() > min(maxSortBufferBytes, r.spillThreshold):
	case r.table.sizeBytes() > r.spillThreshold:
	case r.table.numGroups() == r.repeatCheckGroups && len(r.spill.runs) == 0 && r.shouldUseSortBuffer(r.repeatCheckGroups):
	default:
		return nil
	}
	return r.spill.addRun(ctx, r.flushSortedRun)
}

// shouldUseSortBuffer reports whether a sortBuffer would be cheaper than a hash table, given that the input since the
// last spill had the given number of distinct groups. A sortBuffer is never used with distinct or collect, whose values
// must be spilled one by one.
func (r *reducer) shouldUseSortBuffer(groups int) bool {
	// A table pays off only with at least 1.5 partials per group.
	return 2*r.addedSinceSpill < 3*groups && !slices.ContainsFunc(r.aggregate.into, func(c column) bool { return c.function.storesAllValues() })
}

// flushSortedRun yields the groups in memory as a sorted run, and chooses between a table and a sortBuffer for the next run.
func (r *reducer) flushSortedRun(ctx context.Context, yield yieldFunc) (err error) {
	groups := r.table.numGroups()
	if r.sortBuffer != nil {
		groups, err = r.sortBuffer.flushSorted(ctx, &r.sorter, r.aggregate.NewMerger(), yield)
	} else {
		err = r.flushTable(ctx, true, yield)
	}
	if !r.shouldUseSortBuffer(groups) {
		r.sortBuffer = nil
	} else if r.sortBuffer == nil {
		r.sortBuffer, r.table = new(sortBuffer), newTable(r.aggregate.into)
	}
	r.addedSinceSpill = 0
	return err
}

// flushTable yields the groups of the table in key order, and empties it. With sortItems, the item entries of each group
// are sorted too, as a sorted run requires.
func (r *reducer) flushTable(ctx context.Context, sortItems bool, yield yieldFunc) error {
	t := r.table
	for i, e := range r.sorter.sort(t.numGroups(), t.key) {
		if i%cancelCheckInterval == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := t.yieldGroup(t.key(e.index), t.row(e.index), sortItems, yield); err != nil {
			return err
		}
	}
	t.reset()
	return nil
}

// yieldAllGroups yields all groups, from memory and from disk, in key order: each head entry followed by its item
// entries. The reducer must not be used afterwards.
func (r *reducer) yieldAllGroups(ctx context.Context, yield func(key, item, state []byte) error) error {
	keyBytes := 0
	split := func(key, state []byte) error {
		if !isItem(state) {
			keyBytes = len(key)
		}
		return yield(key[:keyBytes], key[keyBytes:], state)
	}
	if len(r.spill.runs) == 0 {
		defer r.releaseMemory()
		return r.flushTable(ctx, false, split)
	}
	defer r.spill.close()
	if err := r.spill.addRun(ctx, r.flushSortedRun); err != nil {
		return err
	}
	r.releaseMemory()
	return prefetchGroups(ctx, r.spill.yieldMerged, split)
}

// releaseMemory drops the in-memory structures, so that the next stage can use their memory.
func (r *reducer) releaseMemory() {
	r.table, r.sortBuffer = nil, nil
	r.sorter = radixSorter{}
}

// writeRows writes the row of each group to result.
func (r *reducer) writeRows(ctx context.Context, result io.Writer) error {
	w := bufio.NewWriterSize(result, ioBufferBytes)
	row := r.aggregate.NewRowBuilder()
	var current, line []byte
	rowStarted := false
	endRow := func() (err error) {
		if !rowStarted {
			return nil
		}
		// The sort key starts with a pane number, which at this stage is the number of the window.
		window, group := r.aggregate.splitPaneKey(current)
		switch g := r.aggregate.paneGrid; {
		case r.observeWindow == nil:
		case g.gap > 0:
			// row.headMerger.row holds the merged states of the row's columns. For a session, the first two are its earliest and its
			// latest event time.
			r.observeWindow(group, row.headMerger.row[0].value, row.headMerger.row[1].value+g.gap)
		default:
			r.observeWindow(nil, window, window+1)
		}
		if line, err = row.Append(line[:0], group, window); err == nil {
			_, err = w.Write(line)
		}
		return err
	}
	err := r.yieldAllGroups(ctx, func(key, item, state []byte) error {
		if len(item) == 0 {
			if err := endRow(); err != nil {
				return err
			}
			current, rowStarted = append(current[:0], key...), true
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

// maxPartialBytes returns an upper bound on the length of a partial.
func (a *Aggregate) maxPartialBytes() int {
	return (2+len(a.into))*(maxValueBytes+1) + maxElementBytes
}
