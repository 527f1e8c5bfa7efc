package file

// This file gives the file or object of a single record the format that the sink's name states.

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"

	"weir/internal/base/fileformat"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/file/write"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/stream"
)

const (
	// headBytes is how much of a file shows whether it has JSON.
	headBytes = 1 << 10
	// maxConvertedBytes limits a file whose rows are converted, which happens in memory.
	maxConvertedBytes = 256 << 20
)

// RecordEncoder returns the encoder of a sink that names each record by a template, or nil if the template states no format
// that needs one. Content that already has the format stays as it is. The sink itself compresses a file that travels by reference.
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
			if r, err = loadIfRows(ctx, format, r); err != nil || fileref.In(r.Header) {
				return r, err
			}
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
	return format.IsDelimited() && jsonObjectsPattern.Match(jsonl.Trim(content[:min(len(content), headBytes)]))
}

var jsonObjectsPattern = regexp.MustCompile(`^(\[\s*)?\{`)

// loadIfRows replaces a reference by its content if that must be converted to have a format.
func loadIfRows(ctx context.Context, format fileformat.Format, r stream.Record) (stream.Record, error) {
	if format != fileformat.Parquet && !format.IsDelimited() {
		return r, nil
	}
	scope, head := largefile.ScopeOf(ctx), new(headWriter)
	if err := scope.CopyTo(ctx, r.Header, head); err != nil && len(head.bytes) < headBytes {
		return r, err
	}
	if !needsRows(format, head.bytes) {
		return r, nil
	}
	size := fileref.Size(r.Header, r.Body)
	if size > maxConvertedBytes {
		return r, stream.Poison(fmt.Errorf("%s is not in the format of the sink's name, and has more than %d MiB: "+
			"to convert it, remove records: file, and write to a file sink with {input}", fileref.Describe(r.Header), maxConvertedBytes>>20))
	}
	content := bytes.NewBuffer(make([]byte, 0, size))
	if err := scope.CopyTo(ctx, r.Header, content); err != nil {
		return r, err
	}
	r.Body, r.Header = content.Bytes(), maps.Clone(r.Header)
	delete(r.Header, fileref.Header)
	return r, nil
}

// headWriter keeps the first headBytes of a file, and then ends the copy with an error.
type headWriter struct{ bytes []byte }

func (w *headWriter) Write(p []byte) (int, error) {
	n := min(len(p), headBytes-len(w.bytes))
	if w.bytes = append(w.bytes, p[:n]...); n < len(p) {
		return n, io.ErrShortWrite
	}
	return n, nil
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
