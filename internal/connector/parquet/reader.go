package parquet

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sort"

	"weir/internal/base/hivepath"
	"weir/internal/connector"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/connector/text"
	"weir/internal/record/fieldprune"
	"weir/internal/record/rowtype"
)

// Input describes the file that a Reader reads, and which parts of it.
type Input struct {
	File    io.ReaderAt // must return errors other than io.EOF as *fs.PathError
	Name    string
	Size    int64    // in bytes
	Columns []string // the top-level columns to read; nil means all
	// First and End are the start and end offsets of a byte range of the file. Only the row groups that start within it are
	// read. If End is not positive, the range extends to the end of the file.
	First, End int64
	Pruning    fieldprune.Columns // lets the Reader skip columns that no downstream step reads
	// Hive holds the columns that the file's path defines in the style of Apache Hive, with directories such as year=2024.
	// They are added to each row, unless the file has columns of the same names.
	Hive []hivepath.Column
	// Text has the fields that an upsert stores, and that the file must therefore have.
	Text text.Config
	// SliceRows, if positive, makes the Reader output frames with slices of at most that many rows, instead of lines.
	SliceRows int
}

// A RowPosition is a position in the output of a Reader: the number of rows before it, and the total bytes of their
// lines.
type RowPosition struct{ Row, Offset int64 }

// Reader is an io.Reader that presents a Parquet file as text, with one line of JSON per row, so that a tap can treat
// it like any other file. The tap's checkpoints count the bytes of these lines, so their format must never change.
type Reader struct {
	in            Input
	footer        pqfile.Footer     // without its row groups
	root          *pqfile.Node      // the fields that are output; nil until the footer has been read
	pendingGroups []pqfile.RowGroup // the row groups that have not been started
	group         *pqfile.RowGroup  // the current row group
	rowsLeft      int64             // in the current row group
	pos           RowPosition       // of the next row
	groupStarts   []RowPosition     // of the row groups started so far
	totalRows     int64             // in all selected row groups

	// fullRoot is the schema with all selected columns. prunedRoot omits those that no downstream step reads. root is one
	// of the two. The pipeline may switch pruning off during a run, if it turns out to need complete rows, and never
	// switches it on again.
	fullRoot, prunedRoot *pqfile.Node
	recheckPruningAt     int64 // the output offset at which to choose again between fullRoot and prunedRoot

	splitter *pqslice.Splitter // nil unless the output is slices
	valueErr error             // set once a column has decoded a value that stops the tap
	index    *indexColumn      // nil unless the file has a range index of pandas that may be selected

	binaryValues *text.BinaryValues // nil unless CollectBinaryValues has returned it
	rowType      *rowtype.Row
	hasRowType   bool // RowType has set rowType

	linesOffset   int64  // the output offset of lines[0], while a row is appended
	lines         []byte // buffered output
	returnedBytes int    // bytes of lines that Read has already returned
	err           error  // returned after Read has returned all buffered output
}

// NewReader returns a Reader for in. It does no I/O.
func NewReader(in Input) *Reader {
	if in.End <= 0 {
		in.End = in.Size
	}
	return &Reader{in: in}
}

// Resume skips to a row group whose position an earlier Reader returned from RowGroupStart. It returns the output
// offset of the next Read, which is 0 if no row group starts at that position any more. Resume must be called before
// Read.
func (r *Reader) Resume(pos RowPosition) int64 {
	r.ensureOpen()
	row := int64(0)
	for i, g := range r.pendingGroups {
		if row == pos.Row {
			r.pendingGroups = r.pendingGroups[i:]
			r.pos = pos
			break
		}
		row += g.NumRows
	}
	return r.pos.Offset
}

// RowGroupStart returns the position of the row group that contains an output offset. The offset must already have been
// read.
func (r *Reader) RowGroupStart(offset int64) RowPosition {
	if i := sort.Search(len(r.groupStarts), func(i int) bool { return r.groupStarts[i].Offset > offset }); i > 0 {
		return r.groupStarts[i-1]
	}
	return RowPosition{}
}

