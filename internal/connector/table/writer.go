// Package table implements the parts that the Postgres and SQLite sinks share. It turns records into rows, isolates
// the rows that a table rejects, and stores the sink's dedup state together with the rows. Each sink implements
// Database and embeds a Writer.
package table

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"weir/internal/connector/store"
	"weir/stream"
)

const (
	// If a batch of rows fails, a bisection inserts ever smaller halves of it to find the rows that fail on their own. Such a
	// row is undecided as long as it is not known whether the row or the database is at fault. A failure streak is a
	// sequence of undecided rows without a successful insert in between.
	//
	// minFailureStreak is the length of the streak at which the first bisection stops, so that a broken database is not
	// tried for every row. Each further bisection allows a streak about eight times as long, up to maxFailureStreak.
	minFailureStreak = 16
	maxFailureStreak = 1 << 20
	// failureStreakTimeout stops a bisection whose streak has lasted this long. Otherwise even a short streak could take very
	// long, if each insert fails only after a timeout.
	failureStreakTimeout = 10 * time.Second
	// maxBisectionsPerWrite is large enough for the streak limit to grow to its maximum within one Write.
	maxBisectionsPerWrite = 20
	// maxTrackedFailures bounds Writer.probedUndecidedRows and Writer.badLines. A map that exceeds it is cleared, and its
	// rows are simply tested again.
	maxTrackedFailures = 1 << 16
	// minDeferDelay is the minimum time between two attempts at records whose rows remain undecided.
	minDeferDelay = time.Second
)

// errSplitBatch means that a Write of several records has bad lines. Write can report those only for a single record, so
// this error makes the caller retry with fewer records, until the one with the bad lines is alone.
var errSplitBatch = stream.Poison(errors.New("the table has rejected lines of one of these records"))

// errRollback aborts a transaction that only tested which rows the table accepts.
var errRollback = stream.Poison(errors.New("the transaction was a trial"))

// Writer writes records to a table, one row for each line.
//
// When an insert fails, the Writer must decide whether a row is at fault and becomes a dead letter, or whether the
// database is at fault and the sink has to wait. Guessing could turn an entire input into dead letters, so an
// unclassified error (a store.UnclassifiedError, as from a trigger) is settled by experiment:
//
//  1. A rowBisector isolates the rows that fail on their own. They are undecided until there is further evidence.
//  2. Each undecided row is probed: it is inserted between two inserts of a control row, which is known to be good. All
//     three inserts are rolled back.
//  3. If that proves nothing either, the records are deferred: they are retried later, and other records are written in
//     the meantime, which shows whether the database works.
//
// A transaction with an undecided row is never committed. A Writer is not safe for concurrent use.
type Writer struct {
	Schema
	db          Database
	dedup       dedupStore
	guard       *replayGuard      // nil unless the sink upserts
	retryBudget store.RetryBudget // limits how long unclassified errors are retried
	log         *slog.Logger

	// knownGoodRow is a copy of the last committed row, for use as a control row. The bits of its ID are inverted, so that it
	// does not conflict with the ID of a stored row.
	knownGoodRow *Row
	commitCount  uint64 // transactions that stored rows
	// probedUndecidedRows holds the rows that are still undecided after a probe, each with the commitCount at that time.
	probedUndecidedRows map[rowID]uint64
	// badLines holds the lines that failed while other rows succeeded, until their record has been written.
	badLines             map[stream.ID]map[int32]error
	extraFailuresAllowed int // the next bisection stops at a streak of minFailureStreak plus this many rows

	// deferredRecords holds the records of the last deferred Write. Until deferredUntil, Write returns deferErr for them.
	deferredRecords map[stream.ID]bool
	deferErr        error
	deferredUntil   time.Time
}

