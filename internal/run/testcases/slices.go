package testcases

// The inputs and the mocks of a case deal in lines. This file adapts them to a pipeline with `records: table`.

import (
	"bytes"
	"context"
	"fmt"
	"os"

	"weir/internal/assemble"
	"weir/internal/base/jsonl"
	"weir/internal/connector/file/read"
	"weir/internal/connector/parquet"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/stream"
)

// encodeLines returns a Parquet file with a row for each JSON line, and with the types that a sink would infer.
func encodeLines(text []byte) ([]byte, error) {
	var lines [][]byte
	for line := range bytes.Lines(text) {
		if !jsonl.IsBlank(line) {
			lines = append(lines, line)
		}
	}
	encoding := parquet.NewEncoding(nil)
	encoding.InferSchema(lines)
	buffer := encoding.NewRowBuffer()
	for _, line := range lines {
		if err := buffer.Add(line); err != nil {
			return nil, fmt.Errorf("records: table needs rows, but of %#.80q: %w", bytes.TrimSpace(line), err)
		}
	}
	return buffer.Finish()
}

// adaptStubToSlices gives a stub with `records: table` the settings of the real tap. Unless the stub's file is Parquet, it
// converts that to a new file in dir.
func adaptStubToSlices(stub *pipefile.Role, realRole pipefile.Role, dir string) error {
	if stub.Records != plan.Tables {
		return nil
	}
	if realRole.Tap != nil {
		stub.Rows, stub.Tap.Rows = realRole.Rows, realRole.Tap.Rows
	}
	if read.IsParquet(stub.Tap.File) {
		return nil
	}
	text, err := os.ReadFile(stub.Tap.File)
	if err != nil {
		return err
	}
	content, err := encodeLines(text)
	if err != nil {
		return err
	}
	file, err := os.CreateTemp(dir, "input-*.parquet")
	if err != nil {
		return err
	}
	defer file.Close() // The file is temporary, and is read by this process.
	stub.Tap.File = file.Name()
	_, err = file.Write(content)
	return err
}

// linesMock gives the rows of slices to a mock as lines.
type linesMock struct{ stream.Handler }

func (m linesMock) Handle(ctx context.Context, b *stream.Batch) error {
	records, err := assemble.RecordsAsLines(b.Records)
	if err != nil {
		return err
	}
	copy(b.Records, records)
	return m.Handler.Handle(ctx, b)
}
