package postgres

// This file has the rules for the key "cursor" that only the server can decide.

import (
	"cmp"
	"context"
	"strings"
)

// snapshotSQL returns the tap's query. For a table with `cursor: none`, that selects all rows, in the order of the primary key
// if there is one.
func (s *session) snapshotSQL(ctx context.Context) (string, error) {
	if s.Query != "" {
		return strings.TrimRight(s.Query, "; \t\r\n"), nil
	}
	table, err := s.resolveTable(ctx)
	if err != nil {
		return "", err
	}
	key, err := s.queryRow(ctx, `SELECT coalesce(' ORDER BY ' || string_agg(quote_ident(attname), ', ' ORDER BY array_position(conkey, attnum)), '')
		FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
		WHERE conrelid = to_regclass($1) AND contype = 'p'`, []byte(table))
	if err != nil {
		return "", err
	}
	return "SELECT * FROM " + table + key[0], nil
}

// checkPolledKey rejects polling by a primary key that the user has not named, and that is not known to grow.
func (ts *tableSession) checkPolledKey() error {
	if ts.Poll == 0 || len(ts.Cursor) > 0 || ts.info.hasSequence {
		return nil
	}
	return configErrorf("poll needs a cursor, since no sequence fills the primary key, and a new row that sorts before the last one "+
		"would never be read: if the key only grows, set cursor: [%s], and otherwise name columns that do", joinColumnNames(ts.info.sortKey, unquotedName))
}

// adoptNamedKey converts a position from before the user named a primary key of several columns as the cursor. Bounds then have
// only the first column.
func (ts *tableSession) adoptNamedKey(pos *tablePosition) {
	unnamed := *ts.info
	if unnamed.mayGetLateTies = false; !ts.info.mayGetLateTies || pos.keyColumnsHash != unnamed.keyHash() {
		return
	}
	pos.keyColumnsHash = ts.info.keyHash()
	for _, bound := range []*roundBound{&pos.lower, &pos.upper} {
		if bound.key != "" {
			bound.key = newRowKey(bound.key.values()[:1])
		}
	}
}

// checkRewind rejects reading the table from its start, for the given reason, if some role may then get rows twice. A table that
// was emptied, and has only rows after pos, has none that were read.
func (ts *tableSession) checkRewind(ctx context.Context, pos tablePosition, reason string) error {
	if ts.Harm == nil || pos.isAtStart() {
		return nil
	}
	rejection := ts.Harm().RejectDoubling("it must be read from its start, because " + reason)
	if rejection == "" {
		return nil
	}
	if pos.keyColumnsHash == ts.info.keyHash() {
		filter := ts.newFilter()
		filter.where("%s", filter.compareKey("<=", cmp.Or(pos.lastKey, pos.lower.key)))
		if hasPassedRows, err := ts.anyRowMatches(ctx, filter); err != nil || !hasPassedRows {
			return err
		}
	}
	return configErrorf("%s", rejection)
}
