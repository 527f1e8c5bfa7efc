// Package table holds what the sinks of Postgres and SQLite share. It turns records into rows, finds the rows that a table refuses,
// and keeps the progress of an upsert. Each sink implements Database, and embeds a Writer.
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
	// streakMin is after how many doubted rows in a row the first search stops, so that a broken store is not asked about each
	// row. Each further search goes about eight times as far, up to streakMax.
	streakMin = 16
	streakMax = 1 << 20
	// streakTime ends a streak of rows that each wait for a timeout.
	streakTime = 10 * time.Second
	// searchesMax is the most searches of one Write: enough for the streak to grow to its most.
	searchesMax = 20
	// doubtsMax is of how many records or rows the trials are remembered. What is forgotten is tried again.
	doubtsMax = 1 << 16
	// stallPause is the least time between two tries of records that nothing has cleared or convicted.
	stallPause = time.Second
)

// errSome has the caller find the record by Writes of fewer records.
var errSome = stream.Poison(errors.New("the table has refused lines of one of these records"))

// errUndo ends a transaction that was only a trial.
var errUndo = stream.Poison(errors.New("the transaction was a trial"))

// Writer writes records to a table, and finds by experiment whether a doubt is about a row or about the store.
type Writer struct {
	Schema
	db       Database
	progress progress
	patience store.RetryBudget
	log      *slog.Logger

	witness  *Row                          // went in last; it has an ID that no record has
	commits  uint64                        // transactions that stored rows
	suspects map[rowID]uint64              // rows that failed alone, and commits at that time
	guilty   map[stream.ID]map[int32]error // lines that failed while others went in, until their record is written
	streak   int                           // how far the next search goes beyond streakMin

	stalled      map[stream.ID]bool // the records of the last Write that was deferred
	stalledBy    error
	stalledUntil time.Time
}

// NewWriter returns the writer of a table.
func NewWriter(db Database, cfg Config) *Writer {
	return &Writer{
		Schema: schemaOf(cfg), db: db, patience: store.RetryBudget{Endless: cfg.Endless},
		progress: progress{role: cfg.Role, kept: true, upserts: len(cfg.Upsert) > 0, fullRows: make(map[uint64]int)},
		log:      cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)),
	}
}

// SetDedupEnabled says whether the sink may use the table weir_seen. By default it may.
func (t *Writer) SetDedupEnabled(may bool) { t.progress.kept = may }

// transact runs a transaction. If a table that was in use does not fit any more, it may have been dropped or replaced. So a second
// try looks at it anew, and creates it if it is missing.
func (t *Writer) transact(ctx context.Context, apart bool, do func(Transaction) error) error {
	do = t.fields.skipping(ctx, do)
	inUse := t.db.IsOpen()
	err := t.db.Transact(ctx, apart, do)
	if _, config := errors.AsType[*stream.ConfigError](err); config && inUse {
		err = t.db.Transact(ctx, apart, do)
	}
	return err
}

type rowID struct {
	record stream.ID
	line   int32
}

func idOf(r *Row) rowID { return rowID{store.ParseID(r.ID), r.Line} }

// Load returns what the sink has seen of the source.
func (t *Writer) Load(ctx context.Context, source uint64) (seen []byte, err error) {
	err = t.transact(ctx, false, func(tx Transaction) (err error) {
		seen, err = t.progress.read(tx, source)
		return err
	})
	if store.IsUnclassified(err) {
		err = t.patience.WrapError(store.Unclassified, err)
	}
	return seen, err
}

// Write writes records as rows in one transaction. Of a block that is refused alone, all lines are written but those to blame.
func (t *Writer) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if time.Now().Before(t.stalledUntil) && !slices.ContainsFunc(rs, func(r stream.Record) bool { return !t.stalled[r.ID] }) {
		return t.stalledBy // the caller tries parts of what has just failed
	}
	if len(rs) > 1 && len(t.guilty) > 0 && slices.ContainsFunc(rs, func(r stream.Record) bool { return t.guilty[r.ID] != nil }) {
		return errSome
	}
	var refused refusal
	err := t.transact(ctx, false, func(tx Transaction) (err error) {
		if refused, err = t.progress.refusalOf(tx, rs); err != nil || len(refused) > 0 {
			return err
		}
		if err := rows(rs, tx.Insert); err != nil {
			return err
		}
		return t.progress.save(tx, seen)
	})
	switch {
	case err == nil && len(refused) == 0:
		t.stored(lastRow(rs))
	case store.IsUnclassified(err), len(rs) == 1 && stream.IsPoison(err) && isBlock(&rs[0]):
		refused, err = t.search(ctx, rs, seen, err)
	}
	if len(rs) == 1 && !stream.IsDeferred(err) {
		delete(t.guilty, rs[0].ID)
	}
	switch {
	case err != nil || len(refused) == 0:
		return err
	case len(rs) > 1:
		return errSome
	}
	return refused.poison(&rs[0])
}

