package sink

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"strings"

	"weir/internal/base/field"
	"weir/stream"
)

// row is one line of a record, as tables have it: a block of lines is as many rows, which share the
// record's ID. A whole file is one row.
type row struct {
	id   []byte // idBytes: of the record
	line int32  // of the record, from 0
	body []byte

	header map[string]string // of the record
}

// idBytes is the size of an ID as stores have it, in bytes.
const idBytes = 40

// appendID appends the ID in a form that sorts as the records of a source do.
func appendID(b []byte, id stream.ID) []byte {
	for _, part := range [...]uint64{id.Source, id.Gen, id.Seq, id.Path, id.Sum} {
		b = binary.BigEndian.AppendUint64(b, part)
	}
	return b
}

// parseID reads what appendID has written.
func parseID(b []byte) stream.ID {
	part := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	return stream.ID{Source: part(0), Gen: part(1), Seq: part(2), Path: part(3), Sum: part(4)}
}

// lastRow is the last row of the records that is not blank, with the number 0; nil: there is none.
func lastRow(rs []stream.Record) *row {
	for i := len(rs) - 1; i >= 0; i-- {
		for rest := rs[i].Body; len(rest) > 0; {
			start := 0
			if !rs[i].IsFile() {
				start = bytes.LastIndexByte(rest, '\n') + 1
			}
			if !field.Blank(rest[start:]) {
				return &row{id: appendID(nil, rs[i].ID), body: rest[start:], header: rs[i].Header}
			}
			rest = rest[:max(start-1, 0)]
		}
	}
	return nil
}

// Rows that are given to a store at once: at most so many, and no further one once there are so
// many bytes. The arrays of a statement are held twice, by us and by the driver.
const (
	rowsMax      = 8192
	rowBytesFull = gatherBytes
)

// rows calls write with the rows of the records, as many at once as may be. The slice is write's until it returns.
func rows(rs []stream.Record, write func([]row) error) error {
	batch := make([]row, 0, min(rowsMax, 2*len(rs)))
	size := 0
	for i := range rs {
		id := appendID(make([]byte, 0, idBytes), rs[i].ID)
		line := int32(0) // a record has 64 MiB at most
		for rest, more := rs[i].Body, true; more; line++ {
			var body []byte
			if body, rest, more = bytes.Cut(rest, newline); rs[i].IsFile() {
				body, more = rs[i].Body, false
			}
			batch = append(batch, row{id, line, body, rs[i].Header})
			if size += len(body); len(batch) < rowsMax && size < rowBytesFull {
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

// lookAgain tries a Write once more that failed because of the table, if the sink had used that table before. It may have been
// dropped or replaced since: the second try looks at it anew, and makes it where there is none.
func lookAgain(known bool, try func() error) error {
	err := try()
	if _, config := errors.AsType[*stream.ConfigError](err); config && known {
		err = try()
	}
	return err
}

// table is where a sink writes rows. Its errors are a doubt, a stream.Poison, a stream.Retry or a *stream.ConfigError.
type table interface {
	// transact commits what do inserts. With apart, an insert that is a Poison or a doubt writes nothing and
	// leaves the others as they are; else it ends the transaction, and is final only for a single row.
	transact(ctx context.Context, apart bool, do func(transaction) error) error
	// late reports whether an error may come from a trigger that a row with a repeated key does not reach.
	late(tx transaction, why doubt) (bool, error)
}

// transaction is what can be done within one.
type transaction struct {
	check  func(*row) error // is the Poison of a row that does not fit the columns, which needs no word from the store
	insert func([]row) error
	query  func(sql string, args ...any) ([]byte, error) // returns the one value that it selects; nil: none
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
