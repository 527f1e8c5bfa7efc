// Package fileformat has the one table of the formats that a file's name can state. Every tap and sink of files or objects
// honours that format, or fails. The package does no I/O.
package fileformat

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// A Format says what a file holds once it is decompressed.
type Format int

// The formats. A name of any other extension is Unknown, and its file is read and written as lines.
const (
	Unknown Format = iota
	Text
	JSON
	JSONLines
	CSV
	TSV
	Parquet
	// Database and Foreign are well-known formats that a sink of files cannot write.
	Database
	Foreign
)

var formatByExtension = map[string]Format{
	".txt": Text, ".log": Text, ".json": JSON, ".jsonl": JSONLines, ".ndjson": JSONLines, ".csv": CSV, ".tsv": TSV, ".parquet": Parquet,

	".db": Database, ".sqlite": Database, ".sqlite3": Database,

	".xlsx": Foreign, ".xls": Foreign, ".ods": Foreign, ".arrow": Foreign, ".feather": Foreign, ".avro": Foreign, ".orc": Foreign,
	".duckdb": Foreign, ".npy": Foreign, ".npz": Foreign, ".pkl": Foreign, ".h5": Foreign,
	".zip": Foreign, ".tar": Foreign, ".tgz": Foreign, ".7z": Foreign,
	".xz": Foreign, ".lzma": Foreign, ".bz2": Foreign, ".lz4": Foreign, ".br": Foreign,
}

// The compressions that weir reads and writes.
const (
	Gzip = "gzip"
	Zstd = "zstd"
)

var compressionByExtension = map[string]string{".gz": Gzip, ".zst": Zstd}

// Compression returns Gzip or Zstd if a name ends in the extension of one, and otherwise "".
func Compression(name string) string { return compressionByExtension[strings.ToLower(path.Ext(name))] }

// Extension returns the extension of a name in lower case, after that of its compression is removed.
func Extension(name string) string {
	if Compression(name) != "" {
		name = strings.TrimSuffix(name, path.Ext(name))
	}
	return strings.ToLower(path.Ext(name))
}

// Of returns the format that a name states, in any letter case.
func Of(name string) Format { return formatByExtension[Extension(name)] }

// Extensions returns those of all formats, sorted.
func Extensions() []string { return slices.Sorted(maps.Keys(formatByExtension)) }

// IsDelimited reports whether f is CSV or TSV.
func (f Format) IsDelimited() bool { return f == CSV || f == TSV }

// HasRows reports whether a file of format f is a table that weir can read and write.
func (f Format) HasRows() bool { return f.IsDelimited() || f == JSONLines || f == Parquet }

// IsText reports whether a file of format f is text.
func (f Format) IsText() bool { return f == Text || f == JSON || f == JSONLines || f.IsDelimited() }
