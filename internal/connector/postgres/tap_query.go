package postgres

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"weir/internal/connector/text"
	"weir/internal/record/linelimit"
	"weir/internal/record/rowtype"
	"weir/stream"
)

// queryTap emits the result of a SELECT once. A reader fetches the complete result into a buffer before it returns
// the first record. A query has no cursor to resume from, so after a restart the next reader runs it again. That
// reader skips the acked rows if the result has the same fingerprint, and fails otherwise.
type queryTap struct {
	*dataSource
	totalRows atomic.Pointer[int64] // number of rows in the result; nil until the query has finished
}

// queryPosition is a position in the result of a query. The fields are exported for encoding/binary.
type queryPosition struct {
	Version byte // identifies the format: queryPositionTag, or 0 if the query has not run yet
	Result  resultFingerprint
	Taken   int64 // number of rows that were emitted before the position
}

// resultFingerprint identifies a result by its size and a CRC-32 of its rows, Sum. If the tap emits blocks of lines, Sum
// also covers the settings for their size, since those determine how rows are grouped into records.
type resultFingerprint struct {
	Rows, Bytes int64
	Sum         uint32
}

// queryPositionTag is the first byte of an encoded queryPosition.
const queryPositionTag = 'q'

func parseQueryPosition(encoded stream.Position) (pos queryPosition, err error) {
	if _, err := binary.Decode(encoded, binary.LittleEndian, &pos); err != nil || pos.Version != queryPositionTag {
		return pos, text.BadDataErrorf("the position of its earlier run is damaged, or was written by a later release")
	}
	return pos, nil
}

// Partitions implements stream.Tap. The name contains a hash of the query, so an edited query counts as a new input.
func (t *queryTap) Partitions(context.Context) ([]string, error) {
	sum := sha256.Sum256([]byte(t.Query + t.Table))
	return []string{fmt.Sprintf("%s/query-%x", t.databaseURL, sum[:6])}, nil
}

// Open implements stream.Tap. The query does not run until the first call of Next.
func (t *queryTap) Open(_ context.Context, _ string, resumeAt stream.Position) (_ stream.Reader, err error) {
	r := &queryReader{tap: t, recordFramer: newRecordFramer(&t.Config)}
	if len(resumeAt) > 0 {
		if r.pos, err = parseQueryPosition(resumeAt); err != nil {
			return nil, t.wrapError(err)
		}
		r.fetched = r.pos.Taken == r.pos.Result.Rows // all rows are acked, so there is no need to run it
	}
	return r, nil
}

// Again implements stream.Comparer. It reopens the result at its first row, so that weir can check whether the input has
// changed since an earlier read. firstPos is the position after the first record of that read. The new reader runs the
// query again, and fails unless the result has the fingerprint in firstPos.
func (t *queryTap) Again(ctx context.Context, partition string, firstPos stream.Position) (stream.Reader, error) {
	opened, err := t.Open(ctx, partition, firstPos)
	if r, ok := opened.(*queryReader); ok {
		r.pos.Taken, r.fetched = 0, false
	}
	return opened, err
}

// Lag implements stream.LagTap. It returns the number of rows that are not acked yet, as Behind.
func (t *queryTap) Lag(_ context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	if len(acked) > 0 {
		pos, err := parseQueryPosition(acked)
		return stream.Lag{Unit: stream.LagRows, Behind: pos.Result.Rows - pos.Taken, Total: pos.Result.Rows}, err
	}
	if total := t.totalRows.Load(); total != nil {
		return stream.Lag{Unit: stream.LagRows, Behind: *total, Total: *total}, nil
	}
	return stream.Lag{}, errors.New("the query has not ended yet")
}

// queryReader is the stream.Reader of a queryTap. The embedded recordFramer buffers the rows, and groups them into
// records. Its field rowsFramed counts the rows that it has grouped so far.
type queryReader struct {
	recordFramer
	tap     *queryTap
	pos     queryPosition // zero if there was no earlier reader and the query has not run yet
	fetched bool          // the query does not need to run any more
	rowType *rowtype.Row  // of the result
	posBuf  []byte        // reused for the position that Next returns
}

