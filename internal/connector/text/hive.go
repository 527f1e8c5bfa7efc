package text

// This file gives rows the columns of the key=value directories that their file is in, or warns that they lack them.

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

// hiving is what a tap does about such directories. With nil it does nothing.
type hiving struct {
	adds   bool
	dir    string // of the pipeline file
	log    *slog.Logger
	warned atomic.Bool
	quoted sync.Map // It says by the name of a column whether its first value was a string.
}

// WithHive returns the settings of a tap that adds the columns of the directories below dir, or else warns once if rows lack one.
func WithHive(c Config, adds bool, dir string) Config {
	c.hive = &hiving{adds: adds, dir: dir, log: Logger(c)}
	return c
}

// HiveColumns returns the columns that a tap adds to the rows of a file.
func HiveColumns(c Config, path string) []hivepath.Column {
	if c.hive == nil || !c.hive.adds {
		return nil
	}
	columns := hivepath.ParseColumns(hivepath.TrimBaseDir(c.hive.dir, path))
	for _, column := range columns {
		c.hive.noticeType(column, path)
	}
	return columns
}

// noticeType warns once if a column is a number in some directories, and a string in others.
func (h *hiving) noticeType(c hivepath.Column, path string) {
	if string(c.Value) == "null" {
		return
	}
	quoted := c.Value[0] == '"'
	first, _ := h.quoted.LoadOrStore(c.Name, quoted)
	if first != quoted && !h.warned.Swap(true) {
		h.log.Warn("a column is a number in some directories, and a string in others", "column", c.Name, "file", path,
			"remedy", "convert it by tostring in a jq step")
	}
}

// noticeHive looks at the first record of a reader, and at no later one.
func (r *Reader) noticeHive(lines []byte) {
	h := r.hive
	r.hive = nil
	line, _, _ := bytes.Cut(lines, newline)
	if h.adds || !hivepath.IsObject(line) {
		return
	}
	path, _ := r.src.Location()
	for _, c := range hivepath.ParseColumns(hivepath.TrimBaseDir(h.dir, path)) {
		if !c.IsPresentIn(jsonl.Trim(line)) && !h.warned.Swap(true) {
			h.log.Warn("the rows lack a column that the name of their directory has", "file", path, "column", c.Name, "remedy",
				"set hive: true on the tap, and with a data directory run --from-start")
		}
	}
}

// withHive returns an Unpacker that adds columns to the JSON lines of u, which is nil for a plain file. Without columns it returns u.
func withHive(f InputFile, u *FileDecoder, c Config) *FileDecoder {
	columns := HiveColumns(c, f.Name())
	if len(columns) == 0 || c.CSV {
		return u
	}
	if u == nil {
		u = newUnpacker(f, f.Name(), "")
		u.text = u.packed
	}
	from := u.lines
	if from == nil {
		from = readerFunc(u.unpack)
	}
	u.lines = &hiveLines{name: f.Name(), from: bufio.NewReaderSize(from, MinReadBytes), columns: columns, lineMax: MaxRecordBytes(c)}
	return u
}

// hiveLines adds columns to each line that is an object. Other lines pass, and fail where they are read, unless the file begins so.
type hiveLines struct {
	name    string
	from    *bufio.Reader
	columns []hivepath.Column
	lineMax int // bytes; a longer line passes in pieces

	begun bool
	line  []byte
	rest  []byte // of line
	err   error  // follows rest
}

func (h *hiveLines) Read(p []byte) (n int, _ error) {
	for n < len(p) && (len(h.rest) > 0 || h.err == nil) {
		if len(h.rest) == 0 {
			h.next()
		}
		copied := copy(p[n:], h.rest)
		h.rest = h.rest[copied:]
		n += copied
	}
	if n > 0 {
		return n, nil
	}
	return 0, h.err
}

func (h *hiveLines) next() {
	h.line = h.line[:0]
	err := bufio.ErrBufferFull
	for err == bufio.ErrBufferFull && len(h.line) <= h.lineMax {
		var piece []byte
		piece, err = h.from.ReadSlice('\n')
		h.line = append(h.line, piece...)
	}
	if err != bufio.ErrBufferFull {
		h.err = err
	}
	h.rest = h.line
	if err != nil && err != io.EOF || jsonl.IsBlank(h.line) {
		return
	}
	if !h.begun && jsonl.Trim(h.line)[0] != '{' {
		h.rest = nil
		h.err = BadDataErrorf("%s has no rows to which hive could add columns: it must be Parquet, JSON objects, or CSV with csv: true", h.name)
		return
	}
	h.begun = true
	text, ended := bytes.CutSuffix(h.line, newline)
	h.line = hivepath.AddColumns(text, 0, h.columns)
	if ended {
		h.line = append(h.line, '\n')
	}
	h.rest = h.line
}
