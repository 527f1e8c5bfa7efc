package text

// This file implements Hive-style partitioning, in which a path such as year=2024/month=5/rows.json carries column
// values that the rows themselves omit. A tap either adds these columns to each row, or warns that the rows lack them.

import (
	"bufio"
	"bytes"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"weir/internal/base/hivepath"
	"weir/internal/base/jsonl"
)

// hivePartitioning holds a tap's settings and warning state for key=value directories. A tap whose Config has none
// ignores such directories.
type hivePartitioning struct {
	addsColumns    bool
	baseDirs       []string // a path counts from the first of these that contains it
	log            *slog.Logger
	warned         atomic.Bool // the tap has logged a warning about these columns; it logs at most one
	isStringColumn sync.Map    // maps a column name to whether the first value seen for it was a string
}

// WithHive returns c configured for the key=value directories below baseDirs, such as that of the pipeline file. With
// addColumns, the tap adds their columns to each row. Otherwise it warns once if rows lack such a column.
func WithHive(c Config, addColumns bool, baseDirs ...string) Config {
	c.hive = &hivePartitioning{addsColumns: addColumns, baseDirs: baseDirs, log: Logger(c)}
	return c
}

// HiveColumns returns the columns that the tap adds to the rows of the file at path.
func HiveColumns(c Config, path string) []hivepath.Column {
	if c.hive == nil || !c.hive.addsColumns {
		return nil
	}
	columns := c.hive.columnsOf(path)
	for _, column := range columns {
		c.hive.warnIfMixedTypes(column, path)
	}
	return columns
}

func (h *hivePartitioning) columnsOf(path string) []hivepath.Column {
	for _, dir := range h.baseDirs {
		if below := hivepath.TrimBaseDir(dir, path); below != path {
			return hivepath.ParseColumns(below)
		}
	}
	return hivepath.ParseColumns(path)
}

// warnIfMixedTypes warns once if a column is a number in some directories and a string in others.
func (h *hivePartitioning) warnIfMixedTypes(c hivepath.Column, path string) {
	if string(c.Value) == "null" {
		return
	}
	isString := c.Value[0] == '"'
	firstIsString, _ := h.isStringColumn.LoadOrStore(c.Name, isString)
	if firstIsString != isString && !h.warned.Swap(true) {
		h.log.Warn("a column is a number in some directories, and a string in others", "column", c.Name, "file", path,
			"remedy", "convert it by tostring in a jq step")
	}
}

// warnIfHiveColumnMissing warns if the first row lacks a column that appears in the path of its file. It clears r.hive,
// so only the first record of a reader is checked.
func (r *Reader) warnIfHiveColumnMissing(lines []byte) {
	h := r.hive
	r.hive = nil
	line, _, _ := bytes.Cut(lines, newline)
	if h.addsColumns || !hivepath.IsObject(line) {
		return
	}
	path, _ := r.src.Location()
	for _, c := range h.columnsOf(path) {
		if !c.IsPresentIn(jsonl.Trim(line)) && !h.warned.Swap(true) {
			h.log.Warn("the rows lack a column that the name of their directory has", "file", path, "column", c.Name, "remedy",
				"set hive: true on the tap, and with a data directory run --from-start")
		}
	}
}

// withHiveColumns returns a FileDecoder that adds the columns in the path of f to the JSON lines of dec. dec decompresses
// f or converts its format to lines, and is nil if f needs neither. dec is returned unchanged if there is nothing to add.
func withHiveColumns(f InputFile, dec *FileDecoder, c Config) *FileDecoder {
	columns := HiveColumns(c, f.Name())
	if len(columns) == 0 || c.CSV { // The CSV reader adds the columns itself.
		return dec
	}
	if dec == nil {
		dec = newFileDecoder(f, f.Name(), "")
		dec.decompressed = dec.input // The file is not compressed, so the decoder skips decompression.
	}
	// A FileDecoder passes the decompressed bytes through its converter, if it has one. Make the hiveColumnReader the
	// converter, and let it read what the decoder would have returned without it.
	input := dec.converter
	if input == nil {
		input = readerAdapter(dec.readDecompressed)
	}
	dec.converter = &hiveColumnReader{name: f.Name(), input: bufio.NewReaderSize(input, MinReadBytes), columns: columns, maxLineBytes: MaxRecordBytes(c)}
	return dec
}

// A hiveColumnReader adds columns to every line that is a JSON object. Other lines pass through and fail in the role
// that parses them. However, if the first non-blank line is not an object, the whole file is rejected.
type hiveColumnReader struct {
	name         string
	input        *bufio.Reader
	columns      []hivepath.Column
	maxLineBytes int // limits buffering: a longer line is passed on unchanged, a part at a time

	sawFirstRow bool
	line        []byte
	unread      []byte // the suffix of line that Read has not yet returned
	err         error  // returned once unread is drained
}

func (h *hiveColumnReader) Read(p []byte) (n int, _ error) {
	for n < len(p) && (len(h.unread) > 0 || h.err == nil) {
		if len(h.unread) == 0 {
			h.readLine()
		}
		copied := copy(p[n:], h.unread)
		h.unread = h.unread[copied:]
		n += copied
	}
	if n > 0 {
		return n, nil
	}
	return 0, h.err
}

// readLine reads the next line into h.line and adds the columns to it.
func (h *hiveColumnReader) readLine() {
	h.line = h.line[:0]
	err := bufio.ErrBufferFull
	for err == bufio.ErrBufferFull && len(h.line) <= h.maxLineBytes {
		var chunk []byte
		chunk, err = h.input.ReadSlice('\n')
		h.line = append(h.line, chunk...)
	}
	if err != bufio.ErrBufferFull {
		h.err = err
	}
	h.unread = h.line
	if err != nil && err != io.EOF || jsonl.IsBlank(h.line) {
		return
	}
	if !h.sawFirstRow && jsonl.Trim(h.line)[0] != '{' {
		h.unread = nil
		h.err = BadDataErrorf("%s has no rows to which hive could add columns: it must be Parquet, JSON objects, or CSV with csv: true, "+
			"so set hive: false for other files", h.name)
		return
	}
	h.sawFirstRow = true
	text, hasNewline := bytes.CutSuffix(h.line, newline)
	h.line = hivepath.AddColumns(text, 0, h.columns)
	if hasNewline {
		h.line = append(h.line, '\n')
	}
	h.unread = h.line
}
