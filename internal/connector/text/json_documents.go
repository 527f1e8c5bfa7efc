package text

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"

	"weir/internal/base/fileformat"
	"weir/internal/base/jsonl"
)

// A readFunc is like the Read method of an io.Reader, but takes a context. It returns ErrNextFile between two files.
type readFunc func(ctx context.Context, p []byte) (int, error)

// readerAdapter turns a function into an io.Reader.
type readerAdapter func(p []byte) (int, error)

func (f readerAdapter) Read(p []byte) (int, error) { return f(p) }

// convertsJSON reports whether the tap converts other JSON layouts, such as pretty-printed documents, to JSON Lines.
// The tap also has to convert if it adds Hive partition columns, which are fields taken from directories named
// key=value in a file's path. Nothing is converted if the tap reads CSV, makes one record of each file (Files), or
// joins log lines into multi-line events (Events).
func (c Config) convertsJSON() bool {
	return (c.JSON || c.JSONPath != "" || c.hive != nil && c.hive.addsColumns) && !c.CSV && !c.Files && c.Events == nil
}

// WithJSONFileRows returns c for a tap whose next roles do or do not need rows. If they do, a file that is named as JSON and is one
// array gives its elements.
func WithJSONFileRows(c Config, needsRows bool) Config {
	c.needsJSONFileRows = needsRows
	return c
}

// ReadsJSONFileRows reports whether WithJSONFileRows applies to the file with the given name.
func ReadsJSONFileRows(c Config, name string) bool {
	isParsedOtherwise := c.CSV || c.Files || c.Events != nil || c.JSONPath != ""
	return c.needsJSONFileRows && !isParsedOtherwise && fileformat.Of(name) == fileformat.JSON
}

// CanStartAtAnyLine reports whether the settings allow a reader to start after any newline byte, so that a file can be
// divided into ranges. With other settings, such a byte may be inside a CSV row, a log event, a JSON document or a
// UTF-16 character.
func CanStartAtAnyLine(c Config) bool {
	return !c.CSV && !c.Files && c.Events == nil && c.JSONPath == "" && c.Encoding == ""
}

// WithJSONConversion returns a FileDecoder that converts f to JSON Lines and adds any Hive partition columns. A
// FileDecoder reads a file through two optional stages: decompression, and then a converter. base is the FileDecoder
// that decompresses f, or nil if f is not compressed. If f needs no conversion, base is returned unchanged. A log that
// becomes events is not JSON yet, and only gets its line ends converted.
func WithJSONConversion(f InputFile, base *FileDecoder, c Config) *FileDecoder {
	if c.Events != nil && !IsUTF16(c) {
		base = withCRConversion(f, base)
	}
	return withHiveColumns(f, withDocumentSplitting(f, base, c), c)
}

// withDocumentSplitting adds the conversion to JSON Lines on top of base, if f needs it.
func withDocumentSplitting(f InputFile, base *FileDecoder, c Config) *FileDecoder {
	// If the file is not UTF-8, the reader that splits it into lines may transcode them one by one (DecodesLines). That
	// reader must know each line's offset in the original file, so the lines cannot be rewritten here.
	isJSONFile := ReadsJSONFileRows(c, f.Name())
	if !c.convertsJSON() && !isJSONFile || DecodesLines(c) || base == nil && c.JSONPath == "" && !needsDocumentSplit(f, isJSONFile) {
		return base
	}
	dec := base
	if dec == nil {
		dec = newFileDecoder(f, f.Name(), "")
		dec.decompressed = dec.input // The file is not compressed, so the first stage passes its bytes through.
	}
	decompress := func(_ context.Context, p []byte) (int, error) { return dec.readDecompressed(p) }
	converter := &jsonLinesConverter{cfg: c, name: f.Name(), isJSONFile: isJSONFile, readInput: withCharsetDecoding(c, f.Name(), decompress)}
	dec.converter = readerAdapter(func(p []byte) (int, error) { return converter.read(context.Background(), p) })
	return dec
}

