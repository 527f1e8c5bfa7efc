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
	"weir/internal/linelimit"
	"weir/stream"
)

// queryTap reads the result of a query once. A reader has all of it before it returns the first record. A later reader runs the query
// again, and goes on only if the result is the same.
type queryTap struct {
	*source
	total atomic.Pointer[int64] // the rows of the result; nil: it has not come yet
}

// queryMark is a position in a result. Its fields are exported for encoding/binary.
type queryMark struct {
	Version byte
	Result  fingerprint
	Taken   int64 // rows before the position
}

// fingerprint tells results apart, and ways to cut them.
type fingerprint struct {
	Rows, Bytes int64
	Sum         uint32
}

const queryMarkVersion = 'q'

func parseQueryMark(at stream.Position) (m queryMark, err error) {
	if _, err := binary.Decode(at, binary.LittleEndian, &m); err != nil || m.Version != queryMarkVersion {
		return m, text.BadDataErrorf("the position of its earlier run is damaged, or of a later release")
	}
	return m, nil
}

// Partitions has a hash of the query in the name, so another query is another input.
func (t *queryTap) Partitions(context.Context) ([]string, error) {
	sum := sha256.Sum256([]byte(t.Query))
	return []string{fmt.Sprintf("%s/query-%x", t.database, sum[:6])}, nil
}

// Open implements stream.Tap. The query runs in the first Next.
func (t *queryTap) Open(_ context.Context, _ string, at stream.Position) (_ stream.Reader, err error) {
	r := &queryReader{tap: t, cutter: newCutter(&t.Config)}
	if len(at) > 0 {
		if r.mark, err = parseQueryMark(at); err != nil {
			return nil, t.named(err)
		}
		r.ran = r.mark.Taken == r.mark.Result.Rows // all is acked
	}
	return r, nil
}

// Again implements stream.Comparer.
func (t *queryTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	opened, err := t.Open(ctx, partition, first)
	if r, ok := opened.(*queryReader); ok {
		r.mark.Taken, r.ran = 0, false
	}
	return opened, err
}

// Lag implements stream.LagTap.
func (t *queryTap) Lag(_ context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	if len(acked) > 0 {
		m, err := parseQueryMark(acked)
		return stream.Lag{Unit: stream.LagRows, Behind: m.Result.Rows - m.Taken, Total: m.Result.Rows}, err
	}
	if total := t.total.Load(); total != nil {
		return stream.Lag{Unit: stream.LagRows, Behind: *total, Total: *total}, nil
	}
	return stream.Lag{}, errors.New("the query has not ended yet")
}

type queryReader struct {
	cutter
	tap      *queryTap
	mark     queryMark // zero: no reader was before this one, and the query has not run
	ran      bool
	position []byte
}

// Next implements stream.Reader.
func (r *queryReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if !r.ran {
		if err := r.run(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
	for !r.empty() {
		r.rowsMax = linelimit.LineCap(ctx)
		if r.taken < r.mark.Taken { // A limit may have ended the last acked block early.
			r.rowsMax = int(r.mark.Taken - r.taken)
		}
		body, err := r.cut(&r.tap.Config)
		if err != nil {
			return stream.Out{}, nil, r.tap.named(err)
		}
		if len(body) > r.tap.RecordMax {
			return stream.Out{}, nil, r.tap.tooLarge(fmt.Sprint("row ", r.taken), len(body))
		}
		if r.taken > r.mark.Taken { // else an earlier reader has had it acked
			r.mark.Taken = r.taken
			r.position = r.mark.append(r.position[:0])
			return stream.Out{Body: body}, r.position, nil
		}
	}
	return stream.Out{}, nil, io.EOF
}

func (m queryMark) append(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint64(le.AppendUint64(append(b, m.Version), uint64(m.Result.Rows)), uint64(m.Result.Bytes))
	return le.AppendUint64(le.AppendUint32(b, m.Result.Sum), uint64(m.Taken))
}

// run fills the spool. A scan that begins where another one is would give the rows in another order each time.
func (r *queryReader) run(ctx context.Context) error {
	s := &session{source: r.tap.source, settings: "; SET LOCAL synchronize_seqscans = off"}
	defer s.close()
	var got fingerprint
	err := s.insist(ctx, func(ctx context.Context) (err error) {
		got, err = r.fetch(ctx, s)
		return err
	})
	if err != nil {
		return err
	}
	if r.mark.Version != 0 && got != r.mark.Result {
		return r.tap.named(text.BadDataErrorf("it was interrupted, and now its rows, their order or the size of records differ, so the output " +
			"cannot be completed: start over with --from-start, or read a table, which can resume"))
	}
	r.mark.Version, r.mark.Result, r.ran = queryMarkVersion, got, true
	r.tap.total.Store(&got.Rows)
	return nil
}

func (r *queryReader) fetch(ctx context.Context, s *session) (fingerprint, error) {
	r.clear()
	sql := strings.TrimRight(s.Query, "; \t\r\n")
	e, err := s.describe(ctx, sql)
	if err != nil {
		return fingerprint{}, err
	}
	if slices.ContainsFunc(e, func(c column) bool { return c.form == byServer }) {
		sql = "SELECT " + strings.Join(e.selectList(), ", ") + " FROM (" + sql + "\n) r"
	}
	table := crc32.MakeTable(crc32.Castagnoli)
	var sum uint32
	if s.Block {
		sum = crc32.Checksum(fmt.Append(nil, s.BlockBytes, s.RecordMax), table)
	}
	var line []byte
	result := s.pg.ExecParams(ctx, sql, nil, nil, nil, nil)
	for result.NextRow() {
		line = e.append(line[:0], result.Values())
		sum = crc32.Update(sum, table, line)
		if err := r.add(nil, line); err != nil {
			return fingerprint{}, err
		}
	}
	if _, err := result.Close(); err != nil {
		return fingerprint{}, err
	}
	return fingerprint{r.rows, r.bytes, sum}, r.seal()
}

// Done has nothing to do: the place is in the position.
func (r *queryReader) Done(stream.Position, error) {}

// Close frees the spool.
func (r *queryReader) Close() error {
	r.clear()
	return nil
}
