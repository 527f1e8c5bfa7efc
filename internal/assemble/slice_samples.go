package assemble

// weir test and --dry show records, and compare them, as lines. This file converts the slices of `records: table` for them.

import (
	"bytes"
	"io"

	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/internal/record/tableslice"
	"weir/stream"
)

// AsLines returns a slice as one block of JSON lines, and any other record unchanged.
func AsLines(r stream.Out) (stream.Out, error) {
	info, isSlice := tableslice.Of(r.Body, r.Header)
	if !isSlice {
		return r, nil
	}
	lines, err := io.ReadAll(newSliceReader(r.Body, info, text.Config{}))
	r.Body, r.Header = bytes.TrimSuffix(lines, []byte("\n")), tableslice.Unmark(r.Header)
	return r, err
}

// RecordsAsLines applies AsLines to copies of records. It omits the slices without rows.
func RecordsAsLines(records []stream.Record) ([]stream.Record, error) {
	converted := make([]stream.Record, 0, len(records))
	for _, r := range records {
		if info, isSlice := tableslice.Of(r.Body, r.Header); isSlice && info.Rows == 0 {
			continue
		}
		var err error
		if r.Out, err = AsLines(r.Out); err != nil {
			return nil, badSliceError(err)
		}
		converted = append(converted, r)
	}
	return converted, nil
}

// FirstRows returns a slice with at most limit rows, and the number of its rows. r must be a slice of a tap.
func FirstRows(r stream.Out, limit int) (_ stream.Out, rows int, err error) {
	info, _ := tableslice.Of(r.Body, r.Header)
	if info.Rows > int64(limit) {
		info.Rows = int64(limit)
		r.Body, err = parquet.FirstRows(r.Body, info.File, limit)
		r.Header = tableslice.Mark(r.Body, r.Header, info)
	}
	return r, int(info.Rows), err
}