// BytesConsumed estimates how many bytes of the selected file range have been converted into lines.
func (r *Reader) BytesConsumed() int64 {
	return int64(float64(r.in.End-r.in.First) * (float64(r.pos.Row) / float64(max(r.totalRows, 1))))
}

// Read implements io.Reader, and fills p if it can. It returns an error only after all rows that precede the error, and
// never outputs part of a failed row.
func (r *Reader) Read(p []byte) (int, error) {
	r.ensureOpen()
	if len(r.lines)-r.returnedBytes < len(p) {
		r.lines = append(r.lines[:0], r.lines[r.returnedBytes:]...)
		r.returnedBytes = 0
		for r.err == nil && len(r.lines) < len(p) {
			r.setErr(r.appendNextRow())
		}
	}
	n := copy(p, r.lines[r.returnedBytes:])
	r.returnedBytes += n
	if n > 0 {
		return n, nil
	}
	return 0, r.err
}

func (r *Reader) setErr(err error) {
	if err != nil && err != io.EOF {
		err = pqfile.DescribeError(r.in.Name, err)
	}
	r.err = err
}

func (r *Reader) ensureOpen() {
	if r.root == nil && r.err == nil {
		r.setErr(r.readMetadata())
	}
}

// readMetadata reads the footer, and selects the row groups and the columns to read.
func (r *Reader) readMetadata() error {
	meta, footerOffset, err := pqfile.ReadFooter[pqfile.Footer](r.in.File, r.in.Size)
	if err != nil {
		return err
	}
	if len(meta.Schema) == 1 && meta.NumRows == 0 { // pandas writes such a file, without columns, for an empty data frame.
		return io.EOF
	}
	r.footer = pqfile.Footer{Schema: meta.Schema, NumRows: meta.NumRows, KeyValues: meta.KeyValues}
	root, err := pqfile.ParseSchema(meta.Schema)
	if err != nil {
		return err
	}
	rows := int64(0)
	for i, g := range meta.RowGroups {
		g.Index, g.FirstRow = i, rows
		if len(g.Columns) != len(root.Columns) || g.NumRows < 0 {
			return errors.New("a row group does not fit the schema")
		}
		rows += g.NumRows
		// Clamping puts each row group into exactly one byte range, even if its offset is damaged.
		groupOffset := min(max(0, pqfile.FirstPageOffset(&g.Columns[0].MetaData)), footerOffset)
		if g.NumRows > 0 && r.in.First <= groupOffset && groupOffset < r.in.End {
			r.pendingGroups = append(r.pendingGroups, g)
			r.totalRows += g.NumRows
		}
	}
	if rows < meta.NumRows {
		return fmt.Errorf("its row groups have %d of %d rows", rows, meta.NumRows)
	}
	root.AddPathColumns(r.in.Hive)
	if err := r.addIndexColumn(root); err != nil {
		return err
	}
	r.root, err = root.SelectFields(r.in.Columns)
	if err != nil {
		return err
	}
	if r.in.Text.Encoding == "" { // `encoding: utf-8` asks for the replacement of invalid bytes.
		for _, column := range r.root.Children {
			r.rejectInvalidText(column, column.Name)
		}
	}
	if r.binaryValues != nil {
		r.watchBinaryValues(r.root)
		allowLongArrays(r.root)
	}
	if why := text.MissingUpsertedField(r.in.Text, "schema", r.root.DescribeColumns()); why != "" && rows > 0 {
		return pqfile.RejectionError(why)
	}
	r.planPruning() // sets fullRoot and prunedRoot
	if r.in.SliceRows > 0 {
		storesIndex := text.RangeIndexUseOf(r.in.Text) == text.ReadRangeIndex
		r.splitter, err = pqslice.NewSplitter(io.NewSectionReader(r.in.File, 0, r.in.Size), r.root, r.in.SliceRows, storesIndex)
	}
	return err
}

