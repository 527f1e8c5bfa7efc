package postgres

// A total that is kept from run to run is right only if the tap delivers each row exactly once. A cursor does not
// guarantee that: an update may move a row past it, as with updated_at, and a new row may sort before it, as with a random
// UUID. Both change the number of rows that the cursor has passed. If the tap feeds such a total, it therefore stores that
// number in its position, and counts again before each round.

import "context"

// countUpToBounds returns the number of rows up to each of two bounds, in one snapshot. lower may be zero.
func (ts *tableSession) countUpToBounds(ctx context.Context, lower, upper roundBound) (upToLower, upToUpper int64, err error) {
	filter, lowerCount := ts.newFilter(), "0"
	if lower.key != "" {
		lowerCount = "(SELECT count(*)" + filter.upToBound(lower).fromClause() + ")"
		filter.conditions = nil // The parameters remain.
	}
	sql := "SELECT " + lowerCount + ", count(*)" + filter.upToBound(upper).fromClause()
	row, err := ts.queryRow(ctx, sql, filter.args...)
	if err != nil {
		return 0, 0, err
	}
	return parseInt(row[0]), parseInt(row[1]), nil
}

// checkRowCount returns an error if the total of Config.TotalRole would be wrong after a round from pos up to next.
// Otherwise it returns the value of tablePosition.rowCount for that round. next is zero if there are no new rows.
func (ts *tableSession) checkRowCount(ctx context.Context, pos tablePosition, next roundBound) (rowCount int64, err error) {
	const remedy = "set cursor: none to compute the totals from the entire table each time, or start over with --from-start"
	var passed int64
	switch {
	case next.key != "":
		passed, rowCount, err = ts.countUpToBounds(ctx, pos.lower, next)
	case pos.rowCount > 0:
		_, passed, err = ts.countUpToBounds(ctx, roundBound{}, pos.lower)
		rowCount = pos.rowCount
	}
	switch cursor := joinColumnNames(ts.info.sortKey, unquotedName); {
	case err != nil:
		return 0, err
	case passed > pos.rowCount:
		return 0, configErrorf("it has rows before the cursor (%s) that role %s has not counted: %s", cursor, ts.TotalRole, remedy)
	// Updates leave a primary key alone, so with that as the cursor, the missing rows were deleted. They stay counted.
	case passed < pos.rowCount && next.key != "" && !ts.info.cursorIsPrimaryKey:
		return 0, configErrorf("rows that role %s has counted were updated or deleted, and the cursor (%s) would deliver an updated row twice: %s",
			ts.TotalRole, cursor, remedy)
	}
	return rowCount, nil
}

// beginRound makes bound the end of the reader's next round. The transactions that may write rows up to it must have ended.
func (r *tableReader) beginRound(ctx context.Context, bound roundBound) error {
	var rowCount int64
	if r.TotalRole != "" {
		err := r.runTxWithRetry(ctx, func(ctx context.Context) (err error) {
			pos := r.pos
			// If the table has just been replaced, the round's first page notices that too, and rewinds.
			if restartReason, err := r.checkTable(ctx, &pos); err != nil || restartReason != "" {
				return err
			}
			rowCount, err = r.checkRowCount(ctx, pos, bound)
			return err
		})
		if err != nil {
			return err
		}
	}
	r.pos.upper, r.pos.rowCount = bound, rowCount
	return nil
}
