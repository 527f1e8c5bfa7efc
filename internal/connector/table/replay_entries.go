package table

// This file stores, loads and deletes the key entries that replay_guard.go describes.

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/record/replayorder"
)

const (
	// maxEntriesPerDelete limits how long a transaction that deletes key entries delays the sink's writes.
	maxEntriesPerDelete = 50_000
	// selectEntriesSQL selects the names of the key entries of the sink $1.
	selectEntriesSQL = `SELECT source FROM weir_seen WHERE sink = $1 AND source LIKE 'key %'`
)

// StoredRow describes the row that an upsert table has for the key of a line.
type StoredRow struct {
	entryName   string // the column source of the key entry in weir_seen
	fingerprint uint64 // hash of the columns that the sink fills; 0 if there is no row
	equalsLine  bool
}

// NewStoredRow returns a result of Transaction.FindRows. key is the text of the key as the row has it, so that all spellings
// of a key share one entry. content is the text of all columns that the sink fills. If there is no row, content is nil,
// and key comes from the line.
func NewStoredRow(key, content []byte, equalsLine bool) StoredRow {
	row := StoredRow{equalsLine: equalsLine}
	if content != nil {
		row.fingerprint = xxh3.Hash(content) | 1
	}
	// Integers often ascend. Without a hash, their entries then share the pages of an index, as their rows do.
	if _, err := strconv.ParseUint(string(key), 10, 64); err == nil {
		row.entryName = "key " + string(key)
	} else {
		hash := xxh3.Hash128(key).Bytes()
		row.entryName = "key #" + hex.EncodeToString(hash[:])
	}
	return row
}

func (r StoredRow) exists() bool { return r.fingerprint != 0 }

// keyEntry says which line has last written a key, and what it has left in the row.
type keyEntry struct {
	position    replayorder.Position
	fingerprint uint64 // that of a StoredRow; 0 if it is not known
	replay      string // identifies the replayed record that had the line, or is ""
	retained    string // positions of other generations, separated by blanks; see overtakers.retainWriters
}

// appendText appends the entry as it is stored, which takes only letters, digits, blanks and hyphens.
func (e keyEntry) appendText(b []byte) []byte {
	b = append(e.position.Append(b), ' ')
	b = append(strconv.AppendUint(b, e.fingerprint, 16), ' ')
	if b = append(b, e.replay...); e.retained != "" {
		b = append(append(b, ' '), e.retained...)
	}
	return b
}

// parseEntry is the inverse of appendText. For a damaged entry it returns the zero value, which is of no known input.
func parseEntry(text string) (entry keyEntry) {
	if fields := strings.SplitN(text, " ", 4); len(fields) >= 3 {
		entry.position, _ = replayorder.Parse(fields[0])
		entry.fingerprint, _ = strconv.ParseUint(fields[1], 16, 64)
		entry.replay, entry.retained = fields[2], strings.Join(fields[3:], "")
	}
	return entry
}

// loadEntries returns the key entry of each row, or the zero value if it has none.
func (g *guardedTx) loadEntries(rows []StoredRow) ([]keyEntry, error) {
	stored := make(map[string]keyEntry)
	if g.dedup.enabled {
		var object []byte
		for _, row := range rows {
			object = fmt.Appendf(object, `,"%s":"%[1]s="`, row.entryName)
		}
		// The scalar subquery makes either database use its index for each name.
		text, err := g.tx.Query(`SELECT string_agg(value || (SELECT seen FROM weir_seen WHERE sink = $1 AND source = members.key), ';')
			FROM (`+g.tx.MembersSQL+`) AS members`, g.dedup.role, "{"+string(object[1:])+"}")
		if err != nil {
			return nil, err
		}
		for pair := range strings.SplitSeq(string(text), ";") {
			name, entry, _ := strings.Cut(pair, "=")
			stored[name] = parseEntry(entry)
		}
	}
	entries := make([]keyEntry, len(rows))
	for i, row := range rows {
		entries[i] = cmp.Or(g.entries[row.entryName], stored[row.entryName])
	}
	return entries, nil
}

// storeEntries writes the overtakers and the key entries of the transaction. Those are sorted, so that two nodes cannot deadlock on them.
func (g *guardedTx) storeEntries() error {
	if !g.dedup.enabled {
		return nil
	}
	if err := g.storeOvertakers(); err != nil {
		return err
	}
	sql := `INSERT INTO weir_seen SELECT $1, key, value FROM (` + g.tx.MembersSQL + `) AS members WHERE true
		ON CONFLICT (sink, source) DO UPDATE SET seen = excluded.seen`
	var object []byte
	for names := range slices.Chunk(slices.Sorted(maps.Keys(g.entries)), MaxBatchRows) {
		object = object[:0]
		for _, name := range names {
			object = append(append(object, `,"`...), name...)
			object = append(g.entries[name].appendText(append(object, `":"`...)), '"')
		}
		if _, err := g.tx.Query(sql, g.dedup.role, "{"+string(object[1:])+"}"); err != nil {
			return err
		}
	}
	return nil
}

// hasEntries reports whether weir_seen has key entries of the sink.
func (w *Writer) hasEntries(tx Transaction) (bool, error) {
	name, err := tx.Query(selectEntriesSQL+` LIMIT 1`, w.dedup.role)
	return name != nil, err
}

// deleteSomeEntries deletes up to maxEntriesPerDelete key entries. That is safe for a replay, which overwrites no row without an
// entry. It reports false if a late record may still need them. After a failure, as for lack of the privilege, the rest stays
// until the sink has stored more.
func (w *Writer) deleteSomeEntries(ctx context.Context) (isAllowed bool) {
	hasMore := true
	err := w.db.Transact(ctx, false, func(tx Transaction) error {
		g := guardedTx{Writer: w, tx: tx}
		if _, err := g.updateOvertakers(nil); err != nil || len(g.overtakers) > 0 {
			w.guard.entriesNeededAt = time.Now()
			return err
		}
		if err := g.storeOvertakers(); err != nil {
			return err
		}
		isAllowed = true
		sql := fmt.Sprintf(`DELETE FROM weir_seen WHERE sink = $1 AND source IN (%s LIMIT %d)`, selectEntriesSQL, maxEntriesPerDelete)
		_, err := tx.Query(sql, w.dedup.role)
		if err == nil {
			hasMore, err = w.hasEntries(tx)
		}
		return err
	})
	w.guard.hasStoredEntries = hasMore && err == nil
	if err != nil {
		w.log.Info("cannot delete the rows of weir_seen that only dead letters needed", "err", err)
	}
	return isAllowed
}
