package window

import (
	"bytes"
	"cmp"
	"errors"

	"weir/internal/keyed/store"
)

// A pane of sessions is as long as the gap, so the lines that a group has in it are in one session. Each such fragment has a timer for
// the time at which the session would end with it.

// deletesMax is how many keys of a session are deleted one by one. Ranges cost later reads more, but take no memory.
const deletesMax = 4096

func (w *Windows) timerKey(group, head []byte) []byte {
	_, last := w.cfg.Aggregate.Span(head)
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

// span returns the first and the last time of a fragment; always and never if there is none.
func (w *Windows) span(st Store, pane int64, group []byte) (first, last int64, err error) {
	head, found, err := st.Get(paneKey(pane, group))
	if !found {
		return always, never, err
	}
	first, last = w.cfg.Aggregate.Span(head)
	return first, last, err
}

// fire emits and frees the session of a timer, unless the next pane continues it.
func (w *Windows) fire(st Store, group []byte, end int64, out *piece) error {
	pane := w.grid.Pane(end - w.gap)
	if next, _, err := w.span(st, pane+1, group); err != nil || next < end {
		return err
	}
	var prefixes [][]byte
	start := end - w.gap
	for ; ; pane-- {
		first, last, err := w.span(st, pane, group)
		if err != nil {
			return err
		}
		if start >= last+w.gap {
			break
		}
		start = first
		prefixes = append(prefixes, paneKey(pane, group))
	}
	var failed error
	entries := 0
	err := merge(st, prefixes, nil, func(item, state []byte) bool {
		entries++
		failed = w.row.Add(item, state)
		return failed == nil
	})
	if err = cmp.Or(err, failed, free(st, prefixes, entries)); err != nil {
		return err
	}
	out.entries += entries
	return out.add(w.row, group, pane+1, start, end)
}

// free deletes fragments, which have so many entries together.
func free(st Store, prefixes [][]byte, entries int) (err error) {
	for _, prefix := range prefixes {
		switch {
		case entries == len(prefixes): // Each has only its head.
			st.Delete(prefix)
		case entries > deletesMax:
			st.DeleteRange(prefix, store.After(prefix))
		default:
			err = errors.Join(err, st.Scan(prefix, store.After(prefix), func(key, _ []byte) bool {
				st.Delete(key)
				return true
			}))
		}
	}
	return err
}
