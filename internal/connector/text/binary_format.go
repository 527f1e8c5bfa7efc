package text

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/jsonl"
)

// This file recognizes input that must not be split into lines, such as compressed data and archives, so that a tap
// fails with a helpful message instead of emitting garbage.

// A binaryFormat is a non-text file format that is recognized by its magic number.
type binaryFormat struct {
	name           string
	magic          []string // the possible prefixes of a file; '?' matches any byte
	extractCommand string   // a command that prints the text in such a file; for Arrow, the Python function that opens it
	canDecompress  bool     // File taps decompress this format themselves.
}

// maxMagicBytes is how many leading bytes are needed to identify a format, except for tar, whose magic number follows a file's name
// and attributes.
const maxMagicBytes, tarMagicOffset = 10, 257

const arrowName = "Arrow"

var binaryFormats = []binaryFormat{
	{"gzip", []string{"\x1f\x8b\x08"}, "gzip -dc", true},
	{"zstd", []string{"\x28\xb5\x2f\xfd", "P*M\x18"}, "zstd -dc", true}, // The second prefix is the metadata frame that the tool pzstd writes first.
	{"xz", []string{"\xfd\x37zXZ\x00"}, "xz -dc", false},
	{"lzma", []string{"]\x00\x00??\xff\xff\xff\xff"}, "xz -dc", false},
	{"bzip2", []string{"BZh?1AY&SY", "BZh?\x17rE8P\x90"}, "bzip2 -dc", false},
	{"zip", []string{"PK\x03\x04", "PK\x05\x06", "PK\x07\x08"}, "unzip -p", false},
	{"lz4", []string{"\x04\x22M\x18", "\x02\x21L\x18"}, "lz4 -dc", false},
	{"lzip", []string{"LZIP\x01"}, "lzip -dc", false},
	{"7z", []string{"\x37z\xbc\xaf\x27\x1c"}, "7z x -so", false},
	{"compress", []string{"\x1f\x9d\x90"}, "gzip -dc", false},
	parquetFormat,
	{arrowName, []string{"ARROW1\x00\x00"}, "pyarrow.ipc.open_file", false},
	// A stream starts with a marker, the size of its schema, and the small offset of that schema's root.
	{arrowName, []string{"\xff\xff\xff\xff???\x00?\x00"}, "pyarrow.ipc.open_stream", false},
	{"tar", []string{strings.Repeat("?", tarMagicOffset) + "ustar\x00", strings.Repeat("?", tarMagicOffset) + "ustar  \x00"}, "tar -xOf", false},
}

// detectBinaryFormat returns the format of data that starts with head, or nil if none of binaryFormats matches.
func detectBinaryFormat(head []byte) *binaryFormat {
	matches := func(magic string) bool {
		n := 0
		for n < min(len(magic), len(head)) && (magic[n] == '?' || magic[n] == head[n]) {
			n++
		}
		return n == len(magic)
	}
	for i := range binaryFormats {
		if slices.ContainsFunc(binaryFormats[i].magic, matches) {
			return &binaryFormats[i]
		}
	}
	return nil
}

// isPartialCompressionMagic reports whether head is a prefix of the magic number of gzip or zstd.
func isPartialCompressionMagic(head []byte) bool {
	isPrefixOf := func(magic string) bool { return len(head) <= len(magic) && magic[:len(head)] == string(head) }
	return slices.ContainsFunc(binaryFormats, func(f binaryFormat) bool { return f.canDecompress && slices.ContainsFunc(f.magic, isPrefixOf) })
}

// RejectUnsupportedFormat returns a *FormatError if f is in a binary format that taps cannot decompress. It returns nil
// for a pipe, whose first bytes cannot be inspected with ReadAt. checkIsText checks those when they are read.
func RejectUnsupportedFormat(f InputFile) error {
	var head [tarMagicOffset + maxMagicBytes]byte
	n, _ := f.ReadAt(head[:], 0) // The next read will hit and report any error.
	if format := detectBinaryFormat(head[:n]); format != nil && !format.canDecompress {
		return &FormatError{f.Name(), format}
	}
	return nil
}

