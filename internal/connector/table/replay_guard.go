package table

// A replayed dead letter arrives late, so an upsert could replace a newer row with it. The sink prevents that with two
// kinds of rows in weir_seen, which it writes in the transaction of the table's rows:
//
//   - While dead letters exist, a key entry has the position of the line that last wrote a key.
//   - For each generation of a source, a watermark has the first sequence number from which all lines have key entries.
//
// The absence of a key entry thus proves something only for a dead letter at or above the watermark. A sink learns of
// the first dead letter slightly late, so it retains its last writes, and then adds their key entries too.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/connector/store"
	"weir/internal/record/brokermsg"
	"weir/internal/record/replayorder"
	"weir/stream"
)

const (
	// maxRetainedWrites and maxRetainedBytes limit the writes that can still get their key entries.
	maxRetainedWrites, maxRetainedBytes = 64, 8 << 20
	// maxEntriesPerStatement limits the size of a statement that stores key entries.
	maxEntriesPerStatement = 500
	// finishTimeout limits the last transaction of a sink that is being closed.
	finishTimeout = 5 * time.Second
)

var errUnknownOrder = stream.Poison(errors.New(
	"its key has a row that may be newer than this replayed line: drop the dead letter, or replay it with --overwrite-rows"))

// replayGuard is the state that an upsert sink keeps between transactions.
type replayGuard struct {
	deadLetters replayorder.DeadLetters // nil outside a node
	retained    []retainedWrite         // the last writes without key entries, oldest first
}

// retainedWrite is a committed write without key entries, which has raised a watermark.
type retainedWrite struct {
	records                         []stream.Record
	bytes                           int
	watermarkBefore, watermarkAfter uint64
}

// keyEntry says which line has last written a key.
type keyEntry struct {
	position replayorder.Position
	replay   string // identifies the replayed record that had the line, or is ""
}

// guardedTx is the state of one transaction of an upsert sink.
type guardedTx struct {
	*Writer
	ctx     context.Context
	tx      Transaction
	entries map[string]keyEntry // to be stored, by the column source of weir_seen
	skipped int                 // replayed lines for which a later line has written the key
}

