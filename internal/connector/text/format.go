package text

import (
	"bytes"
	"fmt"
	"slices"

	"weir/internal/base/jsonl"
)

// Compressed data and archives must not be cut into lines.

// format is a kind of data that is no text.
type format struct {
	name     string
	magic    []string // it begins with one of these; ? is any byte
	tool     string   // prints the text in it
	unpacked bool     // a tap of files decompresses it
}

// formatBytes is how many bytes tell a format.
const formatBytes = 10

var formats = []format{
	{"gzip", []string{"\x1f\x8b\x08"}, "gzip -dc", true},
	{"zstd", []string{"\x28\xb5\x2f\xfd", "P*M\x18"}, "zstd -dc", true}, // pzstd begins with a skippable frame.
	{"xz", []string{"\xfd\x37zXZ\x00"}, "xz -dc", false},
	{"lzma", []string{"]\x00\x00??\xff\xff\xff\xff"}, "xz -dc", false},
	{"bzip2", []string{"BZh?1AY&SY", "BZh?\x17rE8P\x90"}, "bzip2 -dc", false},
	{"zip", []string{"PK\x03\x04", "PK\x05\x06", "PK\x07\x08"}, "unzip -p", false},
	{"lz4", []string{"\x04\x22M\x18", "\x02\x21L\x18"}, "lz4 -dc", false},
	{"lzip", []string{"LZIP\x01"}, "lzip -dc", false},
	{"7z", []string{"\x37z\xbc\xaf\x27\x1c"}, "7z x -so", false},
	{"compress", []string{"\x1f\x9d\x90"}, "gzip -dc", false},
	parquetFormat,
}

// formatOf returns the format of data that begins with head; nil: it is none of them.
func formatOf(head []byte) *format {
	begins := func(magic string) bool {
		n := 0
		for n < min(len(magic), len(head)) && (magic[n] == '?' || magic[n] == head[n]) {
			n++
		}
		return n == len(magic)
	}
	for i := range formats {
		if slices.ContainsFunc(formats[i].magic, begins) {
			return &formats[i]
		}
	}
	return nil
}

// beginsMagic reports whether head has nothing but first bytes of gzip or zstd.
func beginsMagic(head []byte) bool {
	begins := func(magic string) bool { return len(head) <= len(magic) && magic[:len(head)] == string(head) }
	return slices.ContainsFunc(formats, func(f format) bool { return f.unpacked && slices.ContainsFunc(f.magic, begins) })
}

// RejectUnsupportedFormat returns a FormatError if a file is in a format that no tap decompresses. A pipe passes, since nobody can look ahead in it.
func RejectUnsupportedFormat(f InputFile) error {
	var head [formatBytes]byte
	n, _ := f.ReadAt(head[:], 0) // the next read repeats an error
	if format := formatOf(head[:n]); format != nil && !format.unpacked {
		return &FormatError{f.Name(), format}
	}
	return nil
}

// checkText refuses a partition that begins with what is no text in lines. It serves the inputs in which nobody can look ahead.
func (r *Reader) checkText(head []byte) error {
	if len(head) == 0 {
		return nil
	}
	name, _ := r.src.Location()
	return refuseBinary(name, head, r.raw)
}

// refuseBinary returns an error if an input begins as UTF-16 does, or, unless it is raw, as one of the formats.
func refuseBinary(name string, head []byte, raw bool) error {
	if HasUTF16BOM(head) {
		return &EncodingError{name}
	}
	if format := formatOf(head); format != nil && !raw {
		if format.name == parquetFormat.name {
			return parquetInStream(name)
		}
		return BadDataErrorf("%s has %s data, not lines: decompress it first, as with %s", name, format.name, format.tool)
	}
	return nil
}

// FormatError says that a file is in a format that the tap does not decompress (exit 65).
type FormatError struct {
	file string
	*format
}

func (e *FormatError) Error() string {
	if e.name == parquetFormat.name {
		return parquetInStream(e.file).Error()
	}
	text := fmt.Sprintf("%s has %s data, and weir decompresses only gzip and zstd: read it by tap: {sh: '%s PATH'}, or set records: file",
		e.file, e.name, e.tool)
	if e.name == "zip" {
		text += "; if it is a workbook, save the sheet as CSV"
	}
	return text
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *FormatError) ExitCode() int { return 65 }

// checkJSON refuses a file that is no JSON Lines at its start and was not converted, where each line would become a dead letter.
func (r *Reader) checkJSON(pending []byte) error {
	if !r.json || len(pending) == 0 {
		return nil
	}
	name, offset := r.src.Location()
	if offset != 0 {
		return nil
	}
	if _, skips := r.src.(FileSkipper); r.endless && !skips && r.before > 0 {
		return nil // A rotation does not stop a stream: the lines become dead letters.
	}
	if why := jsonl.DiagnoseInput(pending); why != "" {
		return BadDataErrorf("%s %s", name, why)
	}
	if most := r.rule.RecordMax; len(pending) > most && jsonl.IsArrayOfObjects(pending) && bytes.IndexByte(pending[:most+1], '\n') < 0 {
		return BadDataErrorf("%s is a JSON array of more than %d bytes, not JSON Lines: read its elements by json: '.[]' on the tap", name, most)
	}
	return nil
}
