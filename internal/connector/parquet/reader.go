package parquet

import (
	"errors"
	"fmt"
	"io"
	"sort"

	"weir/internal/base/hivepath"
	"weir/internal/fieldprune"
)

// aheadBytes is about how much of a row group is read ahead, over all its columns. A smaller group is read from front to back, which
// takes a store one request.
const aheadBytes = 16 << 20

// Input says what a Reader reads.
type Input struct {
	File    io.ReaderAt // Its errors, but for io.EOF, are of the type *fs.PathError.
	Name    string
	Size    int64    // bytes
	Columns []string // nil: all
	// First and End select the row groups that begin in this range of bytes. An End that is not positive is that of the file.
	First, End int64
	Pruning    fieldprune.Columns
	Hive       []hivepath.Column // Each row gets those that the file lacks.
}

// RowPosition is where a row group begins: after so many rows, and so many bytes of lines, of a Reader.
type RowPosition struct{ Row, Offset int64 }

// Reader gives a line of JSON for each row. Positions count the bytes of these lines, so their form must not change.
type Reader struct {
	in     Input
	root   *node         // nil until the footer is read
	groups []rowGroup    // not yet begun
	group  *rowGroup     // the one that is being read
	left   int64         // its unread rows
	at     RowPosition   // of the next row
	starts []RowPosition // of the groups that were begun
	rows   int64         // of all groups in the range

	whole, narrow *node // root is one of them
	decided       int64 // the offset up to which root stays

	lines []byte
	given int   // bytes of lines
	err   error // follows lines
}

// NewReader reads nothing yet.
func NewReader(in Input) *Reader {
	if in.End <= 0 {
		in.End = in.Size
	}
	return &Reader{in: in}
}

// Resume skips the row groups before a Start of an earlier Reader, and returns the offset of the next Read. That is 0 if no group begins
// there any more. It must be called before Read.
func (r *Reader) Resume(at RowPosition) int64 {
	r.open()
	row := int64(0)
	for i, g := range r.groups {
		if row == at.Row {
			r.groups = r.groups[i:]
			r.at = at
			break
		}
		row += g.NumRows
	}
	return r.at.Offset
}

// RowGroupStart returns the start of the row group that has an offset which was read.
func (r *Reader) RowGroupStart(offset int64) RowPosition {
	if i := sort.Search(len(r.starts), func(i int) bool { return r.starts[i].Offset > offset }); i > 0 {
		return r.starts[i-1]
	}
	return RowPosition{}
}

// BytesConsumed estimates how many bytes of the range have become lines.
func (r *Reader) BytesConsumed() int64 {
	return int64(float64(r.in.End-r.in.First) * (float64(r.at.Row) / float64(max(r.rows, 1))))
}

// Read fills p if it can. An error comes after all rows before it, and after no part of a row.
func (r *Reader) Read(p []byte) (int, error) {
	r.open()
	if len(r.lines)-r.given < len(p) {
		r.lines = append(r.lines[:0], r.lines[r.given:]...)
		r.given = 0
		for r.err == nil && len(r.lines) < len(p) {
			r.fail(r.next())
		}
	}
	n := copy(p, r.lines[r.given:])
	r.given += n
	if n > 0 {
		return n, nil
	}
	return 0, r.err
}

func (r *Reader) fail(err error) {
	if err != nil && err != io.EOF {
		err = explain(r.in.Name, err)
	}
	r.err = err
}

func (r *Reader) open() {
	if r.root == nil && r.err == nil {
		r.fail(r.readMetadata())
	}
}

func (r *Reader) readMetadata() error {
	meta, end, err := readFooter[footer](r.in.File, r.in.Size)
	if err != nil {
		return err
	}
	if len(meta.Schema) == 1 && meta.NumRows == 0 { // It is a table of nothing, as pandas writes for an empty frame.
		return io.EOF
	}
	root, err := treeOf(meta.Schema)
	if err != nil {
		return err
	}
	rows := int64(0)
	for _, g := range meta.RowGroups {
		if len(g.Columns) != len(root.columns) || g.NumRows < 0 {
			return errors.New("a row group does not fit the schema")
		}
		rows += g.NumRows
		// Each group is in exactly one range, even if its offset is damaged.
		first := min(max(0, firstPage(&g.Columns[0].MetaData)), end)
		if g.NumRows > 0 && r.in.First <= first && first < r.in.End {
			r.groups = append(r.groups, g)
			r.rows += g.NumRows
		}
	}
	if rows < meta.NumRows {
		return fmt.Errorf("its row groups have %d of %d rows", rows, meta.NumRows)
	}
	root.addConstants(r.in.Hive)
	r.root, err = root.only(r.in.Columns)
	if err == nil {
		r.planPruning()
	}
	return err
}

// next appends a row to the lines.
func (r *Reader) next() error {
	if r.left == 0 {
		if err := r.nextGroup(); err != nil {
			return err
		}
	}
	if r.at.Offset >= r.decided {
		if err := r.chooseRoot(); err != nil {
			return err
		}
	}
	lines, err := r.root.appendObject(r.lines)
	if err != nil {
		return fmt.Errorf("row %d: %w", r.at.Row+1, err)
	}
	r.left--
	r.at.Row++
	r.at.Offset += int64(len(lines) + 1 - len(r.lines))
	r.lines = append(lines, '\n')
	return nil
}

func (r *Reader) nextGroup() error {
	for _, c := range r.root.columns {
		if !c.ended() {
			return fmt.Errorf("the column %q has more values than rows", c.name)
		}
	}
	if len(r.groups) == 0 {
		return io.EOF
	}
	r.group = &r.groups[0]
	r.groups = r.groups[1:]
	r.left = r.group.NumRows
	r.starts = append(r.starts, r.at)
	return r.beginColumns()
}

// beginColumns moves the columns to the start of the row group.
func (r *Reader) beginColumns() error {
	size := int64(0)
	for _, c := range r.root.columns {
		if err := c.begin(r.in, &r.group.Columns[c.index]); err != nil {
			return err
		}
		size += c.chunk.unread
	}
	for _, c := range r.root.columns {
		c.chunk.ahead = c.chunk.unread / (1 + size/aheadBytes)
	}
	return nil
}