// appendNextRow appends the next row to r.lines, or the next slice of rows.
func (r *Reader) appendNextRow() error {
	if r.rowsLeft == 0 {
		if err := r.startNextGroup(); err != nil {
			return err
		}
	}
	if r.splitter != nil {
		return r.appendNextSlice()
	}
	if r.pos.Offset >= r.recheckPruningAt {
		if err := r.choosePrunedOrFullSchema(); err != nil {
			return err
		}
	}
	r.index.moveTo(r.group.FirstRow + r.group.NumRows - r.rowsLeft)
	r.linesOffset = r.pos.Offset - int64(len(r.lines))
	lines, err := r.root.AppendObject(r.lines)
	if err != nil {
		return fmt.Errorf("row %d: %w", r.pos.Row+1, err)
	}
	if r.valueErr != nil {
		return r.valueErr
	}
	if r.binaryValues != nil {
		r.collectLongArrays(r.root, "", lines[len(r.lines):], lines, text.MaxRecordBytes(r.in.Text))
	}
	r.rowsLeft--
	r.pos.Row++
	r.pos.Offset += int64(len(lines) + 1 - len(r.lines))
	r.lines = append(lines, '\n')
	return nil
}

func (r *Reader) startNextGroup() error {
	for _, c := range r.root.Columns {
		if err := c.CheckEnd(); err != nil {
			return err
		}
	}
	if len(r.pendingGroups) == 0 {
		return io.EOF
	}
	r.group = &r.pendingGroups[0]
	r.pendingGroups = r.pendingGroups[1:]
	r.rowsLeft = r.group.NumRows
	r.groupStarts = append(r.groupStarts, r.pos)
	if r.splitter != nil {
		return r.splitter.StartGroup(r.group.Index)
	}
	return r.rewindColumns()
}

// rewindColumns moves the column readers to the start of the current row group, and divides the read-ahead budget among
// them in proportion to their sizes. Parquet calls the data of one column in one row group a chunk.
func (r *Reader) rewindColumns() error {
	size := int64(0)
	for _, c := range r.root.Columns {
		if err := c.StartChunk(r.in.File, r.in.Size, &r.group.Columns[c.Index]); err != nil {
			return err
		}
		size += r.group.Columns[c.Index].MetaData.TotalCompressedSize
	}
	for _, c := range r.root.Columns {
		c.ShareReadAhead(size)
	}
	return nil
}

// Schema returns the columns of the rows in the form of connector.InputTable.Schema, or nil if the file has none. It must
// be called before Read.
func (r *Reader) Schema() ([]byte, error) {
	switch r.ensureOpen(); {
	case r.err == io.EOF:
		return nil, nil
	case r.err != nil:
		return nil, r.err
	}
	return json.Marshal(pqfile.TypeOf(r.root))
}

// Describe returns the file as one table, or as none if it has no columns. It must be called before Read.
func (r *Reader) Describe() ([]connector.InputTable, error) {
	schema, err := r.Schema()
	if schema == nil {
		return nil, err
	}
	table := connector.InputTable{Name: r.in.Name, Schema: schema, LegacyTimestamps: r.root.LegacyTimestampPaths("")}
	pqslice.DescribeArrowTypes(&table, &r.footer, r.root)
	return []connector.InputTable{table}, nil
}

// appendNextSlice appends the frame of the current row group's next slice to r.lines.
func (r *Reader) appendNextSlice() error {
	start := len(r.lines)
	file, info, err := r.splitter.AppendSlice(text.StartSliceFrame(r.lines))
	if err != nil {
		return err
	}
	r.lines = text.FinishSliceFrame(file, start, info)
	r.rowsLeft -= info.Rows
	r.pos.Row += info.Rows
	r.pos.Offset += int64(len(r.lines) - start)
	return nil
}

// FirstRows returns a file with at most limit rows from the start of a slice that has rows. name describes it in errors.
func FirstRows(slice []byte, name string, limit int) ([]byte, error) {
	r := NewReader(Input{File: bytes.NewReader(slice), Name: name, Size: int64(len(slice)), SliceRows: limit})
	if r.ensureOpen(); r.err == nil {
		r.setErr(r.appendNextRow())
	}
	if r.err != nil {
		return nil, r.err
	}
	return text.SliceInFrame(r.lines), nil
}
