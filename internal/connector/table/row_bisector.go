package table

import (
	"errors"
	"slices"
	"time"

	"weir/internal/base/bisect"
	"weir/internal/base/fieldpath"
	"weir/internal/connector/store"
	"weir/stream"
)

// rowBisector is used after Writer.Write has failed to insert a batch of records into a database table. It inserts as
// many of their rows as the table accepts. It runs in one transaction, inserts each batch of rows under a savepoint, and
// bisects the batches that fail until it has isolated single rows.
//
// If a single row fails with an error that clearly blames it, the row is rejected. If the error is unclassified (a
// store.UnclassifiedError, as from a trigger), the row is undecided, since the database may be failing for all rows.
// If a later row succeeds, the database works, so the undecided rows are probably bad. Once that has happened to a row
// in two transactions, it is rejected. A transaction with an undecided row is never committed.
type rowBisector struct {
	writer *Writer
	tx     Transaction
	// failedBeforeSuccess holds the rows that failed before another row succeeded. It is shared by all transactions of
	// one Write. The first time, the database may simply have recovered between the two inserts. The second time, the
	// row is at fault.
	failedBeforeSuccess map[rowID]bool

	rejected     rejectedLines
	undecided    []undecidedRow // since the last successful insert
	lastInserted *Row           // last row that was inserted successfully
	needsRerun   bool           // a row was added to failedBeforeSuccess, and another transaction must confirm it
}

// undecidedRow is a row that failed on its own with an unclassified error.
type undecidedRow struct {
	Row
	err      error
	failedAt time.Time
}

// run inserts the rows of the records, and returns nil if the transaction may commit. It returns errRollback if a row
// is still undecided. It also does so if a row was rejected and there are several records, because Write can report
// rejected lines only for a single record.
//
// dedupUpdate adds the records to the sink's dedup set. It is stored only if no row was rejected, because a rejected
// line must still become a dead letter if its record is redelivered.
func (b *rowBisector) run(records []stream.Record, dedupUpdate stream.Seen) error {
	err := forEachRowBatch(records, func(batch []Row) error {
		batch = slices.DeleteFunc(batch, b.rejectIfKnownBad)
		return bisect.Search(0, len(batch), func(lo, hi int) (bool, error) { return b.tryInsert(batch[lo:hi]) })
	})
	switch {
	case err != nil:
		return err
	case b.needsRerun, len(b.undecided) > 0, len(b.rejected) > 0 && len(records) > 1:
		return errRollback
	case len(b.rejected) == 0:
		return b.writer.dedup.save(b.tx, dedupUpdate)
	case !isBlock(&records[0]):
		return nil
	}
	// Remember which lines of the block were rejected, so that a redelivery does not insert the others again.
	return b.writer.dedup.saveRejectedLines(b.tx, &records[0], b.rejected)
}

// rejectIfKnownBad rejects a row without inserting it, if it was found to be at fault earlier or does not fit the
// columns. It reports whether it rejected the row.
func (b *rowBisector) rejectIfKnownBad(r Row) bool {
	reason := b.writer.badLines[store.ParseID(r.ID)][r.Line]
	if reason == nil {
		if reason = b.tx.validate(&r); !stream.IsPoison(reason) {
			return false
		}
	}
	b.rejected.add(r.Line, reason)
	return true
}

// tryInsert inserts rows. If several rows fail together, it returns true so that bisect.Search splits them.
func (b *rowBisector) tryInsert(rows []Row) (split bool, err error) {
	if len(rows) == 0 {
		return false, nil
	}
	switch err := b.tx.Insert(rows); {
	case err == nil:
		for _, r := range slices.Backward(rows) {
			// Insert may skip a blank line without sending it to the database, so such a line does not prove that the database works.
			if !fieldpath.IsBlank(r.Body) {
				b.recordSuccess(r)
				break
			}
		}
	case !store.MayBeBadRecord(err):
		return false, err
	case len(rows) > 1:
		return true, nil
	case errors.Is(err, ErrDuplicate): // the row is already stored
	case store.IsUnclassified(err):
		b.undecided = append(b.undecided, undecidedRow{rows[0], err, time.Now()})
		// After too many undecided rows in succession, the database is probably broken. Stop instead of trying every row. The
		// rows may really all be bad, though, so the Writer raises extraFailuresAllowed after each bisection that ends with
		// undecided rows.
		if len(b.undecided) >= minFailureStreak+b.writer.extraFailuresAllowed || time.Since(b.undecided[0].failedAt) > failureStreakTimeout {
			return false, errRollback
		}
	default:
		b.rejected.add(rows[0].Line, err)
	}
	return false, nil
}

// recordSuccess records that r was inserted. The database therefore works, and the undecided rows before r are probably
// bad.
func (b *rowBisector) recordSuccess(r Row) {
	for _, row := range b.undecided {
		id := rowIDOf(&row.Row)
		if b.failedBeforeSuccess[id] {
			b.writer.markBadLine(id, row.err)
			b.rejected.add(row.Line, row.err)
		} else {
			b.failedBeforeSuccess[id], b.needsRerun = true, true
		}
	}
	b.lastInserted, b.undecided = &r, nil
}

// ErrDuplicate reports that the table already has a row with the same record ID and line number.
var ErrDuplicate = stream.Poison(errors.New("the table has the row already"))
