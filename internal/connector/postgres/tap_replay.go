package postgres

// This file lets a table reader continue where an earlier reader stopped. A reader works in rounds: each round scans
// the table in the order of its cursor column, such as updated_at, up to the greatest value that the column had when the
// round began. A round is fetched in pages, each the rows of one SELECT. A row's key consists of its values in the
// columns that the scan is ordered by, and its line is the row as JSON.
//
// The earlier reader wrote each page to a journal on disk. Replaying those pages yields the same records under the same
// numbers, so sinks can drop the ones that they already have.

import (
	"bytes"
	"context"
	"fmt"
	"math"

	"weir/internal/connector/text"
	"weir/stream"
)

// replayNextPage loads the next page of the journal into r.recordFramer, which buffers rows and groups them into records.
//
// If the earlier reader was closed and did not crash, it may have stopped because of a bad row, which the user has
// corrected since. Its pages, those that start below the record number staleBelow, therefore count as stale. Their rows
// are also read from the table again (refreshPage).
func (r *tableReader) replayNextPage(ctx context.Context) error {
	firstRecord := r.pagesToReplay[0]
	pos, lastInRound, err := r.journal.readPage(firstRecord, &r.recordFramer)
	if stream.ExitCode(err) != 0 { // only a failure of the local disk has an exit code here
		return err
	}
	if err != nil {
		// The page is unreadable, so its records cannot be reproduced. ErrReset starts a new generation.
		return fmt.Errorf("%w: read %s: %v", stream.ErrReset, r.journal.pagePath(firstRecord), err)
	}
	r.pagesToReplay = r.pagesToReplay[1:]
	r.pos = pos
	r.isLastPage = lastInRound
	r.recordFramer.lastKey = append(r.recordFramer.lastKey[:0], pos.lastKey...)
	if !r.isEmpty() && text.MarksTypes(r.text) { // The journal has only the rows' JSON.
		err = r.runTxWithRetry(ctx, func(ctx context.Context) error {
			name, err := r.resolveTable(ctx)
			if err == nil {
				_, err = r.describeRows(ctx, name)
			}
			return err
		})
	}
	if err != nil || r.isEmpty() || firstRecord >= r.journal.staleBelow {
		return err
	}
	return r.runTxWithRetry(ctx, r.refreshPage)
}

// refreshPage makes the reader emit the current version of each row of the page. Every row stays in the record that it
// was in, so records without a change keep their IDs. Blocks that were already acked are not refreshed.
func (r *tableReader) refreshPage(ctx context.Context) error {
	pos := r.pos
	restartReason, err := r.checkTable(ctx, &pos)
	if err != nil {
		return err
	}
	tableRows := &currentRows{lineByKey: make(map[string]string), lineCounts: make(map[string]int)}
	// The reader calls rewriteRow for each row of the page, and emits the result in its place.
	r.rewriteRow = func(key, line []byte) ([]byte, error) {
		currentLine, err := tableRows.currentLine(key, line)
		switch {
		case r.journal.ackedBlocks.isAckedUnchanged(r.pos.nextRecord):
			return line, nil
		case !bytes.Equal(currentLine, line):
			// A later replay emits the blocks in ackedBlocks as the journal has them. This block differs from the journal, so it must
			// not count as one of those. Adding it with false ensures that, because its ack cannot overwrite the entry.
			r.journal.ackedBlocks.addIfAbsent(r.pos.nextRecord, false)
		}
		return currentLine, err
	}
	if restartReason != "" { // The table was replaced, so reading restarts with the next page.
		return nil
	}
	filter := r.newFilter().restOfRound(pos)
	// Fetch the page's key range, with no row limit.
	return r.fetchRows(ctx, filter.where("%s", filter.compareKey("<=", rowKey(r.lastLoadedKey))), math.MaxInt32, tableRows.add)
}

// currentRows holds the rows of a journaled page as they are in the table at present.
type currentRows struct {
	lineByKey        map[string]string
	lineCounts       map[string]int // number of rows that have each JSON line
	hasDuplicateKeys bool           // some rows share a key, so a key does not identify a row
}

// add stores a row. The reader marks a row whose key equals that of the next row by passing an empty key.
func (c *currentRows) add(key, line []byte) error {
	text := string(line)
	c.lineByKey[string(key)] = text
	c.lineCounts[text]++
	c.hasDuplicateKeys = c.hasDuplicateKeys || len(key) == 0
	return nil
}

// currentLine returns the current version of a journaled row. The result is empty if the row was deleted, or if its
// cursor value has moved beyond the page.
func (c *currentRows) currentLine(key, line []byte) ([]byte, error) {
	c.hasDuplicateKeys = c.hasDuplicateKeys || len(key) == 0
	switch {
	case c.lineCounts[string(line)] > 0:
		c.lineCounts[string(line)]--
		return line, nil
	case c.hasDuplicateKeys:
		return nil, fmt.Errorf("%w: a row has changed, and no unique key tells which", stream.ErrReset)
	}
	return []byte(c.lineByKey[string(key)]), nil
}
