package table

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/step/jq"
	"weir/stream"
)

const (
	// missingRows is after how many rows the log names the columns that have been NULL in all of them.
	missingRows = 1000
	// missingStride is how many rows one row stands for after these, since a look costs a second scan of its line. It is a prime, so
	// that it meets all kinds of lines that take turns.
	missingStride = 101
)

// WarnOfNullColumns wraps s, and warns about columns whose header or field may be misspelt. The log, which may be nil, names those that are
// NULL in all of the first rows. The node's status names those that are NULL in most rows.
func WarnOfNullColumns(s stream.Sink, columns []Column, log *slog.Logger) stream.Sink {
	m := &missing{Sink: s, fields: newFields(columns, nil), log: cmp.Or(log, slog.New(slog.DiscardHandler))}
	for i, c := range columns {
		if !c.IsLine() {
			m.columns = append(m.columns, watched{Column: c, index: i, count: fieldpath.Count{What: "the column " + c.Name + " (" + c.from() + ")"}})
		}
	}
	return m
}

type missing struct {
	stream.Sink
	fields  *fields
	columns []watched
	rows    int
	log     *slog.Logger

	mu     sync.Mutex
	counts []fieldpath.Count // those of columns after the last Write
}

// watched is a column that may be NULL.
type watched struct {
	Column
	index int  // among all columns
	null  bool // in the last row that was looked at
	count fieldpath.Count
}

func (m *missing) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := m.Sink.Write(ctx, rs, seen); err != nil || len(m.columns) == 0 {
		return err
	}
	_ = rows(rs, func(part []Row) error { // it has no error of its own
		for i := range part {
			m.count(ctx, &part[i])
		}
		return nil
	})
	counts := make([]fieldpath.Count, len(m.columns))
	for i, c := range m.columns {
		counts[i] = c.count
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts = counts
	return nil
}

// Missing says in how many rows each column was NULL.
func (m *missing) Missing() []fieldpath.Count {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.counts)
}

func (m *missing) count(ctx context.Context, r *Row) {
	if m.fields.skips(*r) {
		return
	}
	if m.rows < missingRows || m.rows%missingStride == 0 {
		values, err := m.fields.of(ctx, r)
		if err != nil {
			return // it was refused
		}
		for i := range m.columns {
			c := &m.columns[i]
			c.null = values[c.index].Kind == jq.Null
			if c.null && c.count.WantsSample() {
				c.count.Near = c.near(r)
			}
		}
	}
	for i := range m.columns {
		c := &m.columns[i]
		c.count.Lines++
		if c.null {
			c.count.Missing++
		}
	}
	m.rows++
	if m.rows == missingRows {
		m.warn()
	}
}

func (m *missing) warn() {
	for _, c := range m.columns {
		if c.count.Missing == c.count.Lines {
			m.log.Warn("a column is NULL in all lines so far: is the name right?", "column", c.Name, "is", c.from(), "lines", m.rows)
		}
	}
}

// near is a header or field of the row that is spelt nearly like that of the column; "": there is none.
func (c Column) near(r *Row) string {
	if c.Header != "" {
		c.Header = fieldpath.SuggestHeader(c.Header, r.header)
	} else {
		c.JSON = fieldpath.SuggestPath(c.JSON, r.Body)
	}
	if c.IsLine() {
		return ""
	}
	return c.from()
}

// from is what the column has, as a pipeline file says it.
func (c Column) from() string {
	if c.Header != "" {
		return "header:" + c.Header
	}
	return "json:" + c.JSON
}

func (m *missing) Close() error {
	if m.rows > 0 && m.rows < missingRows {
		m.warn()
	}
	return m.Sink.Close()
}
