package postgres

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"slices"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/internal/step/jq"
)

// MinCopyRows is the smallest batch that the sink writes with COPY. For fewer rows, the three round trips of COPY
// cost more than it saves.
const MinCopyRows = 128

// copyRows is the fast path of the sink: it writes rows with COPY, under a savepoint. COPY cannot skip duplicates.
// If the server rejects it for any reason, nothing is written and copied is false. The caller then falls back to an
// INSERT, which skips the rows that already exist, or reports what is wrong.
func (s *sink) copyRows(ctx context.Context, tx pgx.Tx, rows []table.Row) (copied bool, err error) {
	// The sink's INSERT fails if the table has lost the unique key that detects duplicates, or if its column types have
	// changed. COPY would not notice either, so first check the table by running EXPLAIN on the INSERT.
	if _, err := tx.Exec(ctx, s.stmts.explain+"; SAVEPOINT weir_copy"); err != nil {
		return false, err
	}
	reader := &copyReader{pending: rows, encode: func(b []byte, r *table.Row) ([]byte, error) {
		values, err := s.RowValues(ctx, r)
		return appendCopyRow(b, r, values, s.stmts.columnTypes), err
	}}
	_, err = s.conn.PgConn().CopyFrom(ctx, reader, s.stmts.copy)
	if encodeErr := reader.stop(); encodeErr != nil {
		return false, encodeErr
	}
	if err == nil {
		_, err = tx.Exec(ctx, "RELEASE weir_copy")
		return true, err
	}
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || s.conn.IsClosed() || pe.Code == CodeQueryCanceled {
		return false, err
	}
	// Stop using COPY if it will keep failing. It cannot parse a value of a container type (array, composite or hstore)
	// that is written as JSON, and later rows will be written the same way.
	if ClassifyError(pe) == store.Permanent ||
		pe.Code != codeUniqueViolation && slices.ContainsFunc(s.stmts.columnTypes, func(typ columnType) bool { return typ.containerKind != "" }) {
		s.stmts.copy = "" // disables COPY until the next connect
	}
	_, err = tx.Exec(ctx, "ROLLBACK TO weir_copy; RELEASE weir_copy")
	return false, err
}

// copyReader is an io.Reader of rows in the text format of COPY. It encodes rows as they are read, so the server can
// work on earlier rows in the meantime.
type copyReader struct {
	encode func([]byte, *table.Row) ([]byte, error)

	// mu guards the fields below. If the connection breaks, the driver returns without waiting for its call of Read.
	mu         sync.Mutex
	pending    []table.Row // rows that are not encoded yet
	encoded    []byte
	readOffset int // start of the unread part of encoded
	encodeErr  error
}

func (c *copyReader) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readOffset == len(c.encoded) {
		c.encoded, c.readOffset = c.encoded[:0], 0
		for ; len(c.pending) > 0 && len(c.encoded) < len(p)/2; c.pending = c.pending[1:] { // fill half of p, so that the last row usually fits too
			c.encoded, c.encodeErr = c.encode(c.encoded, &c.pending[0])
			if c.encodeErr != nil {
				return 0, errors.New("a line does not fit the columns") // this message appears in the server's log
			}
		}
	}
	if len(c.encoded) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.encoded[c.readOffset:])
	c.readOffset += n
	return n, nil
}

// stop prevents any further access to the rows. It returns the error of a row that could not be encoded, if any.
func (c *copyReader) stop() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = nil
	return c.encodeErr
}

// appendCopyRow appends a row in the text format of COPY (PostgreSQL manual, "COPY", "Text Format"). The first two
// columns identify the row: the ID of its record, and the index of its line in that record. The values follow.
func appendCopyRow(b []byte, r *table.Row, values []table.Value, types []columnType) []byte {
	b = hex.AppendEncode(append(b, `\\x`...), r.ID)
	b = strconv.AppendInt(append(b, '\t'), int64(r.Line), 10)
	for i, v := range values {
		b = append(b, '\t')
		switch {
		case v.Kind == jq.Null, len(v.Text) == 0 && types[i].emptyIsNull:
			b = append(b, `\N`...)
		case types[i].name == "bytea":
			b = hex.AppendEncode(append(b, `\\x`...), v.Text)
		default:
			b = appendCopyEscaped(b, v.Text)
		}
	}
	return append(b, '\n')
}

// copyEscapes maps each byte that COPY needs escaped to the character that follows the backslash.
var copyEscapes = [256]byte{'\\': '\\', '\n': 'n', '\r': 'r', '\t': 't'}

func appendCopyEscaped(b, text []byte) []byte {
	uncopiedStart := 0
	for i, c := range text {
		if escape := copyEscapes[c]; escape != 0 {
			b = append(append(b, text[uncopiedStart:i]...), '\\', escape)
			uncopiedStart = i + 1
		}
	}
	return append(b, text[uncopiedStart:]...)
}
