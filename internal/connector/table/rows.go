package table

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/connector"
	"weir/internal/connector/store"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/docbuffer"
	"weir/internal/record/replayorder"
	"weir/stream"
)

// Row is one line of a record, on its way into a table. A block (a record of several lines) yields one row for each
// line, and those rows share the record's ID. A file or a document is a single row.
type Row struct {
	ID   []byte // ID of the record, as encoded by store.AppendID
	Line int32  // index of the line in the record, from 0
	Body []byte
	// MustBeNew makes an upsert fail with ErrRowMayBeNewer instead of updating a row. Such a Row is inserted on its own.
	MustBeNew bool

	header  map[string]string // headers of the record
	buffers *docbuffer.Set    // of the record, which tell NaN from null
}

// lastNonBlankRow returns the last row of the records that is not blank, or nil if there is none. After a commit, the
// sink keeps this row as an example of one that the table accepts. The row's Line is not computed, and is left at 0.
func lastNonBlankRow(records []stream.Record) *Row {
	for i := len(records) - 1; i >= 0; i-- {
		isOneRow := records[i].IsIndivisible()
		for rest := records[i].Body; len(rest) > 0; {
			start := 0
			if !isOneRow {
				start = bytes.LastIndexByte(rest, '\n') + 1
			}
			if !fieldpath.IsBlank(rest[start:]) {
				return &Row{ID: store.AppendID(nil, records[i].ID), Body: rest[start:], header: records[i].Header}
			}
			rest = rest[:max(start-1, 0)]
		}
	}
	return nil
}

// Limits of the batch of rows that is passed to a database in one call. A batch ends at MaxBatchRows rows, or once it
// has fullBatchBytes. They bound memory, since both the sink and the driver hold a copy of a statement's arguments.
const (
	MaxBatchRows   = 8192
	fullBatchBytes = 1 << 20
)

// forEachRowBatch splits records into rows, and calls write with batches that are as large as the limits allow. The
// slice is reused, so write may modify it but must not retain it.
func forEachRowBatch(records []stream.Record, write func([]Row) error) error {
	batch := make([]Row, 0, min(MaxBatchRows, 2*len(records)))
	size := 0
	for i := range records {
		id := store.AppendID(make([]byte, 0, store.IDBytes), records[i].ID)
		line := int32(0) // cannot overflow, since a record has at most 64 MiB
		isOneRow := records[i].IsIndivisible()
		for rest, more := records[i].Body, true; more; line++ {
			body := rest
			more = false
			if !isOneRow {
				body, rest, more = bytes.Cut(rest, newline)
			}
			batch = append(batch, Row{ID: id, Line: line, Body: body, header: records[i].Header, buffers: records[i].Buffers})
			if size += len(body); len(batch) < MaxBatchRows && size < fullBatchBytes {
				continue
			}
			if err := write(batch); err != nil {
				return err
			}
			batch, size = batch[:0], 0
		}
	}
	if len(batch) == 0 {
		return nil
	}
	return write(batch)
}

var newline = []byte{'\n'}

// NewLineValidator returns a function that finds the lines that a sink with this configuration would reject, without
// contacting a database. That function does not know the SQL types of the columns, so it finds only the lines that
// would be rejected whatever those types are.
func NewLineValidator(cfg Config) connector.RejectFunc {
	extractor := newSchema(cfg).extractor
	return func(r *stream.Record) (failed stream.FailedLines) {
		_ = forEachRowBatch([]stream.Record{*r}, func(batch []Row) error { // The callback never fails.
			for _, row := range batch {
				// Extracting a field never blocks. A blank line in JSON input is skipped, and does not count as failed.
				if _, err := extractor.extractValues(context.Background(), &row); err != nil && !extractor.shouldSkip(row) {
					failed = append(failed, stream.FailedLine{Index: int(row.Line), Body: row.Body, Err: errors.New(err.Error())})
				}
			}
			return nil
		})
		return failed
	}
}