// NewWriter returns a Writer for the table that cfg describes.
func NewWriter(db Database, cfg Config) *Writer {
	var guard *replayGuard
	if len(cfg.Upsert) > 0 {
		guard = new(replayGuard)
	}
	return &Writer{
		guard:  guard,
		Schema: newSchema(cfg), db: db, retryBudget: store.RetryBudget{Endless: cfg.Endless}, // Endless: unbounded input, so retry forever
		dedup: dedupStore{role: cfg.Role, enabled: true, isUpsert: len(cfg.Upsert) > 0, fullRowCounts: make(map[uint64]int)},
		log:   cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)),
	}
}

// SetDedupEnabled sets whether the sink may store its dedup state in the table weir_seen. By default it may.
func (w *Writer) SetDedupEnabled(enabled bool) { w.dedup.enabled = enabled }

// transact runs fn in a transaction. A configuration error on a connection that was already open may mean that the
// table was dropped or replaced. So it makes a second attempt, which inspects the table again and creates it if it is
// missing.
func (w *Writer) transact(ctx context.Context, useSavepoints bool, fn func(Transaction) error) error {
	// Let the transaction check that a row's values fit the columns, and skip blank lines if a column needs JSON.
	fn = w.extractor.wrapTransaction(ctx, fn)
	wasOpen := w.db.IsOpen()
	err := w.db.Transact(ctx, useSavepoints, fn)
	if _, isConfigErr := errors.AsType[*stream.ConfigError](err); isConfigErr && wasOpen {
		err = w.db.Transact(ctx, useSavepoints, fn)
	}
	return err
}

// rowID identifies a line of a record.
type rowID struct {
	record stream.ID
	line   int32
}

func rowIDOf(r *Row) rowID { return rowID{store.ParseID(r.ID), r.Line} }

// Load implements stream.Sink. It returns the stored dedup set of a source.
func (w *Writer) Load(ctx context.Context, source uint64) (encodedSet []byte, err error) {
	err = w.transact(ctx, false, func(tx Transaction) (err error) { // false: no savepoints
		encodedSet, err = w.dedup.load(tx, source)
		return err
	})
	if store.IsUnclassified(err) {
		err = w.retryBudget.WrapError(store.Unclassified, err)
	}
	return encodedSet, err
}

// Write implements stream.Sink. It writes the rows of all records in one transaction. If the only record is a block
// of lines and the table rejects some of them, Write stores the others and returns the bad ones in a stream.Poison.
func (w *Writer) Write(ctx context.Context, records []stream.Record, dedupUpdate stream.Seen) error {
	if time.Now().Before(w.deferredUntil) && !slices.ContainsFunc(records, func(r stream.Record) bool { return !w.deferredRecords[r.ID] }) {
		return w.deferErr // the caller is retrying a subset of the records that were just deferred
	}
	if len(records) > 1 && len(w.badLines) > 0 && slices.ContainsFunc(records, func(r stream.Record) bool { return w.badLines[r.ID] != nil }) {
		return errSplitBatch
	}
	var rejected rejectedLines
	err := w.transactInOrder(ctx, false, records, func(tx Transaction) (err error) {
		// An earlier delivery may have stored a block except for some bad lines. It then only remains to report those again.
		if rejected, err = w.dedup.loadRejectedLines(tx, records); err != nil || len(rejected) > 0 {
			return err
		}
		if err := forEachRowBatch(records, tx.Insert); err != nil {
			return err
		}
		return w.dedup.save(tx, dedupUpdate)
	})
	switch {
	case err == nil && len(rejected) == 0:
		w.recordCommit(lastNonBlankRow(records))
	case store.IsUnclassified(err), len(records) == 1 && stream.IsPoison(err) && isBlock(&records[0]):
		rejected, err = w.isolateBadRows(ctx, records, dedupUpdate, err)
	}
	if len(records) == 1 && !stream.IsDeferred(err) {
		delete(w.badLines, records[0].ID)
	}
	switch {
	case err != nil || len(rejected) == 0:
		return err
	case len(records) > 1:
		return errSplitBatch
	}
	return rejected.poisonError(&records[0], w.guard != nil)
}

