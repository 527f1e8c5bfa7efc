package postgres

// The table tap reads rows in the order of its cursor, a column whose value grows with each new row, such as a serial ID
// or a timestamp. Its complete sort key is the cursor, followed by the other columns of a unique key if the table has one.
// A row's key is its values in those columns.
//
// Transactions do not commit in cursor order, so a row may appear after the tap has passed its cursor value. To miss no
// row, the tap reads in rounds:
//
//  1. Take the greatest cursor value in the table as the bound of the round.
//  2. Wait until the transactions that are open at that moment have finished.
//  3. Read the rows up to the bound in pages, with one SELECT for each page.
//
// A row that appears after step 2 comes from a transaction that began after step 1. Cursor values only grow, so the value
// that this transaction took is not below the bound, and a later round finds the row.
//
// The reader's position holds the bounds of the previous round (lower) and the current one (upper), and the key of the
// last row that was read in this round.

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/base/wait"
	"weir/internal/connector/text"
)

const (
	// initialPageRows is the row limit of the first page. The limit grows up to fourfold with each page, until pages
	// reach their target size in bytes.
	initialPageRows = 256
	// targetPageBytes is the usual target size of a page. The reader buffers each page, and one of this size fits in memory
	// without spilling to disk. If no index covers the sort key, the server has to sort the rows anew for every page. The
	// reader then aims for targetSortedPageBytes, so that it needs fewer pages.
	targetPageBytes       = 2 << 20
	targetSortedPageBytes = 64 << 20
	// minOpenTxPollDelay and maxOpenTxPollDelay bound the backoff between two checks of the open transactions.
	minOpenTxPollDelay = 5 * time.Millisecond
	maxOpenTxPollDelay = 500 * time.Millisecond
)

