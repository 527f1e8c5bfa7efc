package table

// A replayed dead letter arrives late, so an upsert could replace a newer row with it. The sink prevents that with two
// kinds of rows in weir_seen, which it writes in the transaction of the table's rows:
//
//   - While dead letters exist or a record is overtaken (overtake.go), a key entry has the position of the line that last
//     wrote a key, and a fingerprint of the row. The database identifies the key, since it may take two
//     spellings for one.
//   - For each generation of a source, a watermark has the first sequence number from which all lines have key entries.
//
// A replayed line replaces a row only with proof that the row is older: its entry names an earlier line of the same input,
// its fingerprint is unchanged, and the watermark rules out that a later line has written the same values again. A missing
// entry proves nothing. A sink learns of the first dead letter slightly late, so it retains its last writes, and then adds
// their key entries too.

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/internal/connector/store"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/replayorder"
	"weir/stream"
)

const (
	// maxRetainedWrites and maxRetainedBytes limit the writes that can still get their key entries.
	maxRetainedWrites, maxRetainedBytes = 64, 8 << 20
	// finishTimeout limits the last transactions of a sink that is being closed.
	finishTimeout = 5 * time.Second
	// entryGracePeriod is how long a running sink keeps key entries although it knows of no dead letter. A node that has just
	// started has yet to hear of those on other nodes.
	entryGracePeriod = time.Minute
)

// ErrRowMayBeNewer rejects a replayed line whose key has a row of unknown age.
var ErrRowMayBeNewer = stream.Poison(reasoncode.Errorf(reasoncode.RowMayBeNewer,
	"its key has a row that may be newer than this replayed line: drop the dead letter, or replay it with --overwrite-rows"))

// replayGuard is the state that an upsert sink keeps between transactions.
type replayGuard struct {
	deadLetters      replayorder.DeadLetters // nil outside a node
	retained         []retainedWrite         // the last writes without key entries, oldest first
	hasStoredEntries bool                    // weir_seen has key entries of this sink, as far as the sink knows
	entriesNeededAt  time.Time               // of the last write with key entries, or else of the first write
	isAcked          func(stream.ID) bool    // see Writer.WatchAcks; may be nil
}

// retainedWrite is a committed write without key entries, which has raised a watermark.
type retainedWrite struct {
	records                         []stream.Record
	bytes                           int
	watermarkBefore, watermarkAfter uint64
}

// guardedTx is the state of one transaction of an upsert sink.
type guardedTx struct {
	*Writer
	tx            Transaction
	useSavepoints bool
	entries       map[string]keyEntry // to be stored, by their names
	skipped       int                 // replayed lines for which a later line has written the key
	// hasUnfoundRow means that a written row was not found by its line's key, as when a trigger changes that. The row then
	// has no valid entry.
	hasUnfoundRow bool

	overtakers            overtakers // see overtake.go
	overtakersHaveChanged bool
}

// linePosition returns the position of a line of a record that is not replayed.
func linePosition(id stream.ID, line int) replayorder.Position {
	return replayorder.Position{Source: id.Source, Gen: id.Gen, Seq: id.Seq, Block: id.Path ^ id.Sum | 1, Line: uint64(line)}
}

