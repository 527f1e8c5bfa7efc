package postgres

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/badinput"
	"weir/internal/record/linelimit"
	"weir/internal/record/rowtype"
	"weir/stream"
)

// tableTap reads a table in the order of its cursor: the columns whose values grow with each new row.
//
// The tap's records are numbered consecutively within a generation, and sinks drop duplicates by those numbers. Rows
// change, so a reader can reproduce the numbering of an earlier reader only from that reader's journal, a copy on disk of
// the rows that it sent. Without the journal, new rows could get numbers that sinks have seen, and be dropped. A reader
// that lacks the journal therefore returns an error that wraps stream.ErrReset, which makes weir start a new generation.
//
// A new generation starts after the read history, which is simply the last acked position of the earlier ones.
type tableTap struct {
	*dataSource
	lag     *lagMeter
	history []byte // read history: an encoded tablePosition, or nil
}

// errJournalMissing is returned by a reader if this node lacks the journal of its generation. Its type wraps
// stream.ErrReset, and tells weir that the new generation is a normal event and no sign of changed input.
const errJournalMissing = connector.RoutineReset("the rows of a table may have changed since they were read")

func (t tableTap) partitionName() string { return t.databaseURL + "/" + t.Table }

// Partitions implements stream.Tap.
func (t tableTap) Partitions(context.Context) ([]string, error) {
	return []string{t.partitionName()}, nil
}

// Open implements stream.Tap. With a position it continues that generation. Without one it starts a new generation
// after the read history. The reader does not connect until the first call of Next.
func (t tableTap) Open(_ context.Context, _ string, resumeAt stream.Position) (stream.Reader, error) {
	if len(resumeAt) > 0 {
		pos := parseTablePosition(resumeAt)
		return t.resume(pos.journalID, pos.nextRecord)
	}
	j, err := createJournal(t)
	if err != nil {
		return nil, t.wrapError(err)
	}
	r := t.newReader(j)
	r.pos = parseTablePosition(t.history)
	r.pos.journalID = j.id
	r.pos.nextRecord = 0
	r.hasHistory = !r.pos.isAtStart()
	return r, nil
}

// Again reopens the input at its start, so that weir can check whether it has changed (stream.Comparer). The reader
// replays, from record 0, the generation that firstPos belongs to.
func (t tableTap) Again(_ context.Context, _ string, firstPos stream.Position) (stream.Reader, error) {
	return t.resume(parseTablePosition(firstPos).journalID, 0)
}

// resume returns a reader that replays a journal, starting at record number next.
func (t tableTap) resume(journalID, next int64) (stream.Reader, error) {
	j := findJournal(t, journalID)
	if j == nil {
		return nil, errJournalMissing
	}
	j.removeAckedPages(next)
	r := t.newReader(j)
	r.pagesToReplay = slices.Clone(j.pageStarts)
	r.nextToEmit = next
	r.ackedBelow.Store(next)
	return r, nil
}

func (t tableTap) newReader(j *pageJournal) *tableReader {
	t.lag.setReaderOpen(true)
	return &tableReader{tableSession: newTableSession(t.dataSource), recordFramer: newRecordFramer(&t.Config),
		lag: t.lag, journal: j, pageRowLimit: initialPageRows}
}

// SkipHistory returns a copy of the tap that skips the rows in a read history. It implements stream.RereadTap.
func (t tableTap) SkipHistory(history []byte) stream.Tap {
	t.history = history
	return t
}

// ReadHistory returns the read history up to pos, which is pos itself. It implements stream.RereadTap.
func (t tableTap) ReadHistory(_ context.Context, _ string, history []byte, pos stream.Position) ([]byte, error) {
	if len(pos) > 0 {
		return pos, nil
	}
	return history, nil
}

// Unread implements stream.RereadTap. It reports whether the table may have rows after a read history. On any error
// it returns true and leaves the error to the reader, which knows whether to retry.
func (t tableTap) Unread(ctx context.Context, _ string, history []byte) (bool, error) {
	pos := parseTablePosition(history)
	if t.Poll > 0 || pos.upper.key != "" { // the tap polls, or stopped before it reached upper, the last key of its scan
		return true, nil
	}
	ts := newTableSession(t.dataSource)
	defer ts.close()
	var nextUpper roundBound // the last key that a new scan would read; its key is empty if there are no new rows
	err := ts.runTxWithTimeout(ctx, func(ctx context.Context) (err error) {
		if _, err = ts.checkTable(ctx, &pos); err == nil {
			nextUpper, err = ts.nextBound(ctx, pos)
		}
		if err == nil && nextUpper.key == "" && t.TotalRole != "" {
			_, err = ts.checkRowCount(ctx, pos, nextUpper)
		}
		return err
	})
	if err == nil && nextUpper.key == "" {
		ts.logCursorWarnings()
	}
	return err != nil || nextUpper.key != "", nil
}

