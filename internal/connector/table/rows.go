package table

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/connector"
	"weir/internal/connector/store"
	"weir/stream"
)

// Row is one line of a record, as tables have it: a block of lines is as many rows, which share the
// record's ID. A whole file is one row.
type Row struct {
	ID   []byte // of the record, as store.AppendID writes it
	Line int32  // of the record, from 0
	Body []byte

	header map[string]string // of the record
}

// lastRow is the last row of the records that is not blank, with the number 0; nil: there is none.
func lastRow(rs []stream.Record) *Row {
	for i := len(rs) - 1; i >= 0; i-- {
		for rest := rs[i].Body; len(rest) > 0; {
			start := 0
			if !rs[i].IsFile() {
				start = bytes.LastIndexByte(rest, '\n') + 1
			}
			if !fieldpath.IsBlank(rest[start:]) {
				return &Row{ID: store.AppendID(nil, rs[i].ID), Body: rest[start:], header: rs[i].Header}
			}
			rest = rest[:max(start-1, 0)]
		}
	}
	return nil
}

// Rows that are given to a store at once: at most so many, and no further one once there are so
// many bytes. The arrays of a statement are held twice, by us and by the driver.
const (
	MaxBatchRows = 8192
	rowBytesFull = 1 << 20
)

// rows calls write with the rows of the records, as many at once as may be. The slice is write's until it returns.
func rows(rs []stream.Record, write func([]Row) error) error {
	batch := make([]Row, 0, min(MaxBatchRows, 2*len(rs)))
	size := 0
	for i := range rs {
		id := store.AppendID(make([]byte, 0, store.IDBytes), rs[i].ID)
		line := int32(0) // a record has 64 MiB at most
		for rest, more := rs[i].Body, true; more; line++ {
			body := rest
			more = false
			if !rs[i].IsFile() {
				body, rest, more = bytes.Cut(rest, newline)
			}
			batch = append(batch, Row{id, line, body, rs[i].Header})
			if size += len(body); len(batch) < MaxBatchRows && size < rowBytesFull {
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

// NewLineValidator returns those of a sink: the lines that do not fit its columns, whatever their types are.
func NewLineValidator(cfg Config) connector.RejectFunc {
	f := schemaOf(cfg).fields
	return func(r *stream.Record) (failed stream.FailedLines) {
		_ = rows([]stream.Record{*r}, func(all []Row) error { // It returns no error.
			for _, row := range all {
				if _, err := f.of(context.Background(), &row); err != nil && !f.skips(row) { // Finding a member never waits.
					failed = append(failed, stream.FailedLine{Index: int(row.Line), Body: row.Body, Err: errors.New(err.Error())})
				}
			}
			return nil
		})
		return failed
	}
}

// Database is where a sink writes rows. Its errors are a doubt, a stream.Poison, a stream.Retry or a *stream.ConfigError.
type Database interface {
	// IsOpen reports whether an earlier transaction has left its connection open.
	IsOpen() bool
	// Transact commits what do inserts. With apart, an insert that is a Poison or a doubt writes nothing and
	// leaves the others as they are; else it ends the transaction, and is final only for a single row.
	Transact(ctx context.Context, apart bool, do func(Transaction) error) error
	// MayComeFromAfterTrigger reports whether an error may come from a trigger that a row with a repeated key does not reach.
	MayComeFromAfterTrigger(tx Transaction, why store.UnclassifiedError) (bool, error)
}

// Transaction is what can be done within one.
type Transaction struct {
	check  func(*Row) error // returns a Poison if a row does not fit the columns; the Writer sets it
	Insert func([]Row) error
	Query  func(sql string, args ...any) ([]byte, error) // returns the one value that it selects; nil: none
}

// isBlock reports whether a record is several rows.
func isBlock(r *stream.Record) bool { return !r.IsFile() && bytes.Contains(r.Body, newline) }

// refusal is the lines of a block that a table did not take, from 0, by their reasons. The table weir_seen has it as JSON.
type refusal map[string][]int32

func (r refusal) add(line int32, why error) {
	text := strings.ToValidUTF8(why.Error(), "\ufffd") // else two reasons could become one key of JSON
	r[text] = append(r[text], line)
}

// poison is the error that makes a dead letter of each refused line.
func (r refusal) poison(block *stream.Record) error {
	reasons := make(map[int]error)
	for text, lines := range r {
		why := errors.New(text)
		if !isBlock(block) {
			return stream.Poison(why)
		}
		for _, line := range lines {
			reasons[int(line)] = why
		}
	}
	failed, index := make(stream.FailedLines, 0, len(reasons)), 0
	for line := range bytes.SplitSeq(block.Body, newline) {
		if why := reasons[index]; why != nil {
			failed = append(failed, stream.FailedLine{Index: index, Body: line, Err: why})
		}
		index++
	}
	return stream.Poison(failed)
}
