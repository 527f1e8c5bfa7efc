package window

import (
	"bytes"
	"cmp"

	"weir/internal/state/store"
)

// A pane of sessions is as long as the gap, so the lines that a group has in it are in one session. Each such fragment has a timer for
// the time at which the session would end with it.

// deletesMax is how many keys of a session are deleted one by one. Ranges cost later reads more, but take no memory.
const deletesMax = 4096

func (w *Windows) timerKey(group, head []byte) []byte {
	_, last := w.cfg.Aggregate.SessionBounds(head)
	return append(appendPrefix(nil, keyTimer, last+w.gap), group...)
}

// closeSessions emits and frees a piece of the sessions that end by the limit, in the order of their ends.
func (w *Windows) closeSessions(st Store, limit int64, out *piece) error {
	to := appendPrefix(nil, keyTimer, limit+1)
	if bytes.Compare(w.fired, to) >= 0 {
		return nil
	}
	var failed error
	err := st.Scan(w.fired, to, func(key, _ []byte) bool {
		st.Delete(key)
		w.fired = bytes.Clone(key)
		w.state.Closed = max(w.state.Closed, numberOf(key))
		out.entries++
		failed = w.fire(st, key[prefixBytes:], numberOf(key), out)
		return failed == nil && !out.full()
	})
	if !out.full() {
		w.fired = appendPrefix(nil, keyTimer, w.state.Closed+1)
	}
	return cmp.Or(err, failed)
}

// fragment is the head of a group in a pane.
type fragment struct {
	key, head   []byte
	first, last int64 // always and never if the group has no lines there
}

func (w *Windows) fragment(st Store, pane int64, group []byte) (fragment, error) {
	key := paneKey(pane, group)
	head, found, err := st.Get(key)
	if !found {
		return fragment{first: always, last: never}, err
	}
	first, last := w.cfg.Aggregate.SessionBounds(head)
	return fragment{key, head, first, last}, err
}

// fire emits and frees the session of a timer, unless the next pane continues it.
func (w *Windows) fire(st Store, group []byte, end int64, out *piece) error {
	pane := w.grid.PaneOf(end - w.gap)
	if next, err := w.fragment(st, pane+1, group); err != nil || next.first < end {
		return err
	}
	var heads [][]byte
	start := end - w.gap
	for ; ; pane-- {
		f, err := w.fragment(st, pane, group)
		if err != nil {
			return err
		}
		if start >= f.last+w.gap {
			break
		}
		if err := w.row.Add(nil, f.head); err != nil {
			return err
		}
		st.Delete(f.key)
		start = f.first
		heads = append(heads, f.key)
	}
	if w.state.Items {
		if err := w.takeItems(st, heads, out); err != nil {
			return err
		}
	}
	return out.add(w.row, group, pane+1, start, end)
}

// takeItems moves the items that follow the keys of heads from the store into the row.
func (w *Windows) takeItems(st Store, heads [][]byte, out *piece) error {
	var failed error
	items := 0
	err := merge(st, heads, []byte{0}, func(head, item, state []byte) bool {
		items++
		if items <= deletesMax {
			w.key = append(append(w.key[:0], head...), item...)
			st.Delete(w.key)
		}
		failed = w.row.Add(item, state)
		return failed == nil
	})
	if items > deletesMax {
		for _, head := range heads {
			st.DeleteRange(head, store.PrefixEnd(head))
		}
	}
	out.entries += items
	return cmp.Or(err, failed)
}
