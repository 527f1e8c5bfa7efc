package aggregate

// This file aggregates two kinds of windows: overlapping ones, and sessions, which end at a gap in event time. Time is
// divided into non-overlapping slices called panes, and a window of either kind consists of one or more panes.
//
// A group is the set of lines with the same group-by key. A partial result is the state of the aggregate functions, such
// as a running sum, over some of a group's lines. A reducer merges the partial results that have the same key in a hash
// table, and spills to disk when its memory is full. Two reducers are chained here: the first merges the partial results
// within each pane, and the second, whose methods are in this file, merges the panes of each window.

import (
	"bytes"
	"context"
)

// addEntry merges e, a partial result of one group, into a window. The field e.Pane has the number of that window,
// because the second reducer treats each window as one large pane.
//
// A group's partial result can take several entries. The aggregate functions "distinct" and "collect" accumulate any
// number of values, so each of their values has an entry of its own, with the value in Item. These follow the group's
// main entry, which has no Item, and whose State holds the encoded state of all other functions.
func (r *reducer) addEntry(ctx context.Context, e Entry) error {
	r.keyBuf = append(appendPane(r.keyBuf[:0], e.Pane), e.Group...)
	if len(e.Item) == 0 {
		if err := r.addGroupStates(r.keyBuf, e.State); err != nil {
			return err
		}
		return r.spillIfFull(ctx)
	}
	column, partial, err := r.aggregate.decodeItem(e.Item, e.State)
	if err != nil {
		return err
	}
	// Merge the value into its column of the group's row. r.aggregate.into defines the output columns, and supplies the
	// column's aggregate function.
	r.table.merge(&r.table.findOrAdd(r.keyBuf)[column], &r.aggregate.into[column], &partial)
	return r.spillIfFull(ctx)
}

// addOverlapping adds each pane of the first reducer to all windows that contain it. That reducer's keys are the pane
// number followed by the group key.
func (r *reducer) addOverlapping(ctx context.Context, panes *reducer) error {
	agg := panes.aggregate
	return panes.yieldAllGroups(ctx, func(key, item, state []byte) error {
		pane, group := agg.splitPaneKey(key) // splits the key into its two fields
		// A window spans paneGrid.Panes panes, and has the number of its first one. This pane therefore belongs to the window
		// with its own number, and to the Panes-1 windows before that.
		for offset := range agg.paneGrid.Panes {
			if err := r.addEntry(ctx, Entry{Pane: pane - offset, Group: group, Item: item, State: state}); err != nil {
				return err
			}
		}
		return nil
	})
}

// addSessions adds each pane of the first reducer to its session. A session is numbered by its earliest event time.
// That reducer's keys are the group key followed by the pane number, so the panes of a group arrive in time order.
func (r *reducer) addSessions(ctx context.Context, panes *reducer) error {
	agg := panes.aggregate
	var session Entry
	sessionEnd := 2 * minTime // far earlier than any event time, so that the first pane starts a session
	return panes.yieldAllGroups(ctx, func(key, item, state []byte) error {
		// Only a main entry can start a session. The entries with an item follow it, and go to the same session.
		if len(item) == 0 {
			first, last := agg.SessionBounds(state) // the earliest and the latest event time of the group's lines in this pane
			if group := key[:len(key)-paneBytes]; first >= sessionEnd || !bytes.Equal(group, session.Group) {
				session = Entry{Pane: first, Group: append(session.Group[:0], group...)}
			}
			sessionEnd = last + agg.paneGrid.gap // the session ends unless the group has another line within the gap
		}
		session.Item, session.State = item, state
		return r.addEntry(ctx, session)
	})
}