// stored notes a commit, and one of its rows. A commit of blank lines alone has none, and shows nothing.
func (t *Writer) stored(r *Row) {
	if r == nil {
		return
	}
	if t.stalledBy != nil {
		t.log.Info("sink goes on")
	}
	t.commits++
	t.patience.RecordSuccess()
	t.streak = 0
	t.stalled = nil
	t.stalledBy = nil
	if len(r.Body) > rowBytesFull {
		return
	}
	t.witness = &Row{ID: bytes.Clone(r.ID), Line: r.Line, Body: bytes.Clone(r.Body), header: maps.Clone(r.header)}
	for i := range t.witness.ID {
		t.witness.ID[i] ^= 0xff
	}
}

// search sifts the records until each row is in or is to blame. It commits only then.
func (t *Writer) search(ctx context.Context, rs []stream.Record, seen stream.Seen, why error) (refusal, error) {
	began, overtaken := time.Now(), make(map[rowID]bool)
	for range searchesMax {
		var s sieve
		err := t.transact(ctx, true, func(tx Transaction) error {
			s = sieve{writer: t, tx: tx, refused: make(refusal), overtaken: overtaken}
			return s.sift(rs, seen)
		})
		if store.IsUnclassified(err) { // it did not come from a row
			return nil, t.stall(rs, err, began)
		}
		if !errors.Is(err, errUndo) {
			if err == nil {
				t.stored(s.taken)
			}
			return s.refused, err
		}
		if len(s.doubted) > 0 {
			why = s.doubted[0].err
			t.streak = min(8*(t.streak+streakMin), streakMax)
		}
		convicted, err := t.try(ctx, s.doubted, s.taken)
		switch {
		case err != nil:
			return nil, err
		case convicted || s.again:
		case len(rs) > 1 && (s.taken != nil || len(s.refused) > 0):
			return nil, errSome
		default:
			return nil, t.stall(rs, why, began)
		}
	}
	return nil, t.stall(rs, why, began)
}

// try inserts each doubted row alone, between two inserts of a row that went in before. It undoes all of them. A row is guilty if it
// fails and both of those get past the place where it fails.
func (t *Writer) try(ctx context.Context, doubted []doubtedRow, control *Row) (convicted bool, err error) {
	if len(doubted) == 0 {
		return false, nil
	}
	repeated := control == nil && t.witness != nil
	if repeated {
		control = t.witness
	}
	tried := []*Row{control}
	for i := range doubted {
		tried = append(tried, &doubted[i].Row)
	}
	results := make([]error, len(tried)+1)
	for i, r := range append(tried, control) {
		results[i] = t.alone(ctx, r)
		if results[i] != nil && !store.MayBeBadRecord(results[i]) {
			return false, results[i]
		}
	}
	before, after := results[0], results[len(tried)]
	if t.suspects == nil || len(t.suspects) > doubtsMax {
		t.suspects = make(map[rowID]uint64)
	}
	for i, r := range tried[1:] {
		id, why := idOf(r), results[i+1]
		commits, known := t.suspects[id]
		passed := func(result error) bool {
			if d, _ := errors.AsType[store.UnclassifiedError](why); repeated && d.Late {
				return result == nil && !t.IsUpsert() // an update is no new row
			}
			return result == nil || repeated && stream.IsPoison(result) // a unique key may refuse the witness
		}
		switch {
		case why == nil:
			delete(t.suspects, id)
		case passed(before) && passed(after),
			known && commits < t.commits && (after == nil || after.Error() != why.Error()):
			t.convict(id, why)
			convicted = true
		default:
			t.suspects[id] = t.commits
		}
	}
	return convicted, nil
}

// alone inserts one row and rolls back. A nil row counts as refused.
func (t *Writer) alone(ctx context.Context, r *Row) (err error) {
	if r == nil {
		return errUndo
	}
	undone := t.transact(ctx, true, func(tx Transaction) error {
		if err = tx.Insert([]Row{*r}); err != nil && !store.MayBeBadRecord(err) {
			return err
		}
		if d, ok := errors.AsType[store.UnclassifiedError](err); ok {
			d.Late, err = t.db.MayComeFromAfterTrigger(tx, d)
			if err != nil {
				return err
			}
			err = d
		}
		return errUndo
	})
	if store.IsUnclassified(undone) {
		return t.patience.WrapError(store.Unclassified, undone)
	}
	if !errors.Is(undone, errUndo) {
		return undone
	}
	return err
}

func (t *Writer) convict(id rowID, why error) {
	if t.guilty == nil || len(t.guilty) > doubtsMax {
		t.guilty = make(map[stream.ID]map[int32]error)
	}
	if t.guilty[id.record] == nil {
		t.guilty[id.record] = make(map[int32]error)
	}
	t.guilty[id.record][id.line] = why
	delete(t.suspects, id)
}

// stall defers records for which the store may be to blame. Other records may come meanwhile, and show that it is not.
func (t *Writer) stall(rs []stream.Record, why error, began time.Time) error {
	err := errors.New(why.Error() + "; no other row goes in, so the store may be at fault")
	if stop := t.patience.RecordFailure(err); stop != nil {
		return stop
	}
	if t.stalledBy == nil {
		t.log.Warn("sink waits", "err", err)
	}
	pause := max(stallPause, time.Since(began))
	t.stalled = make(map[stream.ID]bool, len(rs))
	t.stalledBy = stream.Defer(pause, err)
	t.stalledUntil = time.Now().Add(pause)
	for i := range rs {
		t.stalled[rs[i].ID] = true
	}
	return t.stalledBy
}
