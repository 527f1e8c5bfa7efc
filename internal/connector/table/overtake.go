package table

// Records may overtake a late one on their way to an upsert sink. The key entries of replay_guard.go keep the late line from
// replacing their rows:
//
//  1. A write with a record that overtakes stores key entries. In the same transaction, it adds the record to the list of
//     overtakers in weir_seen.
//  2. A line that precedes the listed record of its generation is late. It is skipped if its key's entry names a later line.
//  3. The list drops a record once all earlier ones are acked. No entry is deleted while the list has any.
//
// A line is thus never written over a later one of its generation, whichever node writes it, and also after a kill.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/connector/store"
	"weir/internal/record/replayorder"
	"weir/stream"
)

const (
	// overtakersKey is the column source of the row of weir_seen that has the list.
	overtakersKey = "overtakers"
	// supersededLifetime is how long the list keeps the record of a generation that was never finished, if its source now has another.
	supersededLifetime = 24 * time.Hour
)

// overtaker is the last source record of a generation that was written before an earlier one.
type overtaker struct {
	Source, Gen, Seq uint64
	WrittenAt        int64 // Unix seconds
}

// overtakers has at most one record of each generation.
type overtakers []overtaker

func (list overtakers) index(source, gen uint64) int {
	return slices.IndexFunc(list, func(o overtaker) bool { return o.Source == source && o.Gen == gen })
}

// follow reports whether a later source record than that of id may have been written.
func (list overtakers) follow(id stream.ID) bool {
	i := list.index(id.Source, id.Gen)
	return i >= 0 && id.Seq < list[i].Seq
}

// WatchAcks gives the sink a function that reports whether a source record and all earlier ones are acked.
func (w *Writer) WatchAcks(isAcked func(stream.ID) bool) {
	if w.guard != nil {
		w.guard.isAcked = isAcked
	}
}

// AllowsOvertaking reports whether the sink can take records that overtake. That needs weir_seen, and a table in which the
// order of lines matters only within a key.
func (w *Writer) AllowsOvertaking(ctx context.Context) (isAllowed bool) {
	if w.guard == nil || w.TakesColumnsFromTable() {
		return false
	}
	err := w.db.Transact(ctx, false, func(tx Transaction) error {
		keysInteract, err := tx.KeysInteract()
		isAllowed = w.dedup.enabled && !keysInteract
		return err
	})
	return isAllowed && err == nil // The next write reports any error.
}

// OtherColumnsSQL returns the columns that the sink fills besides its key, as a list of lowercase SQL strings.
func (s Schema) OtherColumnsSQL() string {
	names := []string{"''"} // The list must not be empty.
	for _, c := range s.Columns {
		if !slices.Contains(s.Upsert, c.Name) {
			names = append(names, "'"+strings.ToLower(c.Name)+"'")
		}
	}
	return strings.Join(names, ", ")
}

// updateOvertakers loads the list into g.overtakers, and brings it up to date for a write of records, which may be empty. It
// reports whether that write has a record that overtakes or is late.
func (g *guardedTx) updateOvertakers(records []stream.Record) (isOutOfOrder bool, err error) {
	if !g.dedup.enabled {
		if slices.ContainsFunc(records, overtakes) {
			err = &stream.ConfigError{Err: errors.New("the sink can no longer use the table weir_seen: restore its privileges")}
		}
		return false, err
	}
	text, err := g.dedup.get(g.tx, overtakersKey)
	if err != nil {
		return false, err
	}
	var stored overtakers
	if len(text) > 0 {
		if err := json.Unmarshal(text, &stored); err != nil {
			return false, &stream.ConfigError{Err: fmt.Errorf("a row of the table weir_seen cannot be read: %w", err)}
		}
	}
	now := time.Now()
	g.overtakers = slices.DeleteFunc(slices.Clone(stored), func(o overtaker) bool {
		isSuperseded := len(records) > 0 && records[0].ID.Source == o.Source && records[0].ID.Gen != o.Gen
		isAcked := g.guard.isAcked != nil && g.guard.isAcked(stream.ID{Source: o.Source, Gen: o.Gen, Seq: o.Seq})
		return isAcked || isSuperseded && now.Sub(time.Unix(o.WrittenAt, 0)) > supersededLifetime
	})
	for _, r := range records {
		switch latest := (overtaker{r.ID.Source, r.ID.Gen, r.ID.Seq, now.Unix()}); {
		case g.overtakers.follow(r.ID):
			isOutOfOrder = true
		case !r.Overtakes:
		default:
			isOutOfOrder = true
			if i := g.overtakers.index(latest.Source, latest.Gen); i >= 0 {
				g.overtakers[i] = latest
			} else {
				g.overtakers = append(g.overtakers, latest)
			}
		}
	}
	g.overtakersHaveChanged = !slices.Equal(stored, g.overtakers)
	return isOutOfOrder, nil
}

