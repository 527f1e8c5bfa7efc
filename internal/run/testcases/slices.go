package testcases

// The inputs and the mocks of a case deal in lines. This file adapts them to a pipeline with `records: table`.

import (
	"bytes"
	"context"
	"fmt"
	"os"

	"weir/internal/assemble"
	"weir/internal/base/jsonl"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/parquet"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/record/tableslice"
	"weir/node"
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
	encoding.InferSchema(lines, nil)
	buffer := encoding.NewRowBuffer()
	for _, line := range lines {
		if err := buffer.Add(line, nil); err != nil {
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
	if inputfile.IsParquet(stub.Tap.File) {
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
	for i := range b.Records {
		records, err := assemble.RecordsAsLines(b.Records[i : i+1])
		if err != nil {
			return err
		}
		if copy(b.Records[i:], records) == 0 { // The slice has no rows.
			b.Records[i].Body = nil
		}
	}
	return m.Handler.Handle(ctx, b)
}

// withSlicesForLines lets a function that takes slices follow a mock, whose replies are lines.
func withSlicesForLines(p *plan.Plan, role node.Role) node.Role {
	if p.EmitsSlices(role.Name) {
		role.Handler = slicesForLines{role.Handler}
	}
	return role
}

type slicesForLines struct{ stream.Handler }

func (s slicesForLines) Handle(ctx context.Context, b *stream.Batch) (err error) {
	for i := range b.Records {
		r := &b.Records[i]
		if tableslice.IsMarked(r.Body, r.Header) {
			continue
		}
		info := tableslice.Info{Rows: int64(stream.Lines(r.Body)), File: "the reply of a mock"}
		if r.Body, err = encodeLines(r.Body); err != nil {
			return stream.Poison(err)
		}
		r.Header = tableslice.Mark(r.Body, r.Header, info)
	}
	return s.Handler.Handle(ctx, b)
}

// Run implements stream.HandlerRunner, which the handler of a function needs in order to start its processes.
func (s slicesForLines) Run(ctx context.Context) error {
	return s.Handler.(stream.HandlerRunner).Run(ctx)
}