// Next implements stream.Reader.
func (r *queryReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if !r.fetched {
		if err := r.runQuery(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
	for !r.isEmpty() {
		// Under --limit, a block must not exceed the remaining number of lines. 0 means no limit.
		r.maxRows = linelimit.LineCap(ctx)
		// While skipping acked rows, end the block where the acked rows end. An earlier --limit may have cut it short there.
		if r.rowsFramed < r.pos.Taken {
			r.maxRows = int(r.pos.Taken - r.rowsFramed)
		}
		body, err := r.frameRecord(&r.tap.Config)
		if err != nil {
			return stream.Out{}, nil, r.tap.wrapError(err)
		}
		if len(body) > r.tap.RecordMax {
			return stream.Out{}, nil, r.tap.rowTooLargeError(fmt.Sprint("row ", r.rowsFramed), len(body))
		}
		if r.rowsFramed > r.pos.Taken { // otherwise an earlier reader emitted this record, and it was acked
			r.pos.Taken = r.rowsFramed
			r.posBuf = r.pos.appendTo(r.posBuf[:0])
			body, buffers := r.rowType.Mark(body, nil)
			return stream.Out{Body: body, Buffers: buffers}, r.posBuf, nil
		}
	}
	return stream.Out{}, nil, io.EOF
}

func (p queryPosition) appendTo(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint64(le.AppendUint64(append(b, p.Version), uint64(p.Result.Rows)), uint64(p.Result.Bytes))
	return le.AppendUint64(le.AppendUint32(b, p.Result.Sum), uint64(p.Taken))
}

// runQuery fills the buffer with the result, and checks it against the fingerprint of an earlier reader. It turns off
// synchronized scans. With those, Postgres starts to scan a table wherever a concurrent scan happens to be, and so would
// return the rows in a different order each time.
func (r *queryReader) runQuery(ctx context.Context) error {
	s := &session{dataSource: r.tap.dataSource, setupSQL: "; SET LOCAL synchronize_seqscans = off"}
	defer s.close()
	var fingerprint resultFingerprint
	err := s.runTxWithRetry(ctx, func(ctx context.Context) (err error) {
		var table string
		if s.Table != "" {
			if table, err = s.resolveTable(ctx); err != nil {
				return err
			}
		}
		if err = s.rejectHiddenRows(ctx, table); err != nil {
			return err
		}
		fingerprint, err = r.fetchResult(ctx, s)
		return err
	})
	if err != nil {
		return err
	}
	if r.pos.Version != 0 && fingerprint != r.pos.Result {
		return r.tap.wrapError(text.BadDataErrorf("it was interrupted, and now its rows, their order or the size of records differ, so the output " +
			"cannot be completed: start over with --from-start, or read a table, which can resume"))
	}
	r.pos.Version, r.pos.Result, r.fetched = queryPositionTag, fingerprint, true
	r.tap.totalRows.Store(&fingerprint.Rows)
	return nil
}

// fetchResult makes one attempt to read the complete result into the buffer, and returns its fingerprint.
func (r *queryReader) fetchResult(ctx context.Context, s *session) (resultFingerprint, error) {
	r.reset()
	sql, err := s.snapshotSQL(ctx)
	if err != nil {
		return resultFingerprint{}, err
	}
	encoder, err := s.newRowEncoder(ctx, sql)
	if err != nil {
		return resultFingerprint{}, err
	}
	if r.rowType, err = s.rowType(ctx, encoder); err != nil {
		return resultFingerprint{}, err
	}
	// If a column has a type that weir cannot convert to JSON itself, wrap the query so that the server applies to_json.
	if slices.ContainsFunc(encoder, func(c resultColumn) bool { return c.format == formatViaToJSON }) {
		sql = "SELECT " + strings.Join(encoder.selectList(), ", ") + " FROM (" + sql + "\n) r"
	}
	crcTable := crc32.MakeTable(crc32.Castagnoli)
	var sum uint32
	if s.Block {
		sum = crc32.Checksum(fmt.Append(nil, s.BlockBytes, s.RecordMax), crcTable)
	}
	var line []byte
	result := s.conn.ExecParams(ctx, sql, nil, nil, nil, nil)
	for result.NextRow() {
		line = encoder.appendRow(line[:0], result.Values())
		sum = crc32.Update(sum, crcTable, line)
		if err := r.add(nil, line); err != nil { // nil: only the rows of a table are buffered with a key
			return resultFingerprint{}, err
		}
	}
	if _, err := result.Close(); err != nil {
		return resultFingerprint{}, err
	}
	return resultFingerprint{r.rowCount, r.lineBytes, sum}, r.prepareToRead()
}

// Done implements stream.Reader. It does nothing, because the position holds all progress.
func (r *queryReader) Done(stream.Position, error) {}

// Close frees the buffer.
func (r *queryReader) Close() error {
	r.reset()
	return nil
}
