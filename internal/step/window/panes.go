package window

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"weir/internal/step/aggregate"
)

// This file keeps the state of a windowed aggregate in a key-value store, and emits the windows that have closed.
//
// Event time is divided into panes, which are numbered slices that do not overlap. Each line is added to the state of
// its group (as in GROUP BY) in exactly one pane. There are two kinds of windows:
//
//   - A fixed window has a fixed length. It consists of adjacent panes, which are merged when it closes.
//   - A session window ends when its group has had no line for a certain time, called the gap.
//
// The first byte of a store key identifies what its value holds.
const (
	prefixOrigin     = 'o' // the event time that one origin has reached; an origin is a partition or a followed file
	prefixPane       = 'p' // the state of a group in a pane
	prefixState      = 's' // Windows.state: the watermark, and how far windows have been emitted
	prefixTimer      = 't' // when a session may end
	prefixSkewFilter = 'v' // recent timestamps, used to reject those that lie implausibly far in the future

	// prefixBytes is the size of that first byte plus the number that follows it.
	prefixBytes = 1 + 8
)

// appendPrefix appends a prefix byte and a number, encoded so that keys sort numerically, including negative numbers.
func appendPrefix(dst []byte, prefix byte, number int64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, prefix), uint64(number)^(1<<63))
}

// keyNumber decodes the number that appendPrefix wrote.
func keyNumber(key []byte) int64 { return int64(binary.BigEndian.Uint64(key[1:]) ^ (1 << 63)) }

// paneKey returns the store key of a group in a pane.
func paneKey(pane int64, group []byte) []byte {
	return append(appendPrefix(nil, prefixPane, pane), group...)
}

// storeCombined moves what w.combiner has accumulated into the store. The combiner aggregates incoming lines in memory,
// and returns the result as key-value entries. These are sorted first, because the store reads and writes sorted keys
// several times faster.
func (w *Windows) storeCombined(st Store) error {
	w.entries = w.entries[:0]
	w.entryBytes = w.entryBytes[:0]
	err := w.combiner.FlushEntries(func(e aggregate.Entry) error {
		e.Group = w.entryBytes.copyOf(e.Group)
		e.Item = w.entryBytes.copyOf(e.Item)
		e.State = w.entryBytes.copyOf(e.State)
		w.entries = append(w.entries, e)
		return nil
	})
	slices.SortFunc(w.entries, func(a, b aggregate.Entry) int {
		if order := cmp.Or(cmp.Compare(a.Pane, b.Pane), bytes.Compare(a.Group, b.Group)); order != 0 {
			return order
		}
		return bytes.Compare(a.Item, b.Item)
	})
	for i := 0; i < len(w.entries) && err == nil; i++ {
		err = w.storeEntry(st, w.entries[i])
	}
	return err
}

// storeEntry merges an entry into the stored one with the same key.
//
// The aggregate functions "distinct" and "collect" keep individual values. Each value is an entry of its own, which holds
// it in the field Item. The entry without an Item holds the rest of the group's state.
//
// Each session has a timer, which is a store key that records when the session would end. For sessions (w.gap > 0),
// storeEntry also replaces the timer of the entry's group and pane.
func (w *Windows) storeEntry(st Store, e aggregate.Entry) error {
	w.keyBuf = append(append(appendPrefix(w.keyBuf[:0], prefixPane, e.Pane), e.Group...), e.Item...)
	w.oldestPane = min(w.oldestPane, e.Pane)
	w.state.Items = w.state.Items || len(e.Item) > 0 // remember that the store has entries with an Item
	if e.Fixed {                                     // Fixed is unrelated to fixed windows: the entry's value never changes, so there is nothing to merge.
		st.Set(w.keyBuf, e.State)
		return nil
	}
	state := e.State
	old, found, err := st.Get(w.keyBuf)
	if found {
		w.mergeBuf, err = w.merger.Merge(w.mergeBuf[:0], old, e.State)
		state = w.mergeBuf
	}
	if err != nil {
		return err
	}
	st.Set(w.keyBuf, state)
	if w.gap > 0 && len(e.Item) == 0 {
		if found {
			st.Delete(w.timerKey(e.Group, old))
		}
		st.Set(w.timerKey(e.Group, state), nil)
	}
	return nil
}