// transactInOrder is like transact, for a transaction that inserts the rows of records. In an upsert sink, it keeps
// replayed lines from overwriting newer rows.
func (w *Writer) transactInOrder(ctx context.Context, useSavepoints bool, records []stream.Record, fn func(Transaction) error) error {
	if w.guard == nil || len(records) == 0 {
		return w.transact(ctx, useSavepoints, fn)
	}
	w.guard.deadLetters = replayorder.DeadLettersOf(ctx)
	_, isReplay := replayorder.PositionOf(records[0].Header)
	// A transaction with savepoints is about to reject lines.
	storesEntries := isReplay || useSavepoints || slices.ContainsFunc(records, overtakes) || w.guard.deadLettersMayExist()
	if storesEntries {
		w.addRetainedWrites(ctx)
	} else if w.guard.hasStoredEntries && time.Since(w.guard.entriesNeededAt) > entryGracePeriod {
		w.deleteSomeEntries(ctx)
	}
	var g guardedTx
	var write retainedWrite
	var isOutOfOrder bool
	err := w.transact(ctx, useSavepoints, func(tx Transaction) (err error) {
		g = guardedTx{Writer: w, tx: tx, useSavepoints: useSavepoints, entries: make(map[string]keyEntry)}
		if isOutOfOrder, err = g.updateOvertakers(records); err != nil {
			return err
		}
		switch {
		case isReplay:
			tx.Insert = g.insertReplayed
			err = fn(tx)
		case w.dedup.enabled:
			write, err = g.writeTracked(records, storesEntries, isOutOfOrder, fn)
		default:
			err = fn(tx)
		}
		if err != nil {
			return err
		}
		return g.storeEntries()
	})
	switch {
	case err != nil:
		return err
	case w.dedup.enabled && (storesEntries || isOutOfOrder):
		w.guard.retained, w.guard.hasStoredEntries, w.guard.entriesNeededAt = nil, true, time.Now()
	case w.dedup.enabled:
		w.guard.retain(write, records)
	}
	if g.skipped > 0 {
		w.log.Warn("replayed lines are skipped, since later lines have written their keys", "lines", g.skipped)
		if w.guard.deadLetters != nil {
			w.guard.deadLetters.AddSkipped(records[0].ID.Source, g.skipped)
		}
	}
	return nil
}

// writeTracked runs fn for records that are not replayed, and accounts for their rows: by key entries, or else by the watermark.
func (g *guardedTx) writeTracked(records []stream.Record, storesEntries, isOutOfOrder bool, fn func(Transaction) error) (write retainedWrite, err error) {
	if g.guard.entriesNeededAt.IsZero() {
		if g.guard.hasStoredEntries, err = g.hasEntries(g.tx); err != nil {
			return write, err
		}
		g.guard.entriesNeededAt = time.Now()
	}
	if write, err = g.updateWatermark(records, storesEntries || isOutOfOrder); err != nil {
		return write, err
	}
	tx := g.tx
	if isOutOfOrder {
		tx.Insert = g.insertOutOfOrder
	} else if storesEntries {
		tx.Insert = g.insertTracked
	}
	if err = fn(tx); err != nil || !g.hasUnfoundRow {
		return write, err
	}
	return g.updateWatermark(records, false)
}

// Finish must be called before the database is closed. It adds the key entries of the last writes if a dead letter has
// appeared since, and deletes all key entries if no dead letter and no late record is left.
func (w *Writer) Finish() {
	if w.guard == nil || !w.db.IsOpen() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), finishTimeout)
	defer cancel()
	if w.guard.deadLettersMayExist() {
		w.addRetainedWrites(ctx)
		return
	}
	for w.guard.hasStoredEntries && w.deleteSomeEntries(ctx) {
	}
}

func (g *replayGuard) deadLettersMayExist() bool {
	return g.deadLetters != nil && g.deadLetters.MayExist()
}

// retain adds a write with a copy of its records, and evicts the oldest writes beyond the limits.
func (g *replayGuard) retain(write retainedWrite, records []stream.Record) {
	write.records = make([]stream.Record, len(records))
	for i, r := range records {
		write.records[i] = stream.Record{ID: r.ID, Out: stream.Out{Body: bytes.Clone(r.Body), Header: maps.Clone(r.Header)}}
		write.bytes += len(r.Body)
	}
	oldest, size := len(g.retained), write.bytes
	for oldest > max(0, len(g.retained)+1-maxRetainedWrites) && size+g.retained[oldest-1].bytes <= maxRetainedBytes {
		oldest--
		size += g.retained[oldest].bytes
	}
	g.retained = append(slices.Delete(g.retained, 0, oldest), write)
}