// checkIsText rejects a partition whose first bytes show that it is not line-oriented text. It covers inputs such as
// pipes, which cannot be inspected before they are read.
func (r *Reader) checkIsText(head []byte) error {
	if len(head) == 0 {
		return nil
	}
	name, _ := r.src.Location()
	return rejectBinary(name, head, r.allowsBinary)
}

// rejectBinary returns an error if head starts with a UTF-16 byte order mark or, unless allowsBinary is set, with the
// magic number of a binary format.
func rejectBinary(name string, head []byte, allowsBinary bool) error {
	if HasUTF16BOM(head) {
		return &EncodingError{name}
	}
	if format := detectBinaryFormat(head); format != nil && !allowsBinary {
		if format.name == parquetFormat.name {
			return unseekableParquetError(name)
		} else if format.name == arrowName {
			return &FormatError{name, format}
		}
		return BadDataErrorf("%s has %s data, not lines: decompress it first, as with %s", name, format.name, format.extractCommand)
	}
	return nil
}

// FormatError reports a file in a format that the tap cannot decompress.
type FormatError struct {
	file string
	*binaryFormat
}

func (e *FormatError) Error() string {
	if e.name == parquetFormat.name {
		return unseekableParquetError(e.file).Error()
	}
	if e.name == arrowName {
		return fmt.Sprintf(`%s has Arrow data, which weir does not read: convert it to Parquet, as with `+
			`pyarrow.parquet.write_table(%s(PATH).read_all(), "out.parquet"), or set records: file`, e.file, e.extractCommand)
	}
	text := fmt.Sprintf("%s has %s data, and weir decompresses only gzip and zstd: read it with tap: {sh: '%s PATH'}, or set records: file",
		e.file, e.name, e.extractCommand)
	if e.name == "zip" {
		text += "; if it is a workbook, save the sheet as CSV"
	}
	return text
}

// ExitCode returns EX_DATAERR from sysexits.h.
func (e *FormatError) ExitCode() int { return 65 }

// checkIsJSONLines rejects a file that should be JSON Lines but does not start that way. Without this check every line
// of the file would become a dead letter. pending is the buffered text. If the tap converts its input to JSON Lines, as
// it can for a JSON array, pending is the result of that conversion.
func (r *Reader) checkIsJSONLines(pending []byte) error {
	if !r.expectsJSON && r.decoder == nil || len(pending) == 0 {
		return nil
	}
	name, offset := r.src.Location()
	if offset != 0 {
		return nil
	}
	// A file whose lines are transcoded one by one is not converted, unless the tap has a path.
	if r.decoder != nil && ReadsJSONFileRows(r.decoder.cfg, name) && jsonl.LayoutOfFile(pending) != jsonl.Lines {
		return BadDataErrorf("%s is not JSON Lines, and its tap has encoding: add json: '.[]' for the elements of an array, or json: '.'", name)
	} else if !r.expectsJSON {
		return nil
	}
	// An unbounded tap that has already read something (bytesBefore) gets here when a rotated log starts a new file. Unless
	// the source can skip that file, an error would stop the tap. The file is therefore accepted, and its lines become
	// dead letters.
	if _, canSkipFile := r.src.(FileSkipper); r.unbounded && !canSkipFile && r.bytesBefore > 0 {
		return nil
	}
	if problem := jsonl.DiagnoseInput(pending); problem != "" {
		return BadDataErrorf("%s %s", name, problem)
	}
	// r.rule holds the framing settings. Reject a JSON array whose first line alone exceeds the maximum record size.
	if limit := r.rule.RecordMax; len(pending) > limit && jsonl.IsArrayOfObjects(pending) && bytes.IndexByte(pending[:limit+1], '\n') < 0 {
		return BadDataErrorf("%s is a JSON array of more than %d bytes, not JSON Lines: read its elements by json: '.[]' on the tap", name, limit)
	}
	return nil
}
