package file

// This file gives the file or object of a single record the format that the sink's name states.

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/file/write"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/fileref"
	"weir/stream"
)

// RecordEncoder returns the encoder of a sink that names each record by a template, or nil if the template states no format
// that needs one. Content that already has the format stays as it is, and so does a large file that travels by reference.
func RecordEncoder(template string, env connector.SinkEnv) perrecord.Encoder {
	format := fileformat.Of(template)
	if format != fileformat.Parquet && !format.IsDelimited() && fileformat.Compression(template) == "" {
		return nil
	}
	// The options are those of a file sink that has only this name.
	env.SinkOptions = connector.SinkOptions{CSV: format.IsDelimited(), KeepsLines: format.IsDelimited(), Tabs: format == fileformat.TSV}
	env.GetsSlices = false
	cfg := NewPartitionedConfig("record"+fileformat.Extension(template), env)
	compressor := textformat.FormatOf(template, "")
	return func(ctx context.Context, r stream.Record) (_ stream.Record, err error) {
		if fileref.In(r.Header) {
			return r, nil
		}
		if needsRows(format, r.Body) {
			if r.Body, err = encodeRows(ctx, cfg, r); err != nil {
				return r, stream.Poison(err)
			}
		}
		r.Body, r.Buffers = compressor.CompressFile(r.Body), nil
		return r, nil
	}
}

// needsRows reports whether content must be converted from JSON lines to have a format.
func needsRows(format fileformat.Format, content []byte) bool {
	if format == fileformat.Parquet {
		return !bytes.HasPrefix(content, []byte(pqfile.Magic))
	}
	start := string(jsonl.Trim(content[:min(len(content), 64)]))
	return format.IsDelimited() && (strings.HasPrefix(start, "{") || strings.HasPrefix(start, "[{"))
}

// encodeRows returns a complete file with the rows of a record. It fails if any of them does not fit.
func encodeRows(ctx context.Context, cfg write.PartitionedConfig, r stream.Record) ([]byte, error) {
	encoder, err := write.NewRowEncoder(ctx, cfg, nil)
	if err != nil {
		return nil, err
	}
	rejected := make(map[stream.ID]stream.FailedLines)
	if err := encoder.Add(ctx, []stream.Record{r}, rejected); err != nil {
		return nil, err
	}
	if failed := rejected[r.ID]; len(failed) > 0 {
		return nil, failed[0].Err
	}
	encoded, err := encoder.Flush(ctx)
	if len(encoded) == 0 && err == nil {
		return encoder.Encoding().NewRowBuffer().Finish()
	}
	return slices.Concat(encoder.Header(), slices.Concat(encoded...)), err
}
