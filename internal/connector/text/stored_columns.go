package text

// This file has the readers' part of pruning in a data directory. See fieldprune.StoredColumns.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"

	"weir/internal/connector/csv"
	"weir/internal/record/fieldprune"
)

// HasStoredColumns reports whether c prunes to the columns of a data directory. A block must then come from a single file.
func HasStoredColumns(c Config) bool {
	return cmp.Or(c.pruning.gate, c.readColumns.Gate).Stored() != nil
}

// IsWidened reports whether the tap emits columns of Parquet that its positions and checksums do not cover.
func IsWidened(c Config) bool {
	stored := c.readColumns.Gate.Stored()
	return stored != nil && stored.IsWidened
}

// A PrunedSource can read the whole rows of its pruned lines.
type PrunedSource interface {
	NumberedSource
	WholeRows() fieldprune.RowReader
}

// A widener replaces the pruned lines of Parquet by whole rows.
type widener struct {
	src  PrunedSource
	rows fieldprune.RowReader
	body []byte

	path         string // the file of the last record
	offset, line int64  // of the line after that record
}

// newWidener returns nil unless the reader must emit whole rows for pruned lines.
func newWidener(c Config, src Source) *widener {
	if s, ok := src.(PrunedSource); ok && IsWidened(c) {
		return &widener{src: s, rows: s.WholeRows()}
	}
	return nil
}

// widen returns the whole rows for the first n bytes of block, which are as many lines as fit into a record.
func (r *Reader) widen(ctx context.Context, block []byte) (body []byte, n int, _ error) {
	w := r.widener
	if path, offset := r.src.Location(); path != w.path || offset != w.offset {
		line := w.src.LineAt(ctx, offset)
		if line == 0 {
			return nil, 0, cmp.Or(context.Cause(ctx), fmt.Errorf("%s was changed while it was read: run again once it is complete", path))
		}
		w.path, w.offset, w.line = path, offset, line
	}
	body, target := w.body[:0], r.rule.targetBytes(r.bytesBefore)
	for line := range bytes.Lines(block) {
		row, err := w.rows(fieldprune.PrunedRow{Text: line, Path: w.path, Line: uint64(w.line)})
		if err == nil && len(row) > r.rule.RecordMax {
			err = BadDataErrorf("line %d of %s is longer than %d bytes: raise record-max", w.line, w.path, r.rule.RecordMax)
		}
		if err != nil && n == 0 {
			return nil, 0, err
		}
		if err != nil || len(body) >= target || len(body)+len(row) > r.rule.RecordMax {
			break
		}
		body, n, w.line = append(append(body, row...), '\n'), n+len(line), w.line+1
	}
	w.body, w.offset = body, w.offset+int64(n)
	return body[:len(body)-1], n, nil
}

// csvMarkFormat is the value of fieldprune.Header for a block of CSV: its offset, its size and its first line.
const csvMarkFormat = "%d %d %d"

// maxRereadLines is the most lines of CSV in a block whose rows a step may have to find again. Their numbers then always fit into
// the block's header.
const maxRereadLines = maxLineBitmapBits / 2

// canSeek reports whether a block in the middle of a file can be read again without the text before it.
func canSeek(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // Opening a named pipe would block.
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close() // The file is only read.
	return DetectCompression(f, path) == ""
}

// RereadCSVBlock returns the whole rows of the block with a mark, by line. in is the file at path.
func RereadCSVBlock(c Config, path string, in io.ReaderAt, mark string) (map[uint64][]byte, error) {
	var offset, size int64
	var line int
	if _, err := fmt.Sscanf(mark, csvMarkFormat, &offset, &size, &line); err != nil {
		return nil, err
	}
	f, err := csv.ReadFormat(io.NewSectionReader(in, 0, 1<<62), dialectOfFile(c, path), MaxRecordBytes(c), false)
	if err == nil && c.Columns == nil {
		f.RenameColumns(newSpellings(c).Unify(f.ColumnNames()))
	}
	if err == nil {
		err = f.SelectColumns(c.Columns, HiveColumns(c, path))
	}
	if err != nil {
		return nil, err
	}
	text := make([]byte, size)
	if _, err := in.ReadAt(text, offset); err != nil {
		return nil, err
	}
	rows, body := make(map[uint64][]byte), make([]byte, 0, DefaultMaxBlockBytes+MinReadBytes)
	for len(text) > 0 {
		longer, n, _ := f.AppendPlain(body, text, false)
		if n == 0 {
			longer, n, _ = f.Append(body, text, line, true, false) // The tap has accepted or skipped each of these rows.
		}
		if n == 0 {
			break
		}
		rows[uint64(line)], body = longer[len(body):], longer
		line, text = line+f.CountLines(text[:n]), text[n:]
	}
	return rows, nil
}