// recordCommit records a successful commit, and saves its row r as knownGoodRow. r is nil if the commit had only blank
// lines, which proves nothing about the table.
func (w *Writer) recordCommit(r *Row) {
	if r == nil {
		return
	}
	if w.deferErr != nil {
		w.log.Info("sink continues")
	}
	w.commitCount++
	w.retryBudget.RecordSuccess()
	w.extraFailuresAllowed = 0
	w.deferredRecords = nil
	w.deferErr = nil
	if len(r.Body) > fullBatchBytes { // too large to keep a copy of
		return
	}
	w.knownGoodRow = &Row{ID: bytes.Clone(r.ID), Line: r.Line, Body: bytes.Clone(r.Body), header: maps.Clone(r.header)}
	for i := range w.knownGoodRow.ID {
		w.knownGoodRow.ID[i] ^= 0xff
	}
}

// isolateBadRows bisects the records repeatedly, until each row is either inserted or proven bad, and commits only
// then. cause is the error of the plain attempt.
func (w *Writer) isolateBadRows(ctx context.Context, records []stream.Record, dedupUpdate stream.Seen, cause error) (rejectedLines, error) {
	// A row that fails just before another one succeeds is probably bad, but the database may also have recovered in between.
	// The bisector therefore adds the row to failedBeforeSuccess, and sets needsRerun to request another transaction. If the
	// same happens there, the row is at fault.
	startedAt, failedBeforeSuccess := time.Now(), make(map[rowID]bool)
	for range maxBisectionsPerWrite {
		var bisector rowBisector
		err := w.transactInOrder(ctx, true, records, func(tx Transaction) error { // true: each insert has a savepoint
			bisector = rowBisector{writer: w, tx: tx, rejected: make(rejectedLines), failedBeforeSuccess: failedBeforeSuccess}
			return bisector.run(records, dedupUpdate)
		})
		if store.IsUnclassified(err) { // the error did not come from inserting a row
			return nil, w.deferRecords(records, err, startedAt)
		}
		if !errors.Is(err, errRollback) {
			if err == nil {
				w.recordCommit(bisector.lastInserted)
			}
			return bisector.rejected, err
		}
		if len(bisector.undecided) > 0 {
			cause = bisector.undecided[0].err
			w.extraFailuresAllowed = min(8*(w.extraFailuresAllowed+minFailureStreak), maxFailureStreak)
		}
		foundBad, err := w.probeUndecidedRows(ctx, bisector.undecided, bisector.lastInserted)
		switch {
		case err != nil:
			return nil, err
		case foundBad || bisector.needsRerun:
		case len(records) > 1 && (bisector.lastInserted != nil || len(bisector.rejected) > 0):
			return nil, errSplitBatch
		default:
			return nil, w.deferRecords(records, cause, startedAt)
		}
	}
	return nil, w.deferRecords(records, cause, startedAt)
}

