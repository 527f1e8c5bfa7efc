package table

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/expr/jq"
	"weir/stream"
)

const (
	// nullWarningRows is how many rows are inspected before a warning is logged for each column that was NULL in all of them.
	nullWarningRows = 1000
	// After that, only one in nullSampleInterval rows is inspected, since that costs a second scan of its line. The interval
	// is a prime, so that input with a repeating pattern, such as two alternating kinds of lines, is not always sampled at
	// the same point of the pattern.
	nullSampleInterval = 101
)

// WarnOfNullColumns wraps a sink that writes to a database table, to detect typos in its configuration. Each column has a
// source, the record header or JSON field that supplies its value. A source that does not exist is not an error, and just
// leaves its column NULL. The wrapper logs the columns that are NULL in all of the first rows, and lets the node's status
// list those that are NULL in most rows. log may be nil.
func WarnOfNullColumns(s stream.Sink, columns []Column, log *slog.Logger) stream.Sink {
	m := &nullMonitor{Sink: s, extractor: newValueExtractor(columns, nil, nil), log: cmp.Or(log, slog.New(slog.DiscardHandler))}
	for i, c := range columns {
		// IsLine reports that the column names neither a header nor a JSON field. It then holds the entire line, and is never NULL.
		if !c.IsLine() {
			// The field named What holds the column's label for the warning.
			m.columns = append(m.columns, monitoredColumn{Column: c, index: i,
				count: fieldpath.Count{What: "the column " + c.Name + " (" + c.sourceText() + ")"}})
		}
	}
	return m
}

// nullMonitor is a stream.Sink that counts the NULL values in the rows that the wrapped sink has written.
type nullMonitor struct {
	stream.Sink
	extractor *valueExtractor
	columns   []monitoredColumn
	rowCount  int
	log       *slog.Logger

	mu     sync.Mutex
	counts []fieldpath.Count // snapshot of the columns' counts after the last Write; protected by mu
}

// monitoredColumn is a column that holds a header or a JSON field, and so may be NULL.
type monitoredColumn struct {
	Column
	index       int             // among all columns of the table
	lastWasNull bool            // in the last sampled row, which stands in for the rows up to the next sample
	count       fieldpath.Count // count.Lines is the number of rows so far, and count.Missing the estimated number with a NULL here
}

func (m *nullMonitor) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	if err := m.Sink.Write(ctx, records, seen); err != nil || len(m.columns) == 0 {
		return err
	}
	_ = forEachRowBatch(records, func(batch []Row) error { // fails only if the callback does
		for i := range batch {
			m.countRow(ctx, &batch[i])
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

// Missing returns an estimate of the number of rows in which each column was NULL, for the node's status. It implements
// fieldpath.MissingCounter.
func (m *nullMonitor) Missing() []fieldpath.Count {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.counts)
}

func (m *nullMonitor) countRow(ctx context.Context, r *Row) {
	if m.extractor.shouldSkip(*r) { // a blank line in JSON input produces no row
		return
	}
	if m.rowCount < nullWarningRows || m.rowCount%nullSampleInterval == 0 {
		values, err := m.extractor.extractValues(ctx, r)
		if err != nil {
			return // the line does not fit the columns, so it was rejected
		}
		for i := range m.columns {
			c := &m.columns[i]
			c.lastWasNull = values[c.index].Kind == jq.Null
			// Look for a similar name in the row, and store it in Near for a "did you mean" hint. WantsSample allows only a few such
			// searches, and none once a name was found.
			if c.lastWasNull && c.count.WantsSample() {
				c.count.Near = c.suggestSource(r)
			}
		}
	}
	for i := range m.columns {
		c := &m.columns[i]
		c.count.Lines++
		if c.lastWasNull {
			c.count.Missing++
		}
	}
	m.rowCount++
	if m.rowCount == nullWarningRows {
		m.logNullColumns()
	}
}

func (m *nullMonitor) logNullColumns() {
	for _, c := range m.columns {
		if c.count.Missing == c.count.Lines {
			m.log.Warn("a column is NULL in all lines so far: is the name right?", "column", c.Name, "is", c.sourceText(), "lines", m.rowCount)
		}
	}
}

// suggestSource returns a header or JSON field of r whose name is close to the column's source, or "" if there is none.
func (c Column) suggestSource(r *Row) string {
	if c.Header != "" {
		c.Header = fieldpath.SuggestHeader(c.Header, r.header)
	} else {
		c.JSON = fieldpath.SuggestPath(c.JSON, r.Body)
	}
	if c.IsLine() { // both Header and JSON are empty, so nothing similar was found
		return ""
	}
	return c.sourceText()
}

// sourceText returns the column's source in the syntax of a pipeline file.
func (c Column) sourceText() string {
	if c.Header != "" {
		return "header:" + c.Header
	}
	return "json:" + c.JSON
}

// Close logs the NULL columns if the input was too short to trigger the warning, and closes the wrapped sink.
func (m *nullMonitor) Close() error {
	if m.rowCount > 0 && m.rowCount < nullWarningRows {
		m.logNullColumns()
	}
	return m.Sink.Close()
}

// Unwrap returns the table's sink. The counts do not depend on the order of rows, so records may overtake each other.
func (m *nullMonitor) Unwrap() stream.Sink { return m.Sink }
