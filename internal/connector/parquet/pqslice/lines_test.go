package pqslice

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"weir/internal/base/hivepath"
	"weir/internal/connector"
)

// The tests make and read their files as JSON lines, with package parquet. That imports this one, so an external test file sets
// these variables to its functions.
var (
	NewEncoding, NewInputEncoding func([]connector.Column) connector.FileEncoding
	NewSliceEncoding              func(SinkOptions) connector.SliceEncoding
	NewReader                     func(Input) Reader
)

// Input has the fields of parquet.Input that the tests use.
type Input struct {
	File      io.ReaderAt
	Name      string
	Size      int64
	Columns   []string
	Hive      []hivepath.Column
	SliceRows int
}

// Reader has the methods of parquet.Reader that the tests use.
type Reader interface {
	io.Reader
	Describe() ([]connector.InputTable, error)
}

func inferredEncoding(lines ...string) connector.FileEncoding {
	e := NewEncoding(nil)
	var first [][]byte
	for _, line := range lines {
		first = append(first, []byte(line))
	}
	e.InferSchema(first, nil)
	return e
}

func encodeFile(t testing.TB, rows connector.RowBuffer, lines ...string) []byte {
	t.Helper()
	for _, line := range lines {
		if err := rows.Add([]byte(line), nil); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	file, err := rows.Finish()
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func readLines(file []byte, columns ...string) (string, error) {
	text, err := io.ReadAll(NewReader(Input{File: bytes.NewReader(file), Name: "f", Size: int64(len(file)), Columns: columns}))
	return string(text), err
}

func wantLines(t *testing.T, file []byte, want ...string) {
	t.Helper()
	if got, err := readLines(file); err != nil || got != strings.Join(want, "\n")+"\n" {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