// probeUndecidedRows inserts each undecided row on its own, and inserts the control row before and after them. Every
// insert is rolled back. The control row is one that succeeded earlier; if it is nil, knownGoodRow is used.
//
// A row that fails is marked bad if there is evidence that the database works:
//
//   - Both inserts of the control row pass the check that has rejected the row (see controlPassed).
//   - Or the row also failed an earlier probe, other rows have been committed since, and the control row does not fail
//     with the same error.
func (w *Writer) probeUndecidedRows(ctx context.Context, undecided []undecidedRow, control *Row) (foundBad bool, err error) {
	if len(undecided) == 0 {
		return false, nil
	}
	controlIsCommitted := control == nil && w.knownGoodRow != nil
	if controlIsCommitted {
		control = w.knownGoodRow
	}
	probes := []*Row{control}
	for i := range undecided {
		probes = append(probes, &undecided[i].Row)
	}
	results := make([]error, len(probes)+1)
	for i, r := range append(probes, control) {
		results[i] = w.probeRow(ctx, r)
		if results[i] != nil && !store.MayBeBadRecord(results[i]) {
			return false, results[i]
		}
	}
	before, after := results[0], results[len(probes)]
	if w.probedUndecidedRows == nil || len(w.probedUndecidedRows) > maxTrackedFailures {
		w.probedUndecidedRows = make(map[rowID]uint64)
	}
	for i, r := range probes[1:] {
		id, rowErr := rowIDOf(r), results[i+1]
		commitsAtFailure, failedBefore := w.probedUndecidedRows[id]
		controlPassed := func(result error) bool {
			// A copy of a committed row may be rejected by one of the table's own unique keys. That normally counts as passing,
			// because it shows that the database works. But Late means that the undecided row may have failed in an AFTER
			// trigger, which a row with a duplicate key never reaches. In that case only a successful insert counts.
			if unclassified, _ := errors.AsType[store.UnclassifiedError](rowErr); controlIsCommitted && unclassified.Late {
				return result == nil && !w.IsUpsert() // with upsert, the control row is an update, which fires no insert trigger
			}
			return result == nil || controlIsCommitted && stream.IsPoison(result)
		}
		switch {
		case rowErr == nil:
			delete(w.probedUndecidedRows, id)
		case controlPassed(before) && controlPassed(after),
			failedBefore && commitsAtFailure < w.commitCount && (after == nil || after.Error() != rowErr.Error()):
			w.markBadLine(id, rowErr)
			foundBad = true
		default:
			w.probedUndecidedRows[id] = w.commitCount
		}
	}
	return foundBad, nil
}

// probeRow inserts a single row, rolls back, and returns the result of the insert. r is nil if no control row is known yet.
// probeRow then returns an error, as if the table had rejected the row.
func (w *Writer) probeRow(ctx context.Context, r *Row) (err error) {
	if r == nil {
		return errRollback
	}
	txErr := w.transact(ctx, true, func(tx Transaction) error {
		if err = tx.Insert([]Row{*r}); err != nil && !store.MayBeBadRecord(err) {
			return err
		}
		if unclassified, ok := errors.AsType[store.UnclassifiedError](err); ok {
			unclassified.Late, err = w.db.MayComeFromAfterTrigger(tx, unclassified)
			if err != nil {
				return err
			}
			err = unclassified
		}
		return errRollback
	})
	if store.IsUnclassified(txErr) {
		return w.retryBudget.WrapError(store.Unclassified, txErr)
	}
	if !errors.Is(txErr, errRollback) {
		return txErr
	}
	return err
}

// markBadLine records that a row is at fault, so that the next attempt rejects it without inserting it.
func (w *Writer) markBadLine(id rowID, reason error) {
	if w.badLines == nil || len(w.badLines) > maxTrackedFailures {
		w.badLines = make(map[stream.ID]map[int32]error)
	}
	if w.badLines[id.record] == nil {
		w.badLines[id.record] = make(map[int32]error)
	}
	w.badLines[id.record][id.line] = reason
	delete(w.probedUndecidedRows, id)
}

// deferRecords returns a stream.Defer, which postpones records whose failure may be the database's fault. If other records
// are written in the meantime, that proves that the database works. Once the retry budget is used up, deferRecords
// returns an error that stops the run instead.
func (w *Writer) deferRecords(records []stream.Record, cause error, startedAt time.Time) error {
	err := errors.New(cause.Error() + "; no other row can be written either, so the store may be at fault")
	if fatal := w.retryBudget.RecordFailure(err); fatal != nil {
		return fatal
	}
	if w.deferErr == nil {
		w.log.Warn("sink is waiting", "err", err)
	}
	delay := max(minDeferDelay, time.Since(startedAt))
	w.deferredRecords = make(map[stream.ID]bool, len(records))
	w.deferErr = stream.Defer(delay, err)
	w.deferredUntil = time.Now().Add(delay)
	for i := range records {
		w.deferredRecords[records[i].ID] = true
	}
	return w.deferErr
}
