package window

import (
	"bytes"
	"cmp"

	"weir/internal/state/store"
)

// This file closes session windows. A group is the set of lines with the same grouping key, and its session ends when
// it has had no line for a configured duration, the gap.
//
// State is stored per pane, a slice of time as long as the gap, so all lines of a group within one pane belong to the
// same session. Their aggregated state is called a fragment. In the store, a fragment consists of:
//
//   - a head entry, with all state except the values of the aggregate functions distinct and collect;
//   - an item entry for each of those values, whose key is the head's key plus a suffix;
//   - a timer, a key that sorts by the time at which the session would end if the fragment were its last.
//
// When the watermark passes a timer and the next pane does not continue the session, the session's fragments are merged
// into an output row and deleted.

// maxPointDeletes is the most keys of a session that are deleted individually. Beyond that, range deletions are used,
// which slow down later reads but need no memory.
const maxPointDeletes = 4096

// timerKey returns the key of a fragment's timer. head is the value of the fragment's head entry.
func (w *Windows) timerKey(group, head []byte) []byte {
	_, last := w.cfg.Aggregate.SessionBounds(head)
	return append(appendPrefix(nil, prefixTimer, last+w.gap), group...)
}

// closeSessions emits and deletes the sessions that end at or before limit, in order of their end, until out is full.
func (w *Windows) closeSessions(st Store, limit int64, out *outputChunk) error {
	to := appendPrefix(nil, prefixTimer, limit+1)
	if bytes.Compare(w.timerScanStart, to) >= 0 {
		return nil
	}
	var fireErr error
	err := st.Scan(w.timerScanStart, to, func(key, _ []byte) bool {
		st.Delete(key)
		w.timerScanStart = bytes.Clone(key)
		w.state.Closed = max(w.state.Closed, keyNumber(key)) // Closed is the watermark
		// entries counts the store entries that were processed for this chunk of output, which limits its size.
		out.entries++
		fireErr = w.fireTimer(st, key[prefixBytes:], keyNumber(key), out)
		return fireErr == nil && !out.isFull()
	})
	if !out.isFull() {
		w.timerScanStart = appendPrefix(nil, prefixTimer, w.state.Closed+1)
	}
	return cmp.Or(err, fireErr)
}

// sessionFragment is the state of one group in one pane. key and head are the key and the value of its head entry.
type sessionFragment struct {
	key, head   []byte
	first, last int64 // earliest and latest event time; posInfinity and negInfinity if the group has no lines in the pane
}

func (w *Windows) loadFragment(st Store, pane int64, group []byte) (sessionFragment, error) {
	key := paneKey(pane, group)
	head, found, err := st.Get(key)
	if !found {
		return sessionFragment{first: posInfinity, last: negInfinity}, err
	}
	first, last := w.cfg.Aggregate.SessionBounds(head)
	return sessionFragment{key, head, first, last}, err
}

// fireTimer emits and deletes the session of group that ends at end, unless the next pane continues it.
func (w *Windows) fireTimer(st Store, group []byte, end int64, out *outputChunk) error {
	pane := w.grid.PaneOf(end - w.gap)
	if next, err := w.loadFragment(st, pane+1, group); err != nil || next.first < end {
		return err
	}
	var headKeys [][]byte
	start := end - w.gap
	for ; ; pane-- {
		f, err := w.loadFragment(st, pane, group)
		if err != nil {
			return err
		}
		if start >= f.last+w.gap {
			break
		}
		if err := w.row.Add(nil, f.head); err != nil { // nil: this is a head entry, not an item
			return err
		}
		st.Delete(f.key)
		start = f.first
		headKeys = append(headKeys, f.key)
	}
	if w.state.Items { // the store may have item entries
		if err := w.moveItemsToRow(st, headKeys, out); err != nil {
			return err
		}
	}
	return out.emitRow(w.row, group, pane+1, start, end)
}

// moveItemsToRow adds the item entries (the values of distinct and collect) stored under headKeys to the current row,
// and deletes them from the store.
func (w *Windows) moveItemsToRow(st Store, headKeys [][]byte, out *outputChunk) error {
	var rowErr error
	items := 0
	// Starting at the suffix {0} skips the head entries themselves, whose suffix is empty.
	err := mergeScan(st, headKeys, []byte{0}, func(headKey, item, state []byte) bool {
		items++
		if items <= maxPointDeletes {
			w.keyBuf = append(append(w.keyBuf[:0], headKey...), item...)
			st.Delete(w.keyBuf)
		}
		rowErr = w.row.Add(item, state)
		return rowErr == nil
	})
	if items > maxPointDeletes {
		for _, headKey := range headKeys {
			st.DeleteRange(headKey, store.PrefixEnd(headKey))
		}
	}
	out.entries += items
	return cmp.Or(err, rowErr)
}
