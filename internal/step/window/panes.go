package window

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"weir/internal/step/aggregate"
)

// The first byte of a key. DESIGN.md has the formats.
const (
	keyOrigin = 'o'
	keyPane   = 'p'
	keyState  = 's'
	keyTimer  = 't'
	keyVote   = 'v'

	// prefixBytes is the size of that byte with the number that follows it.
	prefixBytes = 1 + 8
)

// appendPrefix appends the start of a key. Keys sort by the number, also if it is negative.
func appendPrefix(dst []byte, kind byte, number int64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, kind), uint64(number)^(1<<63))
}

func numberOf(key []byte) int64 { return int64(binary.BigEndian.Uint64(key[1:]) ^ (1 << 63)) }

func paneKey(pane int64, group []byte) []byte {
	return append(appendPrefix(nil, keyPane, pane), group...)
}

// putAll empties the combiner into the store, which reads and writes sorted keys several times faster.
func (w *Windows) putAll(st Store) error {
	w.entries = w.entries[:0]
	w.texts = w.texts[:0]
	err := w.combiner.FlushEntries(func(e aggregate.Entry) error {
		e.Group = w.texts.keep(e.Group)
		e.Item = w.texts.keep(e.Item)
		e.State = w.texts.keep(e.State)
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
		err = w.put(st, w.entries[i])
	}
	return err
}

// put merges an entry into the store.
func (w *Windows) put(st Store, e aggregate.Entry) error {
	w.key = append(append(appendPrefix(w.key[:0], keyPane, e.Pane), e.Group...), e.Item...)
	w.oldest = min(w.oldest, e.Pane)
	w.state.Items = w.state.Items || len(e.Item) > 0
	if e.Fixed {
		st.Set(w.key, e.State)
		return nil
	}
	state := e.State
	old, found, err := st.Get(w.key)
	if found {
		w.merged, err = w.merger.Merge(w.merged[:0], old, e.State)
		state = w.merged
	}
	if err != nil {
		return err
	}
	st.Set(w.key, state)
	if w.gap > 0 && len(e.Item) == 0 {
		if found {
			st.Delete(w.timerKey(e.Group, old))
		}
		st.Set(w.timerKey(e.Group, state), nil)
	}
	return nil
}

// firstPane returns the first pane in [from, to) that has lines, or else to.
func firstPane(st Store, from, to int64) (pane int64, err error) {
	pane = to
	if from < to {
		err = st.Scan(paneKey(from, nil), paneKey(to, nil), func(key, _ []byte) bool {
			pane = numberOf(key)
			return false
		})
	}
	return pane, err
}

// closeFixed emits a piece of the windows that end by the limit, and frees the panes that no other window needs.
func (w *Windows) closeFixed(st Store, limit int64, out *piece) (err error) {
	began := w.state.Next
	for !out.full() && w.due(limit) {
		w.oldest, err = firstPane(st, max(w.oldest, w.state.Next), always)
		if err != nil || !w.due(limit) {
			break
		}
		w.state.Next = w.nextWindow()
		if err := w.emitWindow(st, out); err != nil {
			return err
		}
	}
	if w.state.Next > began {
		st.DeleteRange(paneKey(began, nil), paneKey(w.state.Next, nil))
	}
	return err
}

func (w *Windows) nextWindow() int64 { return max(w.state.Next, w.oldest-w.grid.Panes+1) }

// due reports whether the next window that may have lines ends by the limit.
func (w *Windows) due(limit int64) bool {
	return w.oldest != always && w.grid.PaneStart(w.nextWindow()+w.grid.Panes) <= limit
}

// emitWindow emits rows of the next window until the piece is full. If they were the last ones, it moves to the window after.
func (w *Windows) emitWindow(st Store, out *piece) error {
	window, beyond := w.state.Next, w.state.Next+w.grid.Panes
	var prefixes [][]byte
	for pane := w.oldest; pane < beyond; {
		prefixes = append(prefixes, paneKey(pane, nil))
		var err error
		if pane, err = firstPane(st, pane+1, beyond); err != nil {
			return err
		}
	}
	start, end := w.grid.PaneStart(window), w.grid.PaneStart(beyond)
	w.state.Closed = max(w.state.Closed, end)
	from := w.resume
	w.resume = nil
	var (
		group  []byte
		open   bool // The row has entries of group.
		failed error
	)
	err := merge(st, prefixes, from, func(_, rest, state []byte) bool {
		if open && !bytes.HasPrefix(rest, group) {
			open = false
			failed = out.add(w.row, group, window, start, end)
			if failed != nil || out.full() {
				w.resume = bytes.Clone(rest)
				return false
			}
		}
		if !open {
			open = true
			group = append(group[:0], rest[:w.cfg.Aggregate.GroupKeyLen(rest)]...)
		}
		out.entries++
		failed = w.row.Add(rest[len(group):], state)
		return failed == nil
	})
	if err = cmp.Or(err, failed); err != nil || w.resume != nil {
		return err
	}
	w.state.Next++
	return out.add(w.row, group, window, start, end)
}
