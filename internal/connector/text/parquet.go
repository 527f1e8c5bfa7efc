package text

import (
	"bytes"
	"io"

	"weir/internal/fieldprune"
)

// Package parquet reads the rows. This file has what all taps must know of the format.

// parquetFormat begins with the header of a page or with the footer, which both have an integer first, or with padding, the length
// of an encrypted part, or the name of a cipher.
var parquetFormat = format{name: "Parquet", magic: []string{"PAR1\x15", "PAR1\x00", "PAR1???\x00", "PARE\x15", "PARE\x1c", "PARE???\x00"}}

// IsParquet reports whether a file begins as Parquet does, or was cut short after the magic.
func IsParquet(f io.ReaderAt) bool {
	var head [formatBytes]byte
	n, _ := f.ReadAt(head[:], 0) // The next read repeats an error.
	format := formatOf(head[:n])
	return format != nil && format.name == parquetFormat.name || string(head[:n]) == "PAR1"
}

// parquetInStream is the error of Parquet that comes where nobody can seek.
func parquetInStream(name string) error {
	return BadDataErrorf("%s has Parquet data, which is read from its end: give it as a plain file to a tap of file, glob or s3", name)
}

// RejectCompressedParquet returns an error if the decompressed text of a file begins as Parquet.
func RejectCompressedParquet(name string, head []byte) error {
	if IsParquet(bytes.NewReader(head)) {
		return parquetInStream(name)
	}
	return nil
}

// CheckParquet returns an error if a file is Parquet and the settings are for text, or the other way round.
func CheckParquet(c Config, name string, is bool) error {
	switch {
	case is && (c.CSV || c.Events != nil || c.JSONPath != ""):
		return BadDataErrorf("%s is Parquet, whose rows become JSON by themselves: leave csv, json, format and multiline out", name)
	case is && c.Encoding != "":
		return BadDataErrorf("%s is Parquet, whose text is always UTF-8: leave encoding out", name)
	case !is && len(c.Columns) > 0:
		return BadDataErrorf("%s is no Parquet file, and its tap has columns: choose the fields with jq instead", name)
	}
	return nil
}

// WithReadColumns returns the settings of a tap that decodes only these columns of Parquet files while a gate is open. Its positions are
// valid only with that gate. Each of its blocks must be from one file, which it reads from the start.
func WithReadColumns(c Config, columns prune.Columns) Config {
	c.columns = columns
	return c
}

// ReadColumns returns the argument of WithReadColumns, or the zero value.
func ReadColumns(c Config) prune.Columns { return c.columns }

// numberable returns how many bytes of a block are its first fieldprune.MaxNumberedLines lines.
func numberable(block []byte) (n int) {
	for left := prune.MaxNumberedLines; left > 0 && n < len(block); {
		end := min(len(block), n+left) // So many bytes cannot have more lines.
		left -= bytes.Count(block[n:end], newline)
		n = end
	}
	return n
}

// WithRowGroupRange returns the settings for the row groups that begin in a range of a file's bytes.
func WithRowGroupRange(c Config, first, end int64) Config {
	c.groups = [2]int64{first, end}
	return c
}

// RowGroupRange returns the range of WithRowGroupRange, or zeros.
func RowGroupRange(c Config) (first, end int64) { return c.groups[0], c.groups[1] }