// Input describes the partition to the node that reads it, and implements stream.RereadTap. Watched means that the tap
// polls for more input.
func (t tableTap) Input(partition string) stream.Input {
	isOurs := partition == t.partitionName()
	// While the cluster has no leader, a node's copy of the cluster state may be too old to show that a generation has
	// started, so the node must not start to read the table. Several, which normally marks an input of several files, is set
	// because it makes the node wait for a leader.
	return stream.Input{Several: isOurs, Watched: isOurs && t.Poll > 0}
}

// Replaced returns how often the tap went back to the start of the table, as it does when the table is replaced. If the
// number grows, weir reports an error rather than let a downstream aggregate add the new rows to the old ones. Replaced
// is one of the optional methods in connector.TapCapabilities.
func (t tableTap) Replaced(string) int { return int(t.rewindCount.Load()) }

// Lag implements stream.LagTap.
func (t tableTap) Lag(ctx context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	if len(acked) == 0 {
		acked = t.history
	}
	return t.lag.measure(ctx, parseTablePosition(acked))
}

// tableReader is the stream.Reader of a tableTap. It first replays the pages that an earlier reader left in the
// journal, and then reads the table in rounds. A round covers the rows up to the greatest cursor value that the table
// had when the round started. It is fetched in pages, one SELECT each. A page is buffered, written to the journal, and
// then framed into records.
type tableReader struct {
	*tableSession
	recordFramer
	lag *lagMeter

	journal       *pageJournal
	pagesToReplay []int64      // first record numbers of the journal pages that are still to be replayed
	nextToEmit    int64        // number of the record that the next call of Next returns
	ackedBelow    atomic.Int64 // all records below this number are acked

	// pos is the position after the last record that was built from the buffered rows. A replay begins at the start of a page,
	// so pos may be earlier than nextToEmit. The records in between are built and discarded.
	pos            tablePosition
	bufferedType   *rowtype.Row // of the buffered rows
	pageRowLimit   int64        // LIMIT of the next page
	isLastPage     bool         // the row buffer holds the last rows of the round
	roundStartedAt time.Time    // zero if this reader has not started a round
	warningsLogged bool         // the warnings about the table were logged
	hasHistory     bool         // an earlier generation has read rows
	posBuf         []byte       // reused for the position that Next returns
}

// Next implements stream.Reader.
func (r *tableReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	body, err := r.readRecord(ctx)
	if err == nil && len(body) > r.RecordMax {
		err = r.handleOversizedRecord(ctx, body)
		body = nil
	}
	if err != nil {
		return stream.Out{}, nil, err
	}
	r.nextToEmit++
	pos := r.pos
	pos.nextRecord = r.nextToEmit
	r.posBuf = pos.appendTo(r.posBuf[:0])
	if len(body) == 0 {
		// ErrGap reports that this record number has no record.
		return stream.Out{}, r.posBuf, stream.ErrGap
	}
	body, buffers := r.bufferedType.Mark(body, nil)
	return stream.Out{Body: body, Buffers: buffers}, r.posBuf, nil
}

// readRecord returns the body of record number nextToEmit, skipping any earlier records. The body is empty if the
// record's rows were deleted, or if the record was acked and has been removed from the journal.
func (r *tableReader) readRecord(ctx context.Context) (body []byte, err error) {
	for r.pos.nextRecord <= r.nextToEmit {
		if r.isEmpty() {
			if err := r.refillStep(ctx); err != nil {
				return nil, err
			}
			// Count a rewind if reading begins at the top of the table although rows were read before.
			if atTableStart := !r.isEmpty() && r.pos.isAtStart() && r.pos.nextRecord >= r.nextToEmit; atTableStart && (r.hasHistory || r.pos.nextRecord > 0) {
				r.rewindCount.Add(1)
			}
			body = nil
			continue
		}
		// Under --limit, a block must not exceed the remaining number of lines. 0 means no limit.
		r.maxRows = linelimit.LineCapAt(ctx, uint64(r.pos.nextRecord))
		if body, err = r.frameRecord(&r.Config); err != nil {
			return nil, r.wrapError(err)
		}
		r.pos.lastKey = rowKey(r.recordFramer.lastKey)
		r.pos.nextRecord++
	}
	return body, nil
}

