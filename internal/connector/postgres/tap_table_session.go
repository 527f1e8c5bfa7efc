package postgres

import (
	"context"
	"fmt"
	"strings"

	"weir/internal/connector/text"
)

// tableSession is a database session for reading the tap's table. The tap reads rows in the order of a sort key, which
// starts with the cursor: the columns that the user has chosen to tell new rows from old ones.
//
// The tap reads in rounds. Each round covers the rows up to its bound, which is the greatest key that the table had when
// the round started. A bound also holds the xmax of the snapshot that saw that key: the transaction ID from which on no
// transaction had finished. That lets the next round find rows that were written later but tie with the bound. A
// tablePosition has the bound of the previous round in lower, and that of the current one in upper.
//
// The table may be truncated, replaced or altered between two transactions. Each transaction that reads rows therefore
// starts with checkTable, which verifies that the tap's position still applies.
type tableSession struct {
	session
	info         *tableInfo // nil until the table's definition has been loaded
	filenodeHash int64      // hash of the table's data files when info was loaded; changes on a truncate or rewrite
	snapshotXmax int64      // xmax of the current transaction's snapshot
	isStandby    bool
}

func newTableSession(src *dataSource) *tableSession {
	return &tableSession{session: session{dataSource: src, setupSQL: "; SET LOCAL jit = off", txTimeout: responseTimeout}}
}

// newFilter returns a filter that matches all rows. It is valid for the current transaction.
func (ts *tableSession) newFilter() *rowFilter {
	return &rowFilter{tableInfo: ts.info, snapshotXmax: ts.snapshotXmax}
}

// checkTable reads the current state of the table, and reloads its definition if its data files have changed. If pos
// no longer applies to the table, checkTable rewinds it to the start and returns the reason, unless that would double rows.
func (ts *tableSession) checkTable(ctx context.Context, pos *tablePosition) (restartReason string, err error) {
	wasLoaded := ts.info != nil
	if !wasLoaded {
		if ts.info, err = ts.loadTableInfo(ctx); err != nil {
			return "", err
		}
	}
	if err := ts.checkPolledKey(); err != nil {
		return "", err
	}
	ts.adoptNamedKey(pos)
	// partitionTreeCTE defines "tree" as the table and all its Postgres partitions. The last subquery locks the table, so it
	// cannot be altered during the transaction.
	//
	// enable_sort is turned off if an index covers the start of the sort key. Otherwise a server that lacks statistics would
	// ignore the index, and sort the entire table for each SELECT.
	state, err := ts.queryRow(ctx, partitionTreeCTE+`SELECT txid_snapshot_xmax(txid_current_snapshot()), pg_is_in_recovery(),
		(SELECT sum(coalesce(pg_relation_filenode(oid), oid)::int8) FROM tree), set_config('enable_sort', $2, true),
		(SELECT 1 FROM `+ts.info.quotedName+` LIMIT 0)`, []byte(ts.info.quotedName), fmt.Append(nil, ts.info.indexedPrefixLen == 0))
	if err != nil {
		return "", err
	}
	// state holds the snapshot's xmax, whether the server is a standby, and the hash of the table's data files.
	if ts.snapshotXmax, ts.isStandby = parseInt(state[0]), state[1] == "t"; wasLoaded && parseInt(state[2]) != ts.filenodeHash {
		ts.info = nil
		return ts.checkTable(ctx, pos)
	}
	ts.filenodeHash = parseInt(state[2])
	if err := ts.rejectHiddenRows(ctx, ts.info.quotedName); err != nil {
		return "", err
	}
	switch lastXmax := max(pos.lower.xmax, pos.upper.xmax); {
	case lastXmax == 0: // pos has not started any round, so it fits every table
	case pos.keyColumnsHash != ts.info.keyHash():
		restartReason = "its cursor or its unique key has different columns than before"
	// identityHash is a hash of the table's OID and of the sort key's collations. It is 0 in positions of release 0.3.0.
	case pos.identityHash != 0 && pos.identityHash != ts.info.identityHash:
		restartReason = "it was replaced, or its cursor has a different collation"
	// The data files have changed. A TRUNCATE does that, but so does a rewrite that keeps the rows, so examine the rows.
	case pos.filenodeHash != ts.filenodeHash && ts.info.isBaseTable:
		if restartReason, err = ts.detectReplacedRows(ctx, *pos, lastXmax); err != nil {
			return "", err
		}
	}
	if restartReason != "" {
		if err := ts.checkRewind(ctx, *pos, restartReason); err != nil {
			return "", err
		}
		// Forget which rows were read, but keep the tap's crash recovery journal and its numbering of records.
		*pos = tablePosition{journalID: pos.journalID, nextRecord: pos.nextRecord}
	}
	pos.keyColumnsHash, pos.filenodeHash = ts.info.keyHash(), ts.filenodeHash
	pos.identityHash = ts.info.identityHash
	return restartReason, nil
}

// nextBound returns the bound of the next round: the greatest key among the rows after pos.lower. The key is empty if
// there are no new rows.
func (ts *tableSession) nextBound(ctx context.Context, pos tablePosition) (roundBound, error) {
	if err := ts.rejectNullKeys(ctx, pos.lower); err != nil {
		return roundBound{}, err
	}
	filter, columns := ts.newFilter().afterBound(pos.lower, ""), ts.info.upperBoundColumns()
	order := joinColumnNames(columns, func(name string) string { return qualifiedName(name) + " DESC" })
	rows, err := ts.queryRows(ctx, "SELECT "+joinColumnNames(columns, qualifiedName)+filter.fromClause()+" ORDER BY "+order+" LIMIT 1", filter.args...)
	if err != nil {
		return roundBound{}, err
	}
	var bound roundBound
	if len(rows) > 0 {
		bound = roundBound{newRowKey(rows[0]), ts.snapshotXmax}
	}
	if err := ts.checkKeySize(len(bound.key)); err != nil {
		return roundBound{}, err
	}
	return bound, ts.checkPositionAhead(ctx, pos.lower, bound)
}

func (ts *tableSession) checkKeySize(size int) error {
	if size > maxKeyBytes {
		return text.BadDataErrorf("a row has more than %d bytes in %s, which is too long for a cursor",
			maxKeyBytes, joinColumnNames(ts.info.sortKey, unquotedName))
	}
	return nil
}

// rejectNullKeys returns an error if a row that may be unread has NULL in a sort key column. No comparison matches
// such a row, so the tap would silently skip it.
func (ts *tableSession) rejectNullKeys(ctx context.Context, lower roundBound) error {
	for i, col := range ts.info.sortKey {
		if !col.nullable {
			continue
		}
		filter := ts.newFilter().where("%s IS NULL", qualifiedName(col.name))
		// If the NULL is not in the key's first column, that column still shows whether the row sorts before the bound, and so
		// no longer matters. Leave out such rows. The values in a key are separated by zero bytes.
		if first, _, _ := strings.Cut(string(lower.key), "\x00"); i > 0 && lower.key != "" {
			filter.where("%s", filter.compareKey(">=", newRowKey([]string{first})))
		}
		found, err := ts.anyRowMatches(ctx, filter)
		if err != nil {
			return err
		}
		if found {
			return nullCursorError(col)
		}
	}
	return nil
}

func nullCursorError(col tableColumn) error {
	return text.BadDataErrorf("a row has NULL in the cursor column %s, so it would never be read: give it a value, or choose another cursor", col.name)
}