// storeOvertakers writes the list if updateOvertakers has changed it. That must follow the inserts, since a rejected one may roll
// back all that precedes it.
func (g *guardedTx) storeOvertakers() error {
	if !g.overtakersHaveChanged {
		return nil
	}
	text, _ := json.Marshal(g.overtakers) // Numbers always marshal.
	return g.dedup.put(g.tx, overtakersKey, text)
}

func overtakes(r stream.Record) bool { return r.Overtakes }

// insertOutOfOrder replaces Transaction.Insert for a write in which records overtake or are late.
func (g *guardedTx) insertOutOfOrder(rows []Row) error {
	rows = slices.DeleteFunc(slices.Clone(rows), g.extractor.shouldSkip)
	for len(rows) > 0 {
		// A late line must find the entries of the lines that precede it in this write, so each ascending run is inserted alone.
		count := 1
		for count < len(rows) && isInOrder(rows[count-1], rows[count]) {
			count++
		}
		if g.useSavepoints && count < len(rows) { // An insert that fails must leave no row behind.
			return errSplitBatch
		}
		current, err := g.withoutOvertaken(rows[:count])
		if err != nil {
			return err
		}
		if err := g.insertTracked(current); err != nil {
			return err
		}
		rows = rows[count:]
	}
	return nil
}

func isInOrder(earlier, later Row) bool {
	a, b := store.ParseID(earlier.ID), store.ParseID(later.ID)
	return a.Gen == b.Gen && a.Seq <= b.Seq
}

// withoutOvertaken removes the lines whose key a later source record has written. rows must be in order.
func (g *guardedTx) withoutOvertaken(rows []Row) ([]Row, error) {
	if !g.overtakers.follow(store.ParseID(rows[0].ID)) {
		return rows, nil
	}
	stored, err := g.tx.FindRows(rows, false)
	if err != nil {
		return nil, err
	}
	entries, err := g.loadEntries(stored)
	if err != nil {
		return nil, err
	}
	var current []Row
	for i, row := range rows {
		id := store.ParseID(row.ID)
		isLater := func(p replayorder.Position) bool { return p.Source == id.Source && p.Gen == id.Gen && p.Seq > id.Seq }
		if !slices.ContainsFunc(entries[i].writers(), isLater) {
			current = append(current, row)
		}
	}
	return current, nil
}

// writers returns the position of the entry, and those that it has retained of other generations.
func (e keyEntry) writers() []replayorder.Position {
	positions := []replayorder.Position{e.position}
	for text := range strings.FieldsSeq(e.retained) {
		if p, ok := replayorder.Parse(text); ok {
			positions = append(positions, p)
		}
	}
	return positions
}

// retainWriters returns what the entry that replaces old must retain, if its own position is next. Generations have no order, so
// a line of one must not erase what a late line of another needs.
func (list overtakers) retainWriters(old keyEntry, next replayorder.Position) string {
	var retained []string
	for _, p := range old.writers() {
		if isOther := p.Source != next.Source || p.Gen != next.Gen; isOther && list.index(p.Source, p.Gen) >= 0 {
			retained = append(retained, p.String())
		}
	}
	return strings.Join(retained, " ")
}