// replayedPosition returns the original position of a replayed record. ok is false for any other record.
func replayedPosition(header map[string]string) (p replayorder.Position, ok bool) {
	if header[brokermsg.HeaderDeadLetterID] == "" {
		return p, false
	}
	return replayorder.Parse(header[replayorder.HeaderPosition])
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
	_, isReplay := replayedPosition(records[0].Header)
	// A transaction with savepoints is about to reject lines.
	storesEntries := isReplay || useSavepoints || w.guard.deadLettersMayExist()
	var g guardedTx
	var write retainedWrite
	err := w.transact(ctx, useSavepoints, func(tx Transaction) (err error) {
		g = guardedTx{Writer: w, ctx: ctx, tx: tx, entries: make(map[string]keyEntry)}
		if storesEntries {
			err, tx.Insert = g.addRetainedWrites(), g.insert
		}
		if err == nil && !isReplay {
			write, err = g.updateWatermark(records, storesEntries)
		}
		if err == nil {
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
	case storesEntries:
		w.guard.retained = nil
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

// Finish must be called before the database is closed. It adds the key entries of the last writes, if a dead letter has
// appeared since. After a failure, the watermarks still say that those entries are missing.
func (w *Writer) Finish() {
	if w.guard == nil || len(w.guard.retained) == 0 || !w.guard.deadLettersMayExist() || !w.db.IsOpen() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), finishTimeout)
	defer cancel()
	err := w.db.Transact(ctx, false, func(tx Transaction) error {
		g := guardedTx{Writer: w, ctx: ctx, tx: tx, entries: make(map[string]keyEntry)}
		if err := g.addRetainedWrites(); err != nil {
			return err
		}
		return g.storeEntries()
	})
	if w.guard.retained = nil; err != nil {
		w.log.Info("cannot record which lines have written the last rows", "err", err)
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

// addRetainedWrites adds the key entries of the retained writes, and lowers the watermarks again.
func (g *guardedTx) addRetainedWrites() error {
	for _, write := range slices.Backward(g.guard.retained) {
		id := write.records[0].ID
		if watermark, err := g.watermark(id.Source, id.Gen, math.MaxUint64); err != nil || watermark != write.watermarkAfter {
			return err // Without an error, another node has written since.
		}
		if err := g.setWatermark(id, write.watermarkBefore); err != nil {
			return err
		}
		entries := make(map[string]keyEntry)
		_ = forEachRowBatch(write.records, func(rows []Row) error { // The callback never fails.
			for i := range rows {
				if key, _ := g.keyOf(&rows[i]); key != "" {
					entries[key] = keyEntry{position: linePosition(store.ParseID(rows[i].ID), int(rows[i].Line))}
				}
			}
			return nil
		})
		maps.Copy(entries, g.entries) // those of later writes
		g.entries = entries
	}
	return nil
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
			if err := g.setWatermark(r.ID, write.watermarkAfter); err != nil {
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
	if seq, parseErr := strconv.ParseUint(string(text), 10, 64); err != nil || parseErr == nil {
		return seq, err
	}
	if dedupSet, err := g.dedup.get(g.tx, dedupRowKey(source, 0)); err != nil || dedupSet == nil {
		return 0, err
	}
	return fallback, nil
}

func (g *guardedTx) setWatermark(id stream.ID, seq uint64) error {
	if !g.dedup.enabled {
		return nil
	}
	return g.dedup.put(g.tx, watermarkKey(id.Source, id.Gen), strconv.AppendUint(nil, seq, 10))
}

// keyOf returns the name of a row's key entry and the values of its key, which are valid until the next call. The name
// is "" if the line yields no row.
func (g *guardedTx) keyOf(r *Row) (name string, key []Value) {
	values, err := g.RowValues(g.ctx, r)
	if err != nil {
		return "", nil
	}
	var text []byte
	for i, c := range g.extractor.columns {
		if c.isUpsertKey {
			text, key = fmt.Appendf(text, "%d:%s", len(values[i].Text), values[i].Text), append(key, values[i])
		}
	}
	return fmt.Sprintf("key %x", xxh3.Hash128(text).Bytes()), key
}

// insert replaces Transaction.Insert. It leaves out the replayed lines that are outdated, and collects key entries.
func (g *guardedTx) insert(rows []Row) error {
	kept, entries := make([]Row, 0, len(rows)), make(map[string]keyEntry, len(rows))
	for _, row := range rows {
		name, key := g.keyOf(&row)
		id := store.ParseID(row.ID)
		entry := keyEntry{position: linePosition(id, int(row.Line))}
		if position, isReplay := replayedPosition(row.header); isReplay && name != "" {
			entry = keyEntry{position, fmt.Sprintf("%x-%x-%d", id.Source, id.Gen, id.Seq)}
			isOutdated, err := g.checkReplayed(entry, name, key, entries)
			if err != nil && (err != errUnknownOrder || row.header[replayorder.HeaderOverwrite] == "") {
				return err
			}
			if isOutdated {
				continue
			}
		}
		if kept = append(kept, row); name != "" {
			entries[name] = entry
		}
	}
	if len(kept) > 0 {
		if err := g.tx.Insert(kept); err != nil {
			return err
		}
	}
	maps.Copy(g.entries, entries)
	g.skipped += len(rows) - len(kept)
	return nil
}

// checkReplayed reports whether a later line has written the key of a replayed line. It returns errUnknownOrder if that
// is not known, and the key has a row. unsent has the entries of the earlier rows in the same insert.
func (g *guardedTx) checkReplayed(line keyEntry, name string, key []Value, unsent map[string]keyEntry) (isOutdated bool, err error) {
	last, isUnsent := unsent[name]
	hasEntry := isUnsent
	if !hasEntry {
		if last, hasEntry, err = g.loadEntry(name); err != nil {
			return false, err
		}
	}
	order, isKnown := last.position.Compare(line.position)
	if hasEntry && last.replay == line.replay { // an earlier line of the same dead letter
		return false, nil
	} else if hasEntry && isKnown && order > 0 {
		return true, nil
	}
	watermark, err := g.watermark(line.position.Source, line.position.Gen, math.MaxUint64)
	if err != nil || (isKnown || !hasEntry) && watermark <= line.position.Seq {
		return false, err
	}
	hasRow, err := g.tx.HasRow(g.keyConditionSQL(), key)
	if err == nil && (hasRow || isUnsent) {
		err = errUnknownOrder
	}
	return false, err
}

// keyConditionSQL returns the condition that selects a row by the key that keyOf returns.
func (g *guardedTx) keyConditionSQL() string {
	var conditions []string
	for _, c := range g.extractor.columns {
		if c.isUpsertKey {
			conditions = append(conditions, fmt.Sprintf("%s = $%d", c.Quoted(), len(conditions)+1))
		}
	}
	return strings.Join(conditions, " AND ")
}

func (g *guardedTx) loadEntry(name string) (entry keyEntry, exists bool, err error) {
	if entry, exists = g.entries[name]; exists || !g.dedup.enabled {
		return entry, exists, nil
	}
	text, err := g.dedup.get(g.tx, name)
	position, replay, _ := strings.Cut(string(text), " ")
	entry.replay = replay
	entry.position, _ = replayorder.Parse(position) // A damaged position is of no known input.
	return entry, text != nil, err
}

// storeEntries writes the key entries. Their texts consist of letters, digits, blanks and hyphens.
func (g *guardedTx) storeEntries() error {
	if !g.dedup.enabled {
		return nil
	}
	for names := range slices.Chunk(slices.Sorted(maps.Keys(g.entries)), maxEntriesPerStatement) {
		rows := make([]string, len(names))
		for i, name := range names {
			rows[i] = fmt.Sprintf("($1, '%s', '%s %s')", name, g.entries[name].position, g.entries[name].replay)
		}
		_, err := g.tx.Query(`INSERT INTO weir_seen VALUES `+strings.Join(rows, ", ")+
			` ON CONFLICT (sink, source) DO UPDATE SET seen = excluded.seen`, g.dedup.role)
		if err != nil {
			return err
		}
	}
	return nil
}
