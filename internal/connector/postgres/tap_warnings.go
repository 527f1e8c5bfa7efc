package postgres

// The table tap finds new rows by a cursor: columns whose values grow with each new row. The user names them with the
// key "cursor", which defaults to the primary key. Some tables and servers cannot guarantee that the values grow, so the
// tap may miss rows. This file detects those cases and logs warnings about them.
//
// The tap reads the rows in pages, one for each SELECT. It orders them by tableInfo.sortKey, which begins with the
// columns of the cursor.

import (
	"context"
	"fmt"
	"strings"
)

// orderingRisks lists the ways, according to the catalog, in which rows may enter a table out of cursor order.
type orderingRisks struct {
	isSubscriber bool // the table is filled by logical replication
	hasSequence  bool // a sequence is attached to the cursor's first column
	// unorderedSequence names a sequence that may supply the cursor's values and does not return them in ascending order.
	// It is "" if there is no such sequence.
	unorderedSequence string
}

// loadOrderingRisks inspects a table, its partitions and, for a view, the tables that it reads. If no sequence is
// attached to the cursor's first column, a function or the application may take its values from any sequence that
// belongs to no column. All such sequences are then checked.
func (s *session) loadOrderingRisks(ctx context.Context, info *tableInfo) (orderingRisks, error) {
	// In the query, "sources" lists the relations to inspect. "owned" lists every sequence of the database that belongs to
	// some column. "own" lists the sequences that are attached to the cursor's first column, because they belong to it or
	// appear in its default. $3 is true if that column is a number.
	row, err := s.queryRow(ctx, `WITH RECURSIVE sources (oid) AS (SELECT $1::regclass::oid UNION SELECT part FROM sources, LATERAL (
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
				AND (seqrelid IN (TABLE own) OR $3 AND NOT EXISTS (TABLE own) AND seqrelid NOT IN (SELECT objid FROM owned))),
			EXISTS (TABLE own)`,
		[]byte(info.quotedName), []byte(info.sortKey[0].attnum), fmt.Append(nil, info.sortKey[0].typeCategory == categoryNumber))
	if err != nil {
		return orderingRisks{}, err
	}
	return orderingRisks{isSubscriber: row[0] == "t", unorderedSequence: row[1], hasSequence: row[2] == "t"}, nil
}

// logTableWarnings logs the properties of the table and its server that make reading slow, or may make the tap miss rows.
func (ts *tableSession) logTableWarnings() {
	if ts.info.indexedPrefixLen == 0 && ts.info.isBaseTable {
		ts.Log.Warn("no index begins with the cursor, so the server scans the whole table for each page and each poll", "tap", ts.displayName,
			"remedy", fmt.Sprintf("CREATE INDEX ON %s (%s)", ts.info.quotedName, joinColumnNames(ts.info.sortKey, quoteIdent)))
	}
	if ts.info.unorderedSequence != "" {
		ts.Log.Warn("a sequence that may fill the cursor has a cache, cycles or descends, so new rows may get values that the tap has passed",
			"tap", ts.displayName, "sequence", ts.info.unorderedSequence, "remedy", "give it CACHE 1, NO CYCLE and a positive INCREMENT")
	}
	if ts.isStandby {
		ts.Log.Warn("a standby does not know all open transactions, so a row that commits late may be missed", "tap", ts.displayName,
			"remedy", "read from the primary")
	}
	if ts.info.isSubscriber {
		ts.Log.Warn("a subscriber of logical replication does not know the publisher's open transactions, so a row that commits late may be missed",
			"tap", ts.displayName, "remedy", "read from the publisher")
	}
}

// logCursorWarnings logs the reasons why the cursor may not grow with each new row. They matter only to a tap that
// polls or resumes, and so looks for rows after an earlier position.
func (ts *tableSession) logCursorWarnings() {
	first := ts.info.sortKey[0]
	isNumberOrTime := first.typeCategory == categoryNumber || first.typeCategory == categoryTime
	// If ts.Cursor is empty, the user has named no columns, and the primary key serves as the cursor.
	if len(ts.Cursor) == 0 && (!isNumberOrTime || len(ts.info.sortKey) > 1) {
		ts.Log.Warn("a new row is read only if its primary key sorts after all earlier ones", "tap", ts.displayName,
			"key", joinColumnNames(ts.info.sortKey, unquotedName), "remedy", "set cursor to a column that grows, which reads the table again and so needs upsert or --from-start")
	}
	if first.typeCategory == categoryTime && !strings.HasSuffix(first.baseTypeName, " with time zone") {
		ts.Log.Warn("the cursor has no time zone, so rows are missed if writers are in different zones, or when summer time ends", "tap", ts.displayName,
			"column", first.name, "remedy", "use a timestamptz column, or have all writers use UTC")
	}
	if !ts.info.isBaseTable {
		ts.Log.Warn("a view or a foreign table does not show when its rows were written, so a row that appears at or before the cursor is missed",
			"tap", ts.displayName, "remedy", "read the table itself, or make sure that each new row has a greater cursor")
	}
}
