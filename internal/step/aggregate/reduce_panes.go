package aggregate

// This file aggregates overlapping windows, and sessions, which are windows that end at a gap in event time. Time is
// divided into panes, which are non-overlapping slices, and such a window consists of several of them.
//
// A reducer merges partial results that have the same key, and spills to disk when its memory is full. Two reducers are
// chained here: the first merges the partial results of each pane, and the second, whose methods are in this file, merges
// the panes of each window. A group is the set of lines with the same group-by key.

import (
	"bytes"
	"context"
)

// addEntry merges a partial result into its window. In the second reducer, e.Pane holds the number of the window.
//
// The aggregate functions distinct and collect gather any number of values, so each such value has an entry of its own,
// with a non-empty Item. The entry without an Item comes first in its group, and holds the state of all other functions.
func (r *reducer) addEntry(ctx context.Context, e Entry) error {
	r.keyBuf = append(appendPane(r.keyBuf[:0], e.Pane), e.Group...)
	if len(e.Item) == 0 {
		if err := r.addGroupStates(r.keyBuf, e.State); err != nil {
			return err
		}
		return r.spillIfFull(ctx)
	}
	column, s, err := r.aggregate.decodeItem(e.Item, e.State)
	if err != nil {
		return err
	}
	// aggregate.into lists the output columns, each with its aggregate function.
	r.table.merge(&r.table.findOrAdd(r.keyBuf)[column], &r.aggregate.into[column], &s)
	return r.spillIfFull(ctx)
}

// addOverlapping adds each pane of the first reducer to all windows that contain it. That reducer's keys are the pane
// number followed by the group key.
func (r *reducer) addOverlapping(ctx context.Context, panes *reducer) error {
	a := panes.aggregate
	return panes.yieldAllGroups(ctx, func(key, item, state []byte) error {
		pane, group := a.splitPaneKey(key)     // splits the key into its two fields
		for offset := range a.paneGrid.Panes { // Panes is the number of panes per window; a window is numbered by its first pane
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
	a := panes.aggregate
	var session Entry
	sessionEnd := 2 * minTime // starts out earlier than any line
	return panes.yieldAllGroups(ctx, func(key, item, state []byte) error {
		if len(item) == 0 {
			first, last := a.SessionBounds(state) // the earliest and the latest event time of the group's lines in this pane
			if group := key[:len(key)-paneBytes]; first >= sessionEnd || !bytes.Equal(group, session.Group) {
				session = Entry{Pane: first, Group: append(session.Group[:0], group...)}
			}
			sessionEnd = last + a.paneGrid.gap
		}
		session.Item, session.State = item, state
		return r.addEntry(ctx, session)
	})
}
