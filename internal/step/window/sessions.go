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
// same session. Their aggregated state is called a fragment. In the key-value store, a fragment consists of:
//
//   - a head entry, which holds the state of most aggregate functions;
//   - an item entry for each value that the aggregate functions "distinct" and "collect" have accumulated, whose key is
//     the head's key plus a suffix;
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

// closeSessions emits and deletes the sessions that end at or before watermark, in order of their end. out receives the
// rows and limits the work of one call: closeSessions stops early when out is full.
func (w *Windows) closeSessions(st Store, watermark int64, out *rowBatch) error {
	to := appendPrefix(nil, prefixTimer, watermark+1)
	// All timers with keys below w.timerScanStart have already fired.
	if bytes.Compare(w.timerScanStart, to) >= 0 {
		return nil
	}
	var fireErr error
	err := st.Scan(w.timerScanStart, to, func(key, _ []byte) bool {
		st.Delete(key)
		w.timerScanStart = bytes.Clone(key)
		// Closed is the stored watermark. Advance it to the time of this timer, which is the number in its key.
		w.state.Closed = max(w.state.Closed, keyNumber(key))
		// Each store entry that is processed counts toward the limit of out, even if it yields no row.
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
func (w *Windows) fireTimer(st Store, group []byte, end int64, out *rowBatch) error {
	pane := w.grid.PaneOf(end - w.gap)
	if next, err := w.loadFragment(st, pane+1, group); err != nil || next.first < end {
		return err
	}
	// Walk back through the panes until there is a gap, and merge each fragment into w.row, the output row being built.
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
	return out.emitRow(w.row, group, pane+1, start, end) // The argument pane+1 is a window number, which is ignored for sessions.
}

// moveItemsToRow adds the item entries of the fragments with the given head keys to w.row, and deletes them from the
// store.
func (w *Windows) moveItemsToRow(st Store, headKeys [][]byte, out *rowBatch) error {
	var rowErr error
	items := 0
	// mergeScan visits the entries under all head keys, ordered by the suffix that follows the head key. Starting at the
	// suffix {0} skips the head entries themselves, whose suffix is empty.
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