// Database is the part of a table sink that is specific to Postgres or SQLite. Each error that it returns is one of:
//
//   - a stream.Poison, if the rows are at fault;
//   - a stream.Retry, if the error is transient;
//   - a *stream.ConfigError, if it is permanent;
//   - a store.UnclassifiedError, if there is no telling whether the rows or the database are at fault.
type Database interface {
	// IsOpen reports whether a connection is still open from an earlier transaction.
	IsOpen() bool
	// Transact runs fn in a transaction, and commits if fn succeeds.
	//
	// useSavepoints decides what happens when an insert fails with a stream.Poison or a store.UnclassifiedError. If it is
	// set, that insert writes nothing, and the other inserts remain intact. Otherwise the entire transaction is aborted,
	// and if it had several rows, the caller cannot tell which of them is at fault.
	Transact(ctx context.Context, useSavepoints bool, fn func(Transaction) error) error
	// MayComeFromAfterTrigger reports whether an error may come from an SQL AFTER trigger.
	//
	// To find out who is at fault for an unclassified error, the sink inserts a copy of a row that it has already stored.
	// If that copy fails only as a duplicate of a unique key, the database normally counts as working. But AFTER triggers
	// run after the unique keys are checked, so such a copy says nothing about whether they work.
	MayComeFromAfterTrigger(tx Transaction, cause store.UnclassifiedError) (bool, error)
}

// Transaction provides the operations that are available inside Database.Transact.
type Transaction struct {
	validate func(*Row) error // set by the sink, not by the Database; returns a stream.Poison if a row does not fit the columns
	Insert   func([]Row) error
	Query    func(sql string, args ...any) ([]byte, error) // returns the single selected value, or nil if there is none
	// MembersSQL selects the members of the JSON object $2, whose values are strings, as the text key and the bytes value.
	MembersSQL string
	// FindRows returns what an upsert table has for the key of each row, in the same order. Only with comparesValues does it
	// check whether the stored rows equal the lines. A failure has the same effects as that of Insert.
	FindRows func(rows []Row, comparesValues bool) ([]StoredRow, error)
	// KeysInteract reports whether the order of lines with different keys may matter in an upsert table: another unique key has a
	// column that the sink fills, a foreign key refers to the table itself, or it has a trigger or is a view.
	KeysInteract func() (bool, error)
}

// isBlock reports whether a record yields more than one row.
func isBlock(r *stream.Record) bool { return !r.IsIndivisible() && bytes.Contains(r.Body, newline) }

// rejectedLines maps each error message to the indexes of the lines of a block that the table rejected with it. It is
// stored as JSON in weir_seen, the table in which the sink keeps its dedup set. ErrRowMayBeNewer is stored by its code.
type rejectedLines map[string][]int32

func (r rejectedLines) add(line int32, reason error) {
	text := strings.ToValidUTF8(reason.Error(), "\ufffd") // otherwise two messages could collapse into one JSON key
	if errors.Is(reason, ErrRowMayBeNewer) {
		text = string(reasoncode.RowMayBeNewer)
	}
	r[text] = append(r[text], line)
}

// poisonError returns the error that turns each rejected line of a block into a dead letter. If the record is a single
// row instead, the error applies to the entire record. addsPositions gives each line its position, for a replay.
func (r rejectedLines) poisonError(record *stream.Record, addsPositions bool) error {
	reasons := make(map[int]error)
	for text, lines := range r {
		reason := errors.New(text)
		if reasoncode.Code(text) == reasoncode.RowMayBeNewer {
			reason = ErrRowMayBeNewer
		}
		if !isBlock(record) {
			return stream.Poison(reason)
		}
		for _, line := range lines {
			reasons[int(line)] = reason
		}
	}
	failed, index := make(stream.FailedLines, 0, len(reasons)), 0
	for line := range bytes.SplitSeq(record.Body, newline) {
		if reason := reasons[index]; reason != nil {
			l := stream.FailedLine{Index: index, Body: line, Err: reason}
			if addsPositions && record.Header[replayorder.HeaderPosition] == "" {
				l.Header = map[string]string{replayorder.HeaderPosition: linePosition(record.ID, index).String()}
			}
			failed = append(failed, l)
		}
		index++
	}
	return stream.Poison(failed)
}