// addRetainedWrites adds the key entries of the retained writes in a transaction of its own, and lowers the watermarks again.
// After a failure, the watermarks still say that those entries are missing.
func (w *Writer) addRetainedWrites(ctx context.Context) {
	if len(w.guard.retained) == 0 {
		return
	}
	err := w.transact(ctx, false, func(tx Transaction) error {
		g := guardedTx{Writer: w, tx: tx, entries: make(map[string]keyEntry)}
		if _, err := g.updateOvertakers(nil); err != nil {
			return err
		}
		for _, write := range slices.Backward(w.guard.retained) {
			isComplete, err := g.addRetainedWrite(write)
			if err != nil {
				return err
			} else if !isComplete {
				break
			}
		}
		return g.storeEntries()
	})
	if _, isTransient := stream.RetryAfter(err); isTransient && ctx.Err() == nil {
		return
	}
	if w.guard.retained, w.guard.hasStoredEntries = nil, true; err != nil {
		w.log.Info("cannot record which lines have written the last rows", "err", err)
	}
}

// addRetainedWrite adds the entries of a write that precedes all those in g.entries. It reports whether all its rows have one.
func (g *guardedTx) addRetainedWrite(write retainedWrite) (isComplete bool, err error) {
	id := write.records[0].ID
	text, err := g.dedup.get(g.tx, watermarkKey(id.Source, id.Gen))
	if err != nil || string(text) != strconv.FormatUint(write.watermarkAfter, 10) {
		return false, err // Without an error, another node has written since.
	}
	later := g.entries
	g.entries = make(map[string]keyEntry)
	err = forEachRowBatch(write.records, func(rows []Row) error {
		return g.addEntries(slices.DeleteFunc(rows, g.extractor.shouldSkip), true)
	})
	maps.Copy(g.entries, later)
	if err != nil || g.hasUnfoundRow {
		return false, err
	}
	return true, g.setWatermark(id, write.watermarkBefore, false)
}

// updateWatermark stores the watermark of the records' source, which rises above them unless they get key entries.
func (g *guardedTx) updateWatermark(records []stream.Record, storesEntries bool) (write retainedWrite, err error) {
	for i, r := range records {
		if i == 0 || r.ID.Gen != records[i-1].ID.Gen {
			if write.watermarkBefore, err = g.watermark(r.ID.Source, r.ID.Gen, r.ID.Seq); err != nil {
				return write, err
			}
			write.watermarkAfter = write.watermarkBefore
		}
		if !storesEntries {
			write.watermarkAfter = max(write.watermarkAfter, r.ID.Seq+1)
		}
		if i+1 == len(records) || r.ID.Gen != records[i+1].ID.Gen {
			if err := g.setWatermark(r.ID, write.watermarkAfter, storesEntries); err != nil {
				return write, err
			}
		}
	}
	return write, nil
}

func watermarkKey(source, gen uint64) string { return fmt.Sprintf("watermark %x-%x", source, gen) }

// watermark returns the stored watermark of a generation. Without one, it returns 0 if the sink has never written for the
// source, and otherwise fallback, because releases up to 0.11.0 wrote no watermarks.
func (g *guardedTx) watermark(source, gen, fallback uint64) (uint64, error) {
	if !g.dedup.enabled {
		return math.MaxUint64, nil
	}
	text, err := g.dedup.get(g.tx, watermarkKey(source, gen))
	if seq, parseErr := strconv.ParseUint(strings.TrimSuffix(string(text), "+"), 10, 64); err != nil || parseErr == nil {
		return seq, err
	}
	if dedupSet, err := g.dedup.get(g.tx, dedupRowKey(source, 0)); err != nil || dedupSet == nil {
		return 0, err
	}
	return fallback, nil
}

// setWatermark stores a watermark. A write with key entries does not raise it, and adds a plus sign instead. Another node thus
// sees in either case that its retained writes are no longer the last.
func (g *guardedTx) setWatermark(id stream.ID, seq uint64, storesEntries bool) error {
	text := strconv.AppendUint(nil, seq, 10)
	if storesEntries {
		text = append(text, '+')
	}
	return g.dedup.put(g.tx, watermarkKey(id.Source, id.Gen), text)
}

