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

// MinCopyRows is the fewest rows that go by COPY. For fewer, its three round trips cost more than it saves.
const MinCopyRows = 128

// copyRows writes rows by COPY. If the server refuses that for any reason, nothing is written and done is false: then an INSERT
// skips the rows that are there already, or says what is wrong.
func (s *sink) copyRows(ctx context.Context, tx pgx.Tx, part []table.Row) (done bool, err error) {
	// COPY would fill a table without our unique key, or one whose types have changed. The plan of the INSERT fails there.
	if _, err := tx.Exec(ctx, s.sql.explain+"; SAVEPOINT weir_copy"); err != nil {
		return false, err
	}
	text := &copyText{rows: part, encode: func(b []byte, r *table.Row) ([]byte, error) {
		values, err := s.RowValues(ctx, r)
		return appendCopyRow(b, r, values, s.sql.kinds), err
	}}
	_, err = s.conn.PgConn().CopyFrom(ctx, text, s.sql.copy)
	if failed := text.stop(); failed != nil {
		return false, failed
	}
	if err == nil {
		_, err = tx.Exec(ctx, "RELEASE weir_copy")
		return true, err
	}
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || s.conn.IsClosed() || pe.Code == CodeQueryCanceled {
		return false, err
	}
	// COPY cannot read an array or the like that is written as JSON, and later rows will be written so too.
	if ClassifyError(pe) == store.Permanent || pe.Code != notUnique && slices.ContainsFunc(s.sql.kinds, func(k kind) bool { return k.shape != "" }) {
		s.sql.copy = ""
	}
	_, err = tx.Exec(ctx, "ROLLBACK TO weir_copy; RELEASE weir_copy")
	return false, err
}

// copyText is rows in the text format of COPY. It encodes them as they are read, so the server works on the earlier ones meanwhile.
type copyText struct {
	encode func([]byte, *table.Row) ([]byte, error)

	mu      sync.Mutex  // the driver does not wait for its reader if the connection breaks
	rows    []table.Row // yet to be encoded
	encoded []byte
	read    int // of encoded
	err     error
}

func (c *copyText) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.read == len(c.encoded) {
		c.encoded, c.read = c.encoded[:0], 0
		for ; len(c.rows) > 0 && len(c.encoded) < len(p)/2; c.rows = c.rows[1:] { // half, so that the last row mostly fits too
			c.encoded, c.err = c.encode(c.encoded, &c.rows[0])
			if c.err != nil {
				return 0, errors.New("a line does not fit the columns") // the server logs this
			}
		}
	}
	if len(c.encoded) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.encoded[c.read:])
	c.read += n
	return n, nil
}

// stop ends the use of the rows, and returns the error of the one that could not be encoded.
func (c *copyText) stop() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rows = nil
	return c.err
}

// appendCopyRow appends a row in the text format of COPY (PostgreSQL manual, "COPY", "Text Format").
func appendCopyRow(b []byte, r *table.Row, values []table.Value, kinds []kind) []byte {
	b = hex.AppendEncode(append(b, `\\x`...), r.ID)
	b = strconv.AppendInt(append(b, '\t'), int64(r.Line), 10)
	for i, v := range values {
		b = append(b, '\t')
		switch {
		case v.Kind == jq.Null, len(v.Text) == 0 && kinds[i].noEmpty:
			b = append(b, `\N`...)
		case kinds[i].name == "bytea":
			b = hex.AppendEncode(append(b, `\\x`...), v.Text)
		default:
			b = appendCopyEscaped(b, v.Text)
		}
	}
	return append(b, '\n')
}

// copyEscapes are the letters that follow a backslash, for the bytes that need one.
var copyEscapes = [256]byte{'\\': '\\', '\n': 'n', '\r': 'r', '\t': 't'}

func appendCopyEscaped(b, text []byte) []byte {
	from := 0
	for i, c := range text {
		if letter := copyEscapes[c]; letter != 0 {
			b = append(append(b, text[from:i]...), '\\', letter)
			from = i + 1
		}
	}
	return append(b, text[from:]...)
}