// firstPane returns the first pane in [from, to) that has lines, or to if there is none.
func firstPane(st Store, from, to int64) (pane int64, err error) {
	pane = to
	if from < to {
		err = st.Scan(paneKey(from, nil), paneKey(to, nil), func(key, _ []byte) bool {
			pane = keyNumber(key)
			return false
		})
	}
	return pane, err
}

// closeFixedWindows emits the windows that end at or before limit, and deletes the panes that no later window needs. out
// receives the rows. It accepts only a bounded amount per call, and closeFixedWindows stops early when it is full.
func (w *Windows) closeFixedWindows(st Store, limit int64, out *rowBatch) (err error) {
	firstWindow := w.state.Next // the first window that has not been emitted
	for !out.isFull() && w.isNextWindowDue(limit) {
		w.oldestPane, err = firstPane(st, max(w.oldestPane, w.state.Next), posInfinity)
		if err != nil || !w.isNextWindowDue(limit) {
			break
		}
		w.state.Next = w.nextWindow()
		if err := w.emitWindow(st, out); err != nil {
			return err
		}
	}
	if w.state.Next > firstWindow {
		st.DeleteRange(paneKey(firstWindow, nil), paneKey(w.state.Next, nil))
	}
	return err
}

// nextWindow returns the number of the first unemitted window that may have lines. A window has the same number as its
// first pane. w.grid describes the layout in time, and its field Panes is the number of panes in each window.
func (w *Windows) nextWindow() int64 { return max(w.state.Next, w.oldestPane-w.grid.Panes+1) }

// isNextWindowDue reports whether the next window that may have lines ends at or before limit.
func (w *Windows) isNextWindowDue(limit int64) bool {
	return w.oldestPane != posInfinity && w.grid.PaneStart(w.nextWindow()+w.grid.Panes) <= limit
}

// emitWindow emits the window numbered w.state.Next, one row for each group, until out is full. If it finishes the
// window, it increments w.state.Next. Otherwise it sets w.resumeKey to the first group that remains, where the next call
// continues.
func (w *Windows) emitWindow(st Store, out *rowBatch) error {
	window, endPane := w.state.Next, w.state.Next+w.grid.Panes
	var prefixes [][]byte
	for pane := w.oldestPane; pane < endPane; {
		prefixes = append(prefixes, paneKey(pane, nil))
		var err error
		if pane, err = firstPane(st, pane+1, endPane); err != nil {
			return err
		}
	}
	start, end := w.grid.PaneStart(window), w.grid.PaneStart(endPane)
	w.state.Closed = max(w.state.Closed, end) // Closed is the watermark
	from := w.resumeKey
	w.resumeKey = nil
	var (
		group      []byte
		rowStarted bool // w.row has entries of group
		rowErr     error
	)
	// mergeScan reads the panes together, so that the entries of each group are adjacent. rest is an entry's key without the
	// pane: its group, followed by its Item. w.row accumulates the output row of the current group.
	err := mergeScan(st, prefixes, from, func(_, rest, state []byte) bool {
		if rowStarted && !bytes.HasPrefix(rest, group) {
			rowStarted = false
			rowErr = out.emitRow(w.row, group, window, start, end)
			if rowErr != nil || out.isFull() {
				w.resumeKey = bytes.Clone(rest)
				return false
			}
		}
		if !rowStarted {
			rowStarted = true
			group = append(group[:0], rest[:w.cfg.Aggregate.GroupKeyLen(rest)]...)
		}
		out.entries++ // Entries that are read also count toward the limit of out.
		rowErr = w.row.Add(rest[len(group):], state)
		return rowErr == nil
	})
	if err = cmp.Or(err, rowErr); err != nil || w.resumeKey != nil {
		return err
	}
	w.state.Next++
	return out.emitRow(w.row, group, window, start, end)
}