// addEntries adds the key entries of rows that have been written. isLate means that an earlier transaction has done that, so
// that a row counts as its line's only if it still has the line's values.
func (g *guardedTx) addEntries(rows []Row, isLate bool) error {
	stored, err := g.tx.FindRows(rows, isLate)
	if err != nil {
		return err
	}
	var replaced []keyEntry
	if len(g.overtakers) > 0 {
		if replaced, err = g.loadEntries(stored); err != nil {
			return err
		}
	}
	for i, s := range stored {
		id := store.ParseID(rows[i].ID)
		entry := keyEntry{position: linePosition(id, int(rows[i].Line))}
		if position, isReplay := replayorder.PositionOf(rows[i].header); isReplay {
			entry = keyEntry{position: position, replay: replayName(id)}
		}
		if !isLate || s.equalsLine {
			entry.fingerprint = s.fingerprint
		}
		if replaced != nil {
			entry.retained = g.overtakers.retainWriters(replaced[i], entry.position)
		}
		g.entries[s.entryName] = entry
		g.hasUnfoundRow = g.hasUnfoundRow || !s.exists()
	}
	return nil
}

func replayName(id stream.ID) string { return fmt.Sprintf("%x-%x-%d", id.Source, id.Gen, id.Seq) }

// insertTracked replaces Transaction.Insert while dead letters exist.
func (g *guardedTx) insertTracked(rows []Row) error {
	if slices.ContainsFunc(rows, g.extractor.shouldSkip) {
		rows = slices.DeleteFunc(slices.Clone(rows), g.extractor.shouldSkip)
	}
	if err := g.tx.Insert(rows); err != nil || len(rows) == 0 {
		return err
	}
	return g.addEntries(rows, false)
}

// insertReplayed replaces Transaction.Insert for replayed lines. It writes them one at a time, since two may have one key.
func (g *guardedTx) insertReplayed(rows []Row) error {
	if g.useSavepoints && len(rows) > 1 { // An insert that fails must leave no row behind.
		return errSplitBatch
	}
	for _, row := range rows {
		if g.extractor.shouldSkip(row) {
			continue
		}
		age, err := g.ageOfRow(row)
		if err != nil {
			return err
		}
		if age == rowIsNewer && !g.TakesColumnsFromTable() {
			g.skipped++
			continue
		}
		// The insert itself finds out whether the key has a row, so no trigger or collation can hide one.
		row.MustBeNew = age != rowIsOlder && !replayorder.IsForced(row.header)
		if err := g.insertTracked([]Row{row}); err != nil {
			return err
		}
	}
	return nil
}

// rowAge relates the last write of a key to a replayed line.
type rowAge int

const (
	rowAgeUnknown rowAge = iota // also if the key has no row
	rowIsOlder
	rowIsNewer
)

func (g *guardedTx) ageOfRow(replayed Row) (rowAge, error) {
	stored, err := g.tx.FindRows([]Row{replayed}, false)
	if err != nil {
		return rowAgeUnknown, err
	}
	entries, err := g.loadEntries(stored)
	if err != nil || entries[0] == (keyEntry{}) {
		return rowAgeUnknown, err
	}
	last := entries[0]
	position, _ := replayorder.PositionOf(replayed.header)
	order, isOrdered := last.position.Compare(position)
	switch {
	case isOrdered && order > 0:
		return rowIsNewer, nil
	case !stored[0].exists() || stored[0].fingerprint != last.fingerprint:
		return rowAgeUnknown, nil
	case last.replay == replayName(store.ParseID(replayed.ID)): // an earlier line of the same dead letter
		return rowIsOlder, nil
	case !isOrdered:
		return rowAgeUnknown, nil
	}
	watermark, err := g.watermark(position.Source, position.Gen, math.MaxUint64)
	if err != nil || watermark > position.Seq {
		return rowAgeUnknown, err
	}
	return rowIsOlder, nil
}
