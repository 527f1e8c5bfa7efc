package postgres

import (
	"context"
	"fmt"
	"strings"

	"weir/internal/connector/text"
)

// view is a session that reads a table. Each of its transactions begins with look.
type view struct {
	session
	l       *layout // nil: the table has not been seen yet
	files   int64   // as in a mark, when l was made
	xid     int64   // as in a statement, for the present transaction
	standby bool
	ahead   bool // a warning has said that a cursor value is in the future
}

func newView(src *source) *view {
	return &view{session: session{source: src, settings: "; SET LOCAL jit = off", patience: answerWithin}}
}

func (v *view) statement() *statement { return &statement{layout: v.l, xid: v.xid} }

// look learns the state of the table. If the mark does not fit it, the mark goes back to the start, and look returns the reason.
func (v *view) look(ctx context.Context, m *mark) (why string, err error) {
	known := v.l != nil
	if !known {
		if v.l, err = v.layout(ctx); err != nil {
			return "", err
		}
	}
	// The lock keeps the table as it is. Without statistics, the server would rather sort all rows for each page than use the index.
	now, err := v.row(ctx, tree+`SELECT txid_snapshot_xmax(txid_current_snapshot()), pg_is_in_recovery(),
		(SELECT sum(coalesce(pg_relation_filenode(oid), oid)::int8) FROM tree), set_config('enable_sort', $2, true),
		(SELECT 1 FROM `+v.l.table+` LIMIT 0)`, []byte(v.l.table), fmt.Append(nil, v.l.indexed == 0))
	if err != nil {
		return "", err
	}
	if v.xid, v.standby = number(now[0]), now[1] == "t"; known && number(now[2]) != v.files {
		v.l = nil
		return v.look(ctx, m)
	}
	v.files = number(now[2])
	switch last := max(m.from.xid, m.to.xid); {
	case last == 0:
	case m.how != v.l.how():
		why = "its cursor or its unique key has other columns than before"
	case m.identity != 0 && m.identity != v.l.identity:
		why = "it was replaced, or its cursor has another collation"
	case m.files != v.files && v.l.stored:
		if why, err = v.refilled(ctx, *m, last); err != nil {
			return "", err
		}
	}
	if why != "" {
		*m = mark{journal: m.journal, number: m.number}
	}
	m.how, m.files = v.l.how(), v.files
	m.identity = v.l.identity
	return why, nil
}

// top returns the bound of the next round after a mark. Its key is empty if there is no new row.
func (v *view) top(ctx context.Context, m mark) (bound, error) {
	if err := v.refuseNulls(ctx, m.from); err != nil {
		return bound{}, err
	}
	s, columns := v.statement().beyond(m.from, ""), v.l.bounded()
	ahead := "false"
	if columns[0].base == "timestamp with time zone" {
		ahead = qualified(columns[0].name) + " > now() + '1 minute'"
	}
	order := names(columns, func(name string) string { return qualified(name) + " DESC" })
	rows, err := v.rows(ctx, "SELECT "+ahead+", "+names(columns, qualified)+s.from()+" ORDER BY "+order+" LIMIT 1", s.args...)
	if err != nil || len(rows) == 0 {
		return bound{}, err
	}
	if rows[0][0] == "t" && !v.ahead {
		v.ahead = true
		v.Log.Warn("a cursor value is in the future: rows that are written before that time will not be read", "tap", v.name, "value", rows[0][1])
	}
	top := bound{keyOf(rows[0][1:]), v.xid}
	return top, v.checkKey(len(top.key))
}

func (v *view) checkKey(size int) error {
	if size > keyBytesMax {
		return text.BadDataErrorf("a row has more than %d bytes in %s, which is too long for a cursor", keyBytesMax, names(v.l.key, plain))
	}
	return nil
}

// refuseNulls returns an error if a row that may be unread has no place in the order.
func (v *view) refuseNulls(ctx context.Context, from bound) error {
	for i, a := range v.l.key {
		if !a.nullable {
			continue
		}
		s := v.statement().where("%s IS NULL", qualified(a.name))
		if first, _, _ := strings.Cut(string(from.key), "\x00"); i > 0 && from.key != "" {
			s.where("%s", s.compare(">=", keyOf([]string{first})))
		}
		found, err := v.exists(ctx, s)
		if err != nil {
			return err
		}
		if found {
			return nullIn(a)
		}
	}
	return nil
}

func nullIn(a attribute) error {
	return text.BadDataErrorf("a row has NULL in the cursor column %s, so it would never be read: give it a value, or choose another cursor", a.name)
}
