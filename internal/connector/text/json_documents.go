package text

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"

	"weir/internal/base/jsonl"
)

// A readFunc is like the Read method of an io.Reader, but takes a context. It returns ErrNextFile between two files.
type readFunc func(ctx context.Context, p []byte) (int, error)

// readerFunc adapts a function to io.Reader.
type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// convertsJSON reports whether the tap converts other JSON layouts, such as pretty-printed documents, to JSON Lines.
// The tap also has to convert if it adds Hive partition columns, which are fields taken from directories named
// key=value in a file's path. Nothing is converted if the tap reads CSV, makes one record of each file (Files), or
// joins log lines into multi-line events (Events).
func (c Config) convertsJSON() bool {
	return (c.JSON || c.JSONPath != "" || c.hive != nil && c.hive.addsColumns) && !c.CSV && !c.Files && c.Events == nil
}

// CanStartAtAnyLine reports whether the settings allow a reader to start after any newline byte, so that a file can be
// divided into ranges. With other settings, such a byte may be inside a CSV row, a log event, a JSON document or a
// UTF-16 character.
func CanStartAtAnyLine(c Config) bool {
	return !c.CSV && !c.Files && c.Events == nil && c.JSONPath == "" && c.Encoding == ""
}

// WithJSONConversion returns a FileDecoder that converts f to JSON Lines and adds any Hive partition columns. A
// FileDecoder reads a file through two optional stages: decompression, and then a converter. decompressor has only the
// first stage, and is nil for an uncompressed file. It is returned unchanged if f needs no conversion.
func WithJSONConversion(f InputFile, decompressor *FileDecoder, c Config) *FileDecoder {
	return withHiveColumns(f, withDocumentSplitting(f, decompressor, c), c)
}

// withDocumentSplitting adds the conversion to JSON Lines on top of decompressor, if f needs it.
func withDocumentSplitting(f InputFile, decompressor *FileDecoder, c Config) *FileDecoder {
	// DecodesLines means that the file is not UTF-8, and that the line reader decodes it. That reader maps each line back
	// to offsets in the undecoded file, so lines cannot be rewritten.
	if !c.convertsJSON() || DecodesLines(c) || decompressor == nil && c.JSONPath == "" && !needsDocumentSplit(f) {
		return decompressor
	}
	dec := decompressor
	if dec == nil {
		dec = newFileDecoder(f, f.Name(), "")
		dec.decompressed = dec.input
	}
	decompress := func(_ context.Context, p []byte) (int, error) { return dec.readDecompressed(p) }
	converter := &jsonLinesConverter{cfg: c, name: f.Name(), readInput: withCharsetDecoding(c, f.Name(), decompress)}
	dec.converter = readerFunc(func(p []byte) (int, error) { return converter.read(context.Background(), p) })
	return dec
}

// needsDocumentSplit reports whether a file holds JSON documents that are not one per line. If the file is already JSON
// Lines, it reads little more than the first line.
func needsDocumentSplit(f io.ReaderAt) bool {
	for size := sniffBytes; ; size *= 4 {
		head := make([]byte, size)
		n, _ := f.ReadAt(head, 0) // The next read will hit and report any error.
		if needsSplit, certain := jsonl.NeedsSplit(head[:n]); certain || n < size {
			return needsSplit
		}
	}
}

// A jsonLinesConverter rewrites a stream of JSON as JSON Lines, so that the line reader can make a record of each
// document. With a JSONPath it emits the values at that path. Without one, it inspects the start of the stream and
// passes through any text that needs no conversion.
type jsonLinesConverter struct {
	cfg       Config
	name      string
	readInput readFunc

	formatKnown bool
	splitter    *jsonl.Splitter // nil if the text is passed through
	head        []byte          // everything read before the format is known
	out         bytes.Buffer
	err         error // returned once out is drained
}

// read is a readFunc that returns the converted text. The format is detected again for each file.
func (d *jsonLinesConverter) read(ctx context.Context, p []byte) (n int, err error) {
	for d.out.Len() == 0 && d.err == nil && (!d.formatKnown || d.splitter != nil) {
		if err := d.convertChunk(ctx, p); err != nil {
			return 0, err
		}
	}
	switch {
	case d.out.Len() > 0:
		return d.out.Read(p)
	case d.err != nil:
		err = d.err
	default:
		n, err = d.readInput(ctx, p)
	}
	if errors.Is(err, ErrNextFile) {
		*d = jsonLinesConverter{cfg: d.cfg, name: d.name, readInput: d.readInput}
	}
	return n, err
}

// convertChunk reads once into scratch and converts the result. It returns an error only if ctx interrupted the read,
// and stores other errors in d.err.
func (d *jsonLinesConverter) convertChunk(ctx context.Context, scratch []byte) error {
	n, err := d.readInput(ctx, scratch)
	if isInterrupted(ctx, err) {
		return err
	}
	d.err = err
	chunk := scratch[:n]
	if !d.formatKnown {
		d.head = append(d.head, chunk...)
		if d.detectFormat(); !d.formatKnown {
			return nil
		}
		chunk = d.head
		d.head = nil
	}
	if d.splitter == nil {
		d.out = *bytes.NewBuffer(chunk)
		return nil
	}
	d.out.Reset()
	lines, splitErr := d.splitter.Append(d.out.AvailableBuffer(), chunk)
	if splitErr == nil && err == io.EOF {
		lines, splitErr = d.splitter.Finish(lines)
	}
	d.out = *bytes.NewBuffer(lines)
	if splitErr != nil {
		d.err = BadDataErrorf("%s %w", d.name, splitErr)
	}
	return nil
}

// detectFormat decides whether the stream must be split into documents, provided that d.head is long enough to tell.
func (d *jsonLinesConverter) detectFormat() {
	needsSplit, certain := true, true
	if d.cfg.JSONPath == "" {
		needsSplit, certain = jsonl.NeedsSplit(d.head)
	} else if err := rejectBinary(d.name, d.head, false); err != nil {
		needsSplit = false
		d.head = nil
		d.err = err
	}
	d.formatKnown = certain || d.err != nil
	if needsSplit {
		path, _ := jsonl.ParsePath(cmp.Or(d.cfg.JSONPath, ".")) // Config.Validate has checked the path.
		d.splitter = jsonl.NewSplitter(path, MaxRecordBytes(d.cfg))
	}
}

// isInterrupted reports whether a read failed only because its context is done, in which case a later read may succeed.
func isInterrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil && errors.Is(err, context.Cause(ctx))
}
