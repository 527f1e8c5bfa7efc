package aggregate

import (
	"bytes"
	"context"
)

// Rows makes the rows of windows from entries in any order, in bounded memory. It is for one goroutine.
type Rows struct {
	reducer *reducer
	key     []byte
}

// Rows returns empty Rows, which spill as Reduce does. The aggregate must have a window.
func (a *Aggregate) Rows(spillDir string) *Rows {
	return &Rows{reducer: a.reducer(tableBytesMax, spillDir, fanInMax)}
}

// Add adds an entry to the window whose number is e.Pane.
func (rs *Rows) Add(ctx context.Context, e Entry) error {
	r := rs.reducer
	rs.key = append(appendPane(rs.key[:0], e.Pane), e.Group...)
	row := r.table.find(rs.key)
	if len(e.Item) == 0 {
		if err := r.table.mergeStates(row, e.State); err != nil {
			return err
		}
		return r.spillIfFull(ctx)
	}
	column, s, err := r.aggregate.readItem(e.Item, e.State)
	if err != nil {
		return err
	}
	r.table.merge(&row[column], &r.aggregate.into[column], &s)
	return r.spillIfFull(ctx)
}

// Print yields what Row.Append gives for each group, sorted by window and then by group. If it succeeds, rs is empty again.
func (rs *Rows) Print(ctx context.Context, yield func(row []byte, tooLarge error) error) error {
	return rs.reducer.print(ctx, yield)
}

// Close removes the temporary files.
func (rs *Rows) Close() { rs.reducer.spill.close() }

// addOverlapping adds each pane to all windows that have it. The keys of panes are a pane and a group.
func (rs *Rows) addOverlapping(ctx context.Context, panes *reducer) error {
	a := panes.aggregate
	return panes.finish(ctx, func(key, item, state []byte) error {
		pane, group := a.cutPane(key)
		for back := range a.grid.Panes {
			if err := rs.Add(ctx, Entry{Pane: pane - back, Group: group, Item: item, State: state}); err != nil {
				return err
			}
		}
		return nil
	})
}

// addSessions adds each pane to its session, whose number is its first time. The keys of panes are a group and a pane.
func (rs *Rows) addSessions(ctx context.Context, panes *reducer) error {
	a := panes.aggregate
	var session Entry
	end := 2 * timeMin // of that session; at first it is before any line
	return panes.finish(ctx, func(key, item, state []byte) error {
		if len(item) == 0 {
			first, last := a.Span(state)
			if group := key[:len(key)-paneBytes]; first >= end || !bytes.Equal(group, session.Group) {
				session = Entry{Pane: first, Group: append(session.Group[:0], group...)}
			}
			end = last + a.grid.gap
		}
		session.Item, session.State = item, state
		return rs.Add(ctx, session)
	})
}
