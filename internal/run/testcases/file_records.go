package testcases

import (
	"cmp"
	"context"
	"maps"
	"strings"

	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/stream"
)

// mockOutputName names the file of a mocked role with `output: files`, if its input has no name.
const mockOutputName = "output"

// fileContent returns the content of a record that is a file of any size.
func fileContent(ctx context.Context, r *stream.Record) (string, error) {
	if !fileref.In(r.Header) {
		return string(r.Body), nil
	}
	var content strings.Builder
	err := largefile.ScopeOf(ctx).CopyTo(ctx, r.Header, &content)
	return content.String(), err
}

// replyHeader returns the headers for a mock's reply to a record. With emitsFile, the reply is one file.
func replyHeader(input map[string]string, emitsFile bool) map[string]string {
	if !emitsFile && !fileref.In(input) {
		return input
	}
	header := map[string]string{stream.HeaderRecord: stream.RecordFile, fileref.HeaderDir: "."}
	maps.Copy(header, input)
	header[fileref.HeaderName] = cmp.Or(input[fileref.HeaderName], mockOutputName)
	delete(header, fileref.Header)
	return header
}