// needsDocumentSplit reports whether a file holds JSON documents that are not one per line. If the file is already JSON
// Lines, it reads little more than the first line, unless isJSONFile is set.
func needsDocumentSplit(f io.ReaderAt, isJSONFile bool) bool {
	if isJSONFile {
		head := make([]byte, jsonl.HeadBytes)
		n, _ := f.ReadAt(head, 0) // The next read will hit and report any error.
		return jsonl.LayoutOfFile(head[:n]) != jsonl.Lines
	}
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
	cfg        Config
	name       string
	readInput  readFunc
	isJSONFile bool // the result of ReadsJSONFileRows for the only file

	formatKnown bool
	splitter    *jsonl.Splitter // nil if the text is passed through
	head        []byte          // everything read before the format is known
	out         bytes.Buffer
	err         error // returned once out is empty
}

// read is a readFunc that returns the converted text. The format is detected again for each file.
func (c *jsonLinesConverter) read(ctx context.Context, p []byte) (n int, err error) {
	for c.out.Len() == 0 && c.err == nil && (!c.formatKnown || c.splitter != nil) {
		if err := c.convertChunk(ctx, p); err != nil {
			return 0, err
		}
	}
	switch {
	case c.out.Len() > 0:
		return c.out.Read(p)
	case c.err != nil:
		err = c.err
	default:
		n, err = c.readInput(ctx, p)
	}
	if errors.Is(err, ErrNextFile) {
		*c = jsonLinesConverter{cfg: c.cfg, name: c.name, readInput: c.readInput}
	}
	return n, err
}

// convertChunk reads once into scratch and converts the result. It returns an error only if ctx interrupted the read,
// and stores other errors in c.err.
func (c *jsonLinesConverter) convertChunk(ctx context.Context, scratch []byte) error {
	n, err := c.readInput(ctx, scratch)
	if isInterrupted(ctx, err) {
		return err
	}
	c.err = err
	chunk := scratch[:n]
	if !c.formatKnown {
		c.head = append(c.head, chunk...)
		if c.detectFormat(); !c.formatKnown {
			return nil
		}
		chunk = c.head
		c.head = nil
	}
	if c.splitter == nil {
		c.out = *bytes.NewBuffer(chunk)
		return nil
	}
	c.out.Reset()
	lines, splitErr := c.splitter.Append(c.out.AvailableBuffer(), chunk)
	if splitErr == nil && err == io.EOF {
		lines, splitErr = c.splitter.Finish(lines)
	}
	c.out = *bytes.NewBuffer(lines)
	if splitErr != nil {
		c.err = BadDataErrorf("%s %w", c.name, splitErr)
	}
	return nil
}

// detectFormat decides whether the stream must be split into documents, provided that c.head is long enough to tell.
func (c *jsonLinesConverter) detectFormat() {
	needsSplit, certain := true, true
	if c.isJSONFile {
		if len(c.head) < jsonl.HeadBytes && c.err == nil {
			return
		}
		layout := jsonl.LayoutOfFile(c.head)
		if needsSplit = layout == jsonl.Documents; layout == jsonl.Elements {
			c.splitter = jsonl.NewElementSplitter(MaxRecordBytes(c.cfg))
		}
	} else if c.cfg.JSONPath == "" {
		needsSplit, certain = jsonl.NeedsSplit(c.head)
	} else if err := rejectBinary(c.name, c.head, false); err != nil { // Fails for UTF-16 text and for known binary formats.
		needsSplit = false
		c.head = nil
		c.err = err
	}
	c.formatKnown = certain || c.err != nil
	if needsSplit {
		path, _ := jsonl.ParsePath(cmp.Or(c.cfg.JSONPath, ".")) // Config.Validate has checked the path.
		c.splitter = jsonl.NewSplitter(path, MaxRecordBytes(c.cfg))
	}
}

// isInterrupted reports whether a read failed only because its context is done, in which case a later read may succeed.
func isInterrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil && errors.Is(err, context.Cause(ctx))
}
