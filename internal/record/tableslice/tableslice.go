// Package tableslice defines the mark of a table slice: a record whose body is a complete Parquet file with a range of a
// table's rows. It does no I/O, and does not parse Parquet.
//
// Whoever makes such a record calls Mark. Code that would divide a record into lines checks the mark, and not the body.
// As in package document, the mark is a header that describes its body and is void on any other, because outputs inherit
// the headers of their input.
package tableslice

import (
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"
)

// Header is the name of the mark. Its value has five fields, separated by spaces: the length of the body, a hash of the
// body's end, and the Rows, FirstRow and File of an Info.
const Header = "weir-slice"

// Framing is the value of the key `records` for a role that emits slices.
const Framing = "table"

const (
	// DefaultRows is the default of the key `rows`. It is about the size of the row groups that DuckDB writes.
	DefaultRows = 128 << 10
	// MaxUncompressedBytes is the size of the pages, before compression, above which rows are divided among several slices.
	MaxUncompressedBytes = 64 << 20
	// MaxBytes limits the body of a slice, in place of record-max. It leaves space for the footer, and for data that
	// compression makes larger.
	MaxBytes = 80 << 20
)

const (
	// hashedBytes is how much of the end of a body the mark covers. The mark is checked several times for each record, so
	// it does not cover megabytes of pages. A body with the same length and the same end of its footer is a slice too.
	hashedBytes = 4 << 10
	// maxFileBytes limits the name of the input file, because all headers of a record must fit into 4 KiB.
	maxFileBytes = 1 << 10
)

// Info describes a slice.
type Info struct {
	Rows int64 // in the body
	// FirstRow is the index, from 0, that the slice's first row has in File. The output of a function that has added or
	// dropped rows keeps the value of its input.
	FirstRow int64
	File     string // the tap's file or object from which the rows descend, for messages
}

// bodyID returns the start of the mark for a body. Marks are stored, so this function must never change.
func bodyID(body []byte) string {
	return fmt.Sprintf("%d %x ", len(body), xxh3.Hash(body[max(0, len(body)-hashedBytes):]))
}

// Mark returns a copy of header that marks body as a slice.
func Mark(body []byte, header map[string]string, info Info) map[string]string {
	marked := make(map[string]string, len(header)+1)
	maps.Copy(marked, header)
	file := info.File
	if len(file) > maxFileBytes {
		file = strings.ToValidUTF8(file[len(file)-maxFileBytes:], "")
	}
	marked[Header] = fmt.Sprintf("%s%d %d %s", bodyID(body), info.Rows, info.FirstRow, file)
	return marked
}

// Of returns the description of a slice. ok is false if header does not mark body as one.
func Of(body []byte, header map[string]string) (_ Info, ok bool) {
	if header == nil || header[Header] == "" {
		return Info{}, false
	}
	rest, isOwn := strings.CutPrefix(header[Header], bodyID(body))
	fields := strings.SplitN(rest, " ", 3)
	if !isOwn || len(fields) < 3 {
		return Info{}, false
	}
	rows, rowsErr := strconv.ParseUint(fields[0], 10, 63)
	firstRow, firstRowErr := strconv.ParseUint(fields[1], 10, 63)
	if rowsErr != nil || firstRowErr != nil {
		return Info{}, false
	}
	return Info{Rows: int64(rows), FirstRow: int64(firstRow), File: fields[2]}, true
}

// IsMarked reports whether header marks body as a slice.
func IsMarked(body []byte, header map[string]string) bool {
	if header == nil { // This case is inlined, and is the usual one for lines.
		return false
	}
	_, ok := Of(body, header)
	return ok
}

// Unmark returns header without the mark. It does not modify header.
func Unmark(header map[string]string) map[string]string {
	if header[Header] == "" {
		return header
	}
	header = maps.Clone(header)
	delete(header, Header)
	return header
}

// String names the rows for a message, counting from 1, as in "rows 1 to 256 of in.parquet".
func (i Info) String() string {
	if i.Rows == 1 {
		return fmt.Sprintf("row %d of %s", i.FirstRow+1, i.File)
	}
	return fmt.Sprintf("rows %d to %d of %s", i.FirstRow+1, i.FirstRow+i.Rows, i.File)
}

// IsLarge reports whether a slice with the given rows and compressed bytes is worth a row group of its own. Smaller row
// groups compress noticeably worse, and enlarge the footer.
func IsLarge(rows, bytes int64) bool {
	const minRows, minBytes = 16 << 10, 1 << 20
	return rows >= minRows || bytes >= minBytes
}
