package postgres

// The start of a round, which waits for the transactions that may commit late, and its pages.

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
	// pageRowsFirst is how many rows the first page has. Later ones grow fourfold until they have the bytes below.
	pageRowsFirst = 256
	// pageBytes fit into the memory of a spool. Without an index on the whole key, each page makes the server sort, so pages are larger.
	pageBytes       = 2 << 20
	pageBytesSorted = 64 << 20
	// settleMin and settleMax are the pauses between two looks at the open transactions.
	settleMin = 5 * time.Millisecond
	settleMax = 500 * time.Millisecond
)

// beginRound waits for the next poll, and gives the mark its bound if there are new rows.
func (r *tableReader) beginRound(ctx context.Context) error {
	if err := text.SleepIdle(ctx, time.Until(r.began.Add(r.Poll))); err != nil {
		return err
	}
	r.began = time.Now()
	defer r.hold("")
	var top bound
	var open []transaction
	var on *pgconn.PgConn // the connection that found them: a server that has restarted gives their names to others
	pause, warned := wait.Backoff{Min: settleMin, Max: settleMax}, false
	for {
		err := r.insist(ctx, func(ctx context.Context) (err error) {
			if on == r.pg {
				now, err := r.openTransactions(ctx, top)
				if err == nil {
					open = slices.DeleteFunc(open, func(t transaction) bool { return !slices.ContainsFunc(now, t.is) })
				}
				return err
			}
			if err = r.review(ctx); err != nil {
				return err
			}
			if top, err = r.top(ctx, r.mark); err != nil || top.key == "" {
				return err
			}
			open, err = r.openTransactions(ctx, top)
			on = r.pg
			return err
		})
		if err != nil {
			return err
		}
		if top.key == "" || len(open) == 0 {
			r.mark.to = top
			return nil
		}
		if took := time.Since(r.began); took > r.slow {
			r.hold(fmt.Sprintf("%s: new rows have waited %v for %s to end, since it may still commit earlier rows",
				r.name, took.Round(time.Second), open[0].words))
			if !warned {
				warned = true
				r.Log.Warn("new rows wait for an open transaction, which may still commit earlier rows", "tap", r.name, "for", open[0].words)
			}
		}
		if err := text.SleepIdle(ctx, pause.Next()); err != nil {
			return err
		}
	}
}

// review begins a transaction of the reader.
func (r *tableReader) review(ctx context.Context) error {
	why, err := r.look(ctx, &r.mark)
	if err != nil {
		return err
	}
	if why != "" {
		r.Log.Warn("a table is read from its start", "tap", r.name, "why", why)
	}
	if !r.warned {
		r.warned = true
		if r.warn(); r.Poll > 0 || r.mark.from.key != "" {
			r.warnOfOrder()
		}
	}
	return nil
}

// transaction is one of another session that is open.
type transaction struct{ id, words string }

func (t transaction) is(other transaction) bool { return t.id == other.id }

// openTransactions returns all of the database, since nothing tells which of them holds a cursor value up to a bound. The snapshot has those
// from its xmin on that have written. Only pg_locks has the others, which may have called now() or nextval all the same.
// Every user may read it, and these columns of pg_stat_activity.
func (v *view) openTransactions(ctx context.Context, top bound) (open []transaction, err error) {
	sql := `SELECT id, coalesce('the transaction of process ' || pid, 'a prepared transaction') FROM (
		SELECT virtualtransaction, pid FROM pg_locks l LEFT JOIN pg_stat_activity a USING (pid), pg_database d
			WHERE d.datname = current_database() AND d.oid = coalesce(a.datid, l.database) AND mode <> 'SIReadLock'
				AND (pid IS NULL OR pid <> pg_backend_pid() AND usesysid IS NOT NULL)
		UNION SELECT x::text, pid FROM txid_snapshot_xip(txid_current_snapshot()) x
			JOIN pg_stat_activity ON backend_xid::text::int8 = x & 4294967295 WHERE x < $1 AND datname = current_database()) t (id, pid)`
	if v.standby {
		sql = `SELECT 'primary', 'a transaction on the primary' WHERE txid_snapshot_xmin(txid_current_snapshot()) < $1`
	}
	rows, err := v.rows(ctx, sql, fmt.Append(nil, top.xid))
	for _, row := range rows {
		open = append(open, transaction{row[0], row[1]})
	}
	return open, err
}

