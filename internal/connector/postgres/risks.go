package postgres

// The warnings about a table in which no rule can find all new rows.

import (
	"context"
	"fmt"
	"strings"
)

// risks is what the catalog says about the ways in which rows get into a table.
type risks struct {
	subscribed bool   // by logical replication
	sequence   string // may fill the cursor, and does not hand out ascending values; "": none
}

// risks looks at a table, its partitions, and the tables that a view reads. Unless the cursor has a sequence of its own, a function or
// the application may fill it from any sequence that no column owns.
func (s *session) risks(ctx context.Context, l *layout) (risks, error) {
	row, err := s.row(ctx, `WITH RECURSIVE sources (oid) AS (SELECT $1::regclass::oid UNION SELECT part FROM sources, LATERAL (
			SELECT inhrelid FROM pg_inherits WHERE inhparent = sources.oid
			UNION ALL SELECT refobjid FROM pg_rewrite w JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = w.oid
				WHERE ev_class = sources.oid AND refclassid = 'pg_class'::regclass) p (part)),
		owned AS (SELECT objid, refobjid, refobjsubid FROM pg_depend JOIN pg_sequence ON seqrelid = objid
			WHERE classid = 'pg_class'::regclass AND refclassid = classid),
		own AS (SELECT objid FROM owned WHERE refobjid = $1::regclass AND refobjsubid = $2::int
			UNION SELECT seqrelid FROM pg_attrdef d JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid
				JOIN pg_sequence ON seqrelid = refobjid WHERE adrelid = $1::regclass AND adnum = $2::int)
		SELECT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid IN (TABLE sources)),
			(SELECT min(seqrelid::regclass::text) FROM pg_sequence WHERE (seqcache > 1 OR seqcycle OR seqincrement < 0)
				AND (seqrelid IN (TABLE own) OR $3 AND NOT EXISTS (TABLE own) AND seqrelid NOT IN (SELECT objid FROM owned)))`,
		[]byte(l.table), []byte(l.key[0].number), fmt.Append(nil, l.key[0].category == categoryNumber))
	if err != nil {
		return risks{}, err
	}
	return risks{subscribed: row[0] == "t", sequence: row[1]}, nil
}

// warn logs what makes the reading slow, or may make it miss rows.
func (v *view) warn() {
	if v.l.indexed == 0 && v.l.stored {
		v.Log.Warn("no index begins with the cursor, so the server scans the whole table for each page and each poll", "tap", v.name,
			"remedy", fmt.Sprintf("CREATE INDEX ON %s (%s)", v.l.table, names(v.l.key, quote)))
	}
	if v.l.sequence != "" {
		v.Log.Warn("a sequence that may fill the cursor has a cache, cycles or descends, so new rows may get values that the tap has passed",
			"tap", v.name, "sequence", v.l.sequence, "remedy", "give it CACHE 1, NO CYCLE and a positive INCREMENT")
	}
	if v.standby {
		v.Log.Warn("a standby does not know all open transactions, so a row that commits late may be missed", "tap", v.name,
			"remedy", "read from the primary")
	}
	if v.l.subscribed {
		v.Log.Warn("a subscriber of logical replication does not know the publisher's open transactions, so a row that commits late may be missed",
			"tap", v.name, "remedy", "read from the publisher")
	}
}

// warnOfOrder is for a tap that looks for new rows, by a cursor that may not grow.
func (v *view) warnOfOrder() {
	first := v.l.key[0]
	ordinal := first.category == categoryNumber || first.category == categoryTime
	if len(v.Cursor) == 0 && (!ordinal || len(v.l.key) > 1) {
		v.Log.Warn("a new row is read only if its primary key sorts after all earlier ones", "tap", v.name,
			"key", names(v.l.key, plain), "remedy", "set cursor to a column that grows")
	}
	if first.category == categoryTime && !strings.HasSuffix(first.base, " with time zone") {
		v.Log.Warn("the cursor has no time zone, so rows are missed if writers are in different zones, or when summer time ends", "tap", v.name,
			"column", first.name, "remedy", "use a timestamptz column, or have all writers use UTC")
	}
	if !v.l.stored {
		v.Log.Warn("a view or a foreign table does not show when its rows were written, so a row that appears at or before the cursor is missed",
			"tap", v.name, "remedy", "read the table itself, or make sure that each new row has a greater cursor")
	}
}
