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
	"weir/internal/expr/jq"
)

// MinCopyRows is the smallest batch that the sink writes with COPY. That takes three round trips, to set a savepoint, to
// copy and to release the savepoint. For fewer rows, they cost more than COPY saves.
const MinCopyRows = 128

// copyRows is the fast path of the sink: it writes rows with COPY, under a savepoint. COPY cannot skip duplicates.
// If the server rejects it for any reason, nothing is written and copied is false. The caller then falls back to an
// INSERT, which skips the rows that already exist, or reports what is wrong.
//
// With only INSERT, loading rows of four columns costs weir 2.7 times the CPU time.
func (s *sink) copyRows(ctx context.Context, tx pgx.Tx, rows []table.Row) (copied bool, err error) {
	// The sink's INSERT fails if the table has lost the unique key that detects duplicates, or if its column types have
	// changed. COPY would not notice either. So first run EXPLAIN on the INSERT, which fails likewise but writes nothing.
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
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || s.conn.IsClosed() || pgErr.Code == CodeQueryCanceled {
		return false, err
	}
	// Stop using COPY if it will keep failing. That is so after a permanent error. It is also likely if the table has an
	// array, composite or hstore column, and the error is not just a duplicate: the input may have such values as JSON,
	// which the INSERT converts but COPY cannot parse.
	if ClassifyError(pgErr) == store.Permanent ||
		pgErr.Code != codeUniqueViolation && slices.ContainsFunc(s.stmts.columnTypes, func(typ columnType) bool { return typ.containerKind != "" }) {
		s.stmts.copy = "" // disables COPY until the next connect
	}
	_, err = tx.Exec(ctx, "ROLLBACK TO weir_copy; RELEASE weir_copy")
	return false, err
}

// copyReader is an io.Reader of rows in the text format of COPY. It encodes rows as they are read, so the server can
// work on earlier rows in the meantime.
type copyReader struct {
	encode func([]byte, *table.Row) ([]byte, error)

	// mu guards the fields below. The driver calls Read on a goroutine of its own, and does not wait for it if the
	// connection breaks. Read can therefore run concurrently with stop.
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
				// The driver sends this text to the server, which logs it. The caller gets the real error from stop.
				return 0, errors.New("a line does not fit the columns")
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
		case v.Kind == jq.Null, len(v.Text) == 0 && types[i].emptyIsNull: // Types such as numbers and dates have no empty value, so an empty text is NULL.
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
