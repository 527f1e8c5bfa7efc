package sink

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"weir/internal/jq"
	"weir/stream"
)

// missingRows is after how many rows the log names the columns that have been NULL in all of them.
const missingRows = 1000

// WarnMissing returns s. The log names each column that is NULL in all of the first rows, since the name of its header or field may be
// misspelt. No log: nil.
func WarnMissing(s stream.Sink, columns []Column, log *slog.Logger) stream.Sink {
	return &missing{Sink: s, columns: slices.DeleteFunc(slices.Clone(columns), Column.isLine), log: cmp.Or(log, slog.New(slog.DiscardHandler))}
}

type missing struct {
	stream.Sink
	columns []Column // that have been NULL so far; nil: they are named
	rows    int
	log     *slog.Logger
}

func (m *missing) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	err := m.Sink.Write(ctx, rs, seen)
	if err == nil && len(m.columns) > 0 {
		_ = rows(rs, func(part []row) error { m.look(ctx, part); return nil })
	}
	return err
}

func (m *missing) look(ctx context.Context, part []row) {
	f := newFields(m.columns, nil)
	for _, r := range part {
		if len(m.columns) == 0 {
			break
		}
		values, err := f.of(ctx, &r)
		if err != nil {
			continue // it was refused
		}
		for i := len(values) - 1; i >= 0; i-- {
			if values[i].kind != jq.Null {
				m.columns = slices.Delete(m.columns, i, i+1)
			}
		}
		if len(m.columns) < len(values) {
			f = newFields(m.columns, nil)
		}
		if m.rows++; m.rows == missingRows {
			m.warn()
		}
	}
}

func (m *missing) warn() {
	for _, c := range m.columns {
		m.log.Warn("a column is NULL in all lines so far: is the name right?", "column", c.Name, "is", c.from(), "lines", m.rows)
	}
	m.columns = nil
}

// from is what the column has, as a pipeline file says it.
func (c Column) from() string {
	if c.Header != "" {
		return "header:" + c.Header
	}
	return "json:" + c.JSON
}

func (m *missing) Close() error {
	if m.rows > 0 {
		m.warn()
	}
	return m.Sink.Close()
}