// refillStep takes one step toward refilling the empty row buffer: it replays a page, finishes the round, fetches a
// page or starts a round. The buffer may still be empty afterwards.
func (r *tableReader) refillStep(ctx context.Context) error {
	r.rewriteRow = nil // set only for the replay of a stale page (see Close), to replace its rows with their current versions
	if len(r.pagesToReplay) > 0 {
		return r.replayNextPage(ctx)
	}
	r.journal.removeAckedPages(r.ackedBelow.Load())
	switch {
	case r.pos.nextRecord < r.nextToEmit: // The data directory was restored from a copy that is older than the position.
		return errJournalMissing
	case r.isLastPage:
		r.isLastPage = false
		// Finish the round. lower and upper are the bounds of the previous and the current round.
		r.pos.lower = r.pos.upper
		r.pos.upper = roundBound{}
		r.pos.lastKey = ""
		return nil
	case r.pos.upper.key != "": // a round is in progress
		return r.fetchAndJournalPage(ctx)
	case r.Poll == 0 && !r.roundStartedAt.IsZero():
		return io.EOF
	}
	return r.startRound(ctx)
}

// handleOversizedRecord returns the error for a record that exceeds RecordMax. A tap that polls instead reports a
// single oversized row as skipped input, and returns nil.
func (r *tableReader) handleOversizedRecord(ctx context.Context, body []byte) error {
	if stream.Lines(body) > 1 {
		return fmt.Errorf("%w: a block has outgrown record-max", stream.ErrReset)
	}
	row := "a row"
	// Name the row by its sort key, unless the next row has the same one.
	if !r.lastRowSharesKey {
		columns := "the key"
		if r.info != nil { // A replay may not have loaded the table's definition.
			columns = joinColumnNames(r.info.sortKey, unquotedName)
		}
		row = fmt.Sprintf("the row with %s = %.80q", columns, r.pos.lastKey.values())
	}
	err := r.rowTooLargeError(row, len(body))
	if r.Poll == 0 {
		return err
	}
	return badinput.Report(ctx, err, body)
}

// Acked implements stream.AckedReader. All records before pos are acked.
func (r *tableReader) Acked(pos stream.Position) {
	r.ackedBelow.Store(parseTablePosition(pos).nextRecord)
}

// Done implements stream.Reader. It records the ack of a block, which may be far ahead of the checkpoint.
func (r *tableReader) Done(pos stream.Position, err error) {
	// The journal's id is 0 if the node has no data directory, and so stores no journal.
	if err == nil && r.Block && r.journal.id != 0 {
		// A replay must emit an acked block unchanged, or sinks would store its rows again. Record the block with the value true,
		// which means that it was acked with the rows that are in the journal. A block whose rows a replay has changed is already
		// recorded with false, and stays so.
		r.journal.ackedBlocks.addIfAbsent(parseTablePosition(pos).nextRecord-1, true)
	}
}

// Close closes the connections. If all rows are acked, it replaces the journal's pages with an empty page that holds only
// the position, so that no rows remain on disk. Otherwise it marks the pages as stale: the next reader reads their rows
// from the table again, since the user may have corrected them.
func (r *tableReader) Close() error {
	finished := r.isEmpty() && len(r.pagesToReplay) == 0 && r.ackedBelow.Load() == r.pos.nextRecord
	r.lag.setReaderOpen(false)
	r.close()
	r.reset()
	defer r.journal.removeAckedPages(r.ackedBelow.Load())
	switch {
	case len(r.journal.pageStarts) == 0:
		return nil
	case finished:
		return r.journal.writePage(r.pos, &r.recordFramer, r.isLastPage)
	}
	return r.journal.markStale()
}

// ReadHistory returns the read history: pos, or the final position if all records are acked. It implements
// stream.HistoryReader.
func (r *tableReader) ReadHistory(_ context.Context, pos stream.Position, allAcked bool) ([]byte, error) {
	if allAcked {
		return r.pos.appendTo(nil), nil
	}
	return pos, nil
}