// nextPage fetches a page, and writes it to the journal.
func (r *tableReader) nextPage(ctx context.Context) error {
	r.recordMax = r.RecordMax
	if err := r.insist(ctx, r.page); err != nil || r.empty() {
		return err
	}
	return r.journal.write(r.mark, &r.cutter, r.lastPage)
}

// page fills the spool with the next rows of the round.
func (r *tableReader) page(ctx context.Context) error {
	r.clear()
	r.lastPage = false
	if err := r.review(ctx); err != nil {
		return err
	}
	if r.mark.to.key == "" { // the table is another one
		r.began = time.Time{}
		return nil
	}
	if r.mark.after == "" { // a transaction that the round has waited for may have brought some
		if err := r.refuseNulls(ctx, r.mark.from); err != nil {
			return err
		}
	}
	limit := r.pageRows
	r.pageRows = max(limit/2, 1) // for the next try, if this one takes too long
	if err := r.fetch(ctx, r.statement().rest(r.mark), limit, r.add); err != nil {
		return err
	}
	target := int64(pageBytes)
	if r.l.indexed < len(r.l.key) {
		target = pageBytesSorted
	}
	r.pageRows = max(1, min(4*limit, target/(r.rowSpool.bytes/(r.rowSpool.rows+1)+1)))
	r.lastPage, r.cutter.key = r.rowSpool.rows < limit, append(r.cutter.key[:0], r.mark.after...)
	return r.seal()
}

// pageText returns the select list and the end of a page's statement, and where the key's columns are in the list. If keys repeat, the
// page ends with all rows of its last key, and the last column is equal for rows with equal keys.
func (l *layout) pageText(e encoder, limit int64) (list, end string, at []int) {
	columns := e.selectList()
	for _, a := range l.key {
		i := e.index(a.name)
		if i < 0 || e[i].form == byServer {
			i, columns = len(columns), append(columns, qualified(a.name))
		}
		at = append(at, i)
	}
	order := "ORDER BY " + names(l.key, qualified)
	end = fmt.Sprintf(" %s LIMIT %d", order, limit)
	if !l.unique {
		columns = append(columns, fmt.Sprintf("rank() OVER (%s)", order))
		end = fmt.Sprintf(" %s FETCH FIRST %d ROWS WITH TIES", order, limit)
	}
	return strings.Join(columns, ", "), end, at
}

// fetch gives the rows of a page to add. Only the last row with a key comes with that key, so no position is between two rows with equal keys.
func (r *tableReader) fetch(ctx context.Context, s *statement, limit int64, add func(key, line []byte) error) error {
	e, err := r.describe(ctx, "SELECT * FROM "+r.l.table)
	if err != nil {
		return err
	}
	list, end, at := r.l.pageText(e, limit)
	var k, line, rank []byte // of the row before
	result := r.pg.ExecParams(ctx, "SELECT "+list+s.from()+end, s.args, nil, nil, nil)
	for result.NextRow() {
		values := result.Values()
		if !r.l.unique {
			if bytes.Equal(rank, values[len(values)-1]) {
				k = k[:0]
			}
			rank = append(rank[:0], values[len(values)-1]...)
		}
		if line != nil {
			if err := add(k, line); err != nil {
				return err
			}
		}
		k, line = k[:0], e.append(line[:0], values)
		for n, i := range at {
			if values[i] == nil {
				return nullIn(r.l.key[n])
			}
			k = append(append(k, values[i]...), 0)
		}
		if err := r.checkKey(len(k)); err != nil {
			return err
		}
	}
	if _, err := result.Close(); err != nil || line == nil {
		return err
	}
	return add(k, line)
}
