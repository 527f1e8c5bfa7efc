package text

import (
	"bytes"
	"io"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/record/fieldprune"
)

// This file holds what every text tap must know about Parquet: how to recognize it, and which settings apply to it.
// Package parquet decodes the rows.

// parquetFormat recognizes a Parquet file by its first bytes, where ? matches any byte. The magic number is "PAR1", or
// "PARE" for an encrypted file. Text could start with those letters too, so the patterns include what Parquet writes next.
// That is usually a page header or the footer, both of which start with an integer field (\x15). It may also be padding,
// the length of an encrypted part, or the name of a cipher.
var parquetFormat = binaryFormat{name: "Parquet", magic: []string{"PAR1\x15", "PAR1\x00", "PAR1???\x00", "PARE\x15", "PARE\x1c", "PARE???\x00"}}

// IsParquet reports whether a file starts like Parquet, or was truncated right after the magic number.
func IsParquet(f io.ReaderAt) bool {
	var head [maxMagicBytes]byte
	n, _ := f.ReadAt(head[:], 0) // The next read will hit and report any error.
	format := detectBinaryFormat(head[:n])
	return format != nil && format.name == parquetFormat.name || string(head[:n]) == "PAR1"
}

// unseekableParquetError returns the error for Parquet data in an input that does not support seeking.
func unseekableParquetError(name string) error {
	return BadDataErrorf("%s has Parquet data, which is read from its end: give it as a plain file to a tap of file, glob or s3", name)
}

// RejectCompressedParquet returns an error if head, the start of a file's decompressed content, is Parquet.
func RejectCompressedParquet(name string, head []byte) error {
	if IsParquet(bytes.NewReader(head)) {
		return unseekableParquetError(name)
	}
	return nil
}

// WithCSVFilesRejected returns c for a tap that must not pass on the lines of a file that is named as CSV.
func WithCSVFilesRejected(c Config) Config {
	c.rejectsCSVFiles = true
	return c
}

// CheckParquet returns an error if a file is Parquet and the settings are for text, or the other way around. It also
// rejects a file that the tap would not read in the format of its name.
func CheckParquet(c Config, name string, isParquet bool) error {
	switch {
	// c.Events is set if the tap joins or parses log lines, with the key "multiline" or "format".
	case isParquet && (c.CSV || c.Events != nil || c.JSONPath != ""):
		return BadDataErrorf("%s is Parquet, whose rows become JSON by themselves: leave csv, json, format and multiline out", name)
	case isParquet && c.Encoding != "" && !strings.EqualFold(c.Encoding, "utf-8"):
		return BadDataErrorf("%s is Parquet, whose text is always UTF-8: remove encoding", name)
	case !isParquet && c.sliceRows > 0:
		return BadDataErrorf("%s is not a Parquet file, and its tap has records: table: convert the file to Parquet, or remove that key", name)
	case !isParquet && !c.CSV && len(c.Columns) > 0:
		return BadDataErrorf("%s is not a Parquet file, and its tap has columns: choose the fields with jq instead, or add csv: true", name)
	case isParquet, c.Files, c.Raw:
	case fileformat.Of(name) == fileformat.Parquet && fileformat.Compression(name) == "":
		return BadDataErrorf("%s is named as Parquet, but is not a Parquet file: rename it, or exclude it", name)
	case fileformat.Of(name).IsDelimited() && c.rejectsCSVFiles:
		return BadDataErrorf("%s is named as CSV, unlike the tap's path: write csv: true on the tap to read its rows, or csv: false for its lines", name)
	}
	return nil
}

// WithReadColumns returns c configured to prune Parquet files, which means that the tap decodes only the given columns.
// columns.Gate is a switch that turns pruning off for good when something needs complete rows, such as a new edge.
//
// The tap converts rows to JSON text, and its positions are offsets in that text. Pruning shortens the text, so a position
// is meaningful only if it is known which rows were pruned. columns.Gate records that too, for each file, and the tap's
// positions are therefore valid only with the same Gate. In addition, each block must come from a single file, and each
// file must be read from its start.
func WithReadColumns(c Config, columns fieldprune.Columns) Config {
	c.readColumns = columns
	return c
}

// ReadColumns returns the value that was passed to WithReadColumns, or the zero value.
func ReadColumns(c Config) fieldprune.Columns { return c.readColumns }

// prunedBlockLen returns how many bytes of block may be sent as one pruned block: its first fieldprune.MaxNumberedLines
// lines.
//
// The number of lines is limited because an error message cannot quote a pruned line in full, and gives its number within
// the block instead. To keep those numbers right, a step that drops lines passes on a bitmap of the remaining ones. That
// bitmap must fit into a record header.
func prunedBlockLen(block []byte) (n int) {
	for linesLeft := fieldprune.MaxNumberedLines; linesLeft > 0 && n < len(block); {
		end := min(len(block), n+linesLeft) // A line has at least one byte, so this cannot overshoot.
		linesLeft -= bytes.Count(block[n:end], newline)
		n = end
	}
	return n
}

// WithRowGroupRange returns c restricted to the row groups that start within the byte range [first, end) of a file.
func WithRowGroupRange(c Config, first, end int64) Config {
	c.rowGroupRange = [2]int64{first, end}
	return c
}

// RowGroupRange returns the range that was passed to WithRowGroupRange, or zeros.
func RowGroupRange(c Config) (first, end int64) { return c.rowGroupRange[0], c.rowGroupRange[1] }
