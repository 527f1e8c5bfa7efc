package aggregate

// Overlapping windows and sessions take two reducers. The first merges the partials of each pane, and the second the panes of each window.

import (
	"bytes"
	"context"
)

// add adds an entry to the window whose number is e.Pane.
func (r *reducer) add(ctx context.Context, e Entry) error {
	r.key = append(appendPane(r.key[:0], e.Pane), e.Group...)
	if len(e.Item) == 0 {
		if err := r.addHead(r.key, e.State); err != nil {
			return err
		}
		return r.spillIfFull(ctx)
	}
	column, s, err := r.aggregate.readItem(e.Item, e.State)
	if err != nil {
		return err
	}
	r.table.merge(&r.table.find(r.key)[column], &r.aggregate.into[column], &s)
	return r.spillIfFull(ctx)
}

// addOverlapping adds each pane to all windows that have it. The keys of panes are a pane and a group.
func (r *reducer) addOverlapping(ctx context.Context, panes *reducer) error {
	a := panes.aggregate
	return panes.finish(ctx, func(key, item, state []byte) error {
		pane, group := a.cutPane(key)
		for back := range a.grid.Panes {
			if err := r.add(ctx, Entry{Pane: pane - back, Group: group, Item: item, State: state}); err != nil {
				return err
			}
		}
		return nil
	})
}

// addSessions adds each pane to its session, whose number is its first time. The keys of panes are a group and a pane.
func (r *reducer) addSessions(ctx context.Context, panes *reducer) error {
	a := panes.aggregate
	var session Entry
	end := 2 * timeMin // of that session; at first it is before any line
	return panes.finish(ctx, func(key, item, state []byte) error {
		if len(item) == 0 {
			first, last := a.SessionBounds(state)
			if group := key[:len(key)-paneBytes]; first >= end || !bytes.Equal(group, session.Group) {
				session = Entry{Pane: first, Group: append(session.Group[:0], group...)}
			}
			end = last + a.grid.gap
		}
		session.Item, session.State = item, state
		return r.add(ctx, session)
	})
}