// startRound waits for the next poll, and performs steps 1 and 2 above. If the table has new rows, it sets the
// upper bound of the reader's position.
func (r *tableReader) startRound(ctx context.Context) error {
	// SleepIdle counts the wait as idle time in the tap's metrics.
	if err := text.SleepIdle(ctx, time.Until(r.roundStartedAt.Add(r.Poll))); err != nil {
		return err
	}
	r.roundStartedAt = time.Now()
	defer r.setOpenTxWaitReason("")
	var bound roundBound
	var openTxs []openTransaction
	// boundConn is the connection that determined bound and openTxs. A new connection may mean that the server has restarted,
	// after which it reuses the transaction IDs shown in pg_locks. On a new connection, both are therefore determined again.
	var boundConn *pgconn.PgConn
	backoff, warned := wait.Backoff{Min: minOpenTxPollDelay, Max: maxOpenTxPollDelay}, false
	for {
		err := r.runTxWithRetry(ctx, func(ctx context.Context) (err error) {
			if boundConn == r.conn {
				stillOpen, err := r.listOpenTransactions(ctx, bound)
				if err == nil {
					openTxs = slices.DeleteFunc(openTxs, func(t openTransaction) bool { return !slices.ContainsFunc(stillOpen, t.sameAs) })
				}
				return err
			}
			if err = r.checkTableAndWarn(ctx); err != nil {
				return err
			}
			if bound, err = r.nextBound(ctx, r.pos); err != nil || bound.key == "" { // an empty key means that there are no new rows
				return err
			}
			openTxs, err = r.listOpenTransactions(ctx, bound)
			boundConn = r.conn
			return err
		})
		if err != nil {
			return err
		}
		if bound.key == "" || len(openTxs) == 0 {
			return r.beginRound(ctx, bound)
		}
		if waited := time.Since(r.roundStartedAt); waited > r.waitReportDelay {
			r.setOpenTxWaitReason(fmt.Sprintf("%s: new rows have waited %v for %s to end, since it may still commit earlier rows",
				r.displayName, waited.Round(time.Second), openTxs[0].description))
			if !warned {
				warned = true
				r.Log.Warn("new rows wait for an open transaction, which may still commit earlier rows", "tap", r.displayName, "for", openTxs[0].description)
			}
		}
		if err := text.SleepIdle(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

// checkTableAndWarn is called first in each transaction in which the reader looks for rows. It rewinds the position if
// the table was replaced, and logs the warnings about the table once for each reader.
func (r *tableReader) checkTableAndWarn(ctx context.Context) error {
	restartReason, err := r.checkTable(ctx, &r.pos)
	if err != nil {
		return err
	}
	if restartReason != "" {
		r.Log.Warn("a table is read from the beginning", "tap", r.displayName, "why", restartReason)
	}
	if !r.warningsLogged {
		r.warningsLogged = true
		// logCursorWarnings warns if the cursor may not grow with each new row. That matters only to a tap that looks for new
		// rows: one that polls, or that continues after an earlier round.
		if r.logTableWarnings(); r.Poll > 0 || r.pos.lower.key != "" {
			r.logCursorWarnings()
		}
	}
	return nil
}

// openTransaction is an unfinished transaction of another session. The description is used in status messages.
type openTransaction struct{ id, description string }

func (t openTransaction) sameAs(other openTransaction) bool { return t.id == other.id }

// listOpenTransactions returns all open transactions in the database, since there is no way to tell which of them
// holds a cursor value up to the bound. The query combines two sources. Postgres's current snapshot lists the
// transactions that have written, of which those with an ID below bound.xmax began before the bound was taken.
// Transactions that have not written appear only in pg_locks, but may already have taken a cursor value from now() or
// nextval. Each has a lock on its own virtual ID, whereas an advisory lock may outlive all transactions of its session.
// Every user may read pg_locks and the columns of pg_stat_activity that are used here.
func (ts *tableSession) listOpenTransactions(ctx context.Context, bound roundBound) (open []openTransaction, err error) {
	sql := `SELECT id, coalesce('the transaction of process ' || pid, 'a prepared transaction') FROM (
		SELECT virtualtransaction, pid FROM pg_locks l LEFT JOIN pg_stat_activity a USING (pid), pg_database d
			WHERE d.datname = current_database() AND d.oid = coalesce(a.datid, l.database) AND mode <> 'SIReadLock'
				AND (pid IS NULL OR locktype = 'virtualxid' AND pid <> pg_backend_pid() AND usesysid IS NOT NULL)
		UNION SELECT x::text, pid FROM txid_snapshot_xip(txid_current_snapshot()) x
			JOIN pg_stat_activity ON backend_xid::text::int8 = x & 4294967295 WHERE x < $1 AND datname = current_database()) t (id, pid)`
	if ts.isStandby {
		sql = `SELECT 'primary', 'a transaction on the primary' WHERE txid_snapshot_xmin(txid_current_snapshot()) < $1`
	}
	rows, err := ts.queryRows(ctx, sql, fmt.Append(nil, bound.xmax))
	for _, row := range rows {
		open = append(open, openTransaction{row[0], row[1]})
	}
	return open, err
}

// fetchAndJournalPage fetches the next page, with retries, and syncs it to the journal before any of it is emitted.
func (r *tableReader) fetchAndJournalPage(ctx context.Context) error {
	r.maxRecordBytes = r.RecordMax
	if err := r.runTxWithRetry(ctx, r.fetchPage); err != nil || r.isEmpty() {
		return err
	}
	return r.journal.writePage(r.pos, &r.recordFramer, r.isLastPage)
}

// fetchPage makes one attempt to fill the row buffer with the next rows of the round.
func (r *tableReader) fetchPage(ctx context.Context) error {
	r.reset()
	r.isLastPage = false
	if err := r.checkTableAndWarn(ctx); err != nil {
		return err
	}
	if r.pos.upper.key == "" { // the table was replaced and the position rewound, so start a new round
		r.roundStartedAt = time.Time{}
		return nil
	}
	// Before the round's first page, check again for NULL keys, which no comparison matches. A transaction that the round
	// waited for may have added some.
	if r.pos.lastKey == "" {
		if err := r.rejectNullKeys(ctx, r.pos.lower); err != nil {
			return err
		}
	}
	limit := r.pageRowLimit
	r.pageRowLimit = max(limit/2, 1) // applies to the retry if this attempt times out
	if err := r.fetchRows(ctx, r.newFilter().restOfRound(r.pos), limit, r.add); err != nil {
		return err
	}
	target := int64(targetPageBytes)
	if r.info.indexedPrefixLen < len(r.info.sortKey) {
		target = targetSortedPageBytes
	}
	// Choose the next row limit from the average size of this page's rows.
	r.pageRowLimit = max(1, min(4*limit, target/(r.rowBuffer.lineBytes/(r.rowBuffer.rowCount+1)+1)))
	// A page with fewer rows than the limit is the last of the round. recordFramer groups the rows into records, and tracks
	// the key that it has reached. Initialize that to the key of the last row before this page.
	r.isLastPage, r.recordFramer.lastKey = r.rowBuffer.rowCount < limit, append(r.recordFramer.lastKey[:0], r.pos.lastKey...)
	return r.rowBuffer.prepareToRead()
}

// pageSQL returns the select list of a page's statement, its ORDER BY and limit clauses, and the index of each sort
// key column in the select list. If keys are not unique, the page includes all rows that share its last key, and an
// extra last column holds a rank that is equal for rows with equal keys.
func (info *tableInfo) pageSQL(encoder rowEncoder, limit int64) (selectList, suffix string, keyIndexes []int) {
	columns := encoder.selectList()
	for _, col := range info.sortKey {
		i := encoder.columnIndex(col.name)
		if i < 0 || encoder[i].format == formatViaToJSON { // The column is not selected, or only as JSON, so add it.
			i, columns = len(columns), append(columns, qualifiedName(col.name))
		}
		keyIndexes = append(keyIndexes, i)
	}
	order := "ORDER BY " + joinColumnNames(info.sortKey, qualifiedName)
	suffix = fmt.Sprintf(" %s LIMIT %d", order, limit)
	if !info.keyIsUnique {
		columns = append(columns, fmt.Sprintf("rank() OVER (%s)", order))
		suffix = fmt.Sprintf(" %s FETCH FIRST %d ROWS WITH TIES", order, limit)
	}
	return strings.Join(columns, ", "), suffix, keyIndexes
}

// describeRows returns the encoder for the table's rows, and sets r.bufferedType.
func (r *tableReader) describeRows(ctx context.Context, quotedName string) (rowEncoder, error) {
	encoder, err := r.newRowEncoder(ctx, "SELECT * FROM "+quotedName)
	if err == nil {
		r.bufferedType, err = r.rowType(ctx, encoder)
	}
	return encoder, err
}

// fetchRows runs the statement of a page, and calls add for each row. Among rows with equal keys, only the last is passed
// with its key, and the others with an empty one. The reader's position thus advances to a key only after all rows with
// that key, and resuming after the key skips none of them.
func (r *tableReader) fetchRows(ctx context.Context, filter *rowFilter, limit int64, add func(key, line []byte) error) error {
	encoder, err := r.describeRows(ctx, r.info.quotedName)
	if err != nil {
		return err
	}
	selectList, suffix, keyIndexes := r.info.pageSQL(encoder, limit)
	var key, line, rank []byte // of the previous row
	result := r.conn.ExecParams(ctx, "SELECT "+selectList+filter.fromClause()+suffix, filter.args, nil, nil, nil)
	for result.NextRow() {
		values := result.Values()
		if !r.info.keyIsUnique {
			if bytes.Equal(rank, values[len(values)-1]) {
				key = key[:0]
			}
			rank = append(rank[:0], values[len(values)-1]...)
		}
		if line != nil {
			if err := add(key, line); err != nil {
				return err
			}
		}
		line = encoder.appendRow(line[:0], values)
		key = key[:0]
		for n, i := range keyIndexes {
			if values[i] == nil {
				return nullCursorError(r.info.sortKey[n])
			}
			key = append(append(key, values[i]...), 0)
		}
		if err := r.checkKeySize(len(key)); err != nil {
			return err
		}
	}
	if _, err := result.Close(); err != nil || line == nil {
		return err
	}
	return add(key, line)
}
