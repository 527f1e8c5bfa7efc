package text

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"

	"weir/internal/base/jsonl"
)

// A readFunc reads as Source.Read does.
type readFunc func(ctx context.Context, p []byte) (int, error)

// readerFunc is a function as an io.Reader.
type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// readsDocuments reports whether a tap turns other forms of JSON into JSON Lines.
func (c Config) readsDocuments() bool {
	return (c.JSON || c.JSONPath != "" || c.hive != nil && c.hive.adds) && !c.CSV && !c.Files && c.Events == nil
}

// CanStartAtAnyLine reports whether the settings allow a reader to begin after any newline. That may be within a row of CSV, an event or a
// character of UTF-16.
func CanStartAtAnyLine(c Config) bool {
	return !c.CSV && !c.Files && c.Events == nil && c.JSONPath == "" && c.Encoding == ""
}

// WithJSONConversion returns an Unpacker that makes JSON Lines of a file, if that needs one. Otherwise it returns packed, which
// decompresses the file or is nil.
func WithJSONConversion(f InputFile, packed *FileDecoder, c Config) *FileDecoder {
	return withHive(f, splitDocuments(f, packed, c), c)
}

func splitDocuments(f InputFile, packed *FileDecoder, c Config) *FileDecoder {
	if !c.readsDocuments() || DecodesLines(c) || packed == nil && c.JSONPath == "" && !needsSplit(f) {
		return packed
	}
	u := packed
	if u == nil {
		u = newUnpacker(f, f.Name(), "")
		u.text = u.packed
	}
	unpack := func(_ context.Context, p []byte) (int, error) { return u.unpack(p) }
	docs := &documents{cfg: c, name: f.Name(), from: decoding(c, f.Name(), unpack)}
	u.lines = readerFunc(func(p []byte) (int, error) { return docs.read(context.Background(), p) })
	return u
}

// needsSplit is jsonl.NeedsSplit for a file. It reads little more than the first line of JSON Lines.
func needsSplit(f io.ReaderAt) bool {
	for size := sniffBytes; ; size *= 4 {
		head := make([]byte, size)
		n, _ := f.ReadAt(head, 0) // The next read repeats an error.
		if needs, sure := jsonl.NeedsSplit(head[:n]); sure || n < size {
			return needs
		}
	}
}

// documents turns a stream of JSON into JSON Lines. Without a JSONPath it passes any other text on as it is.
type documents struct {
	cfg  Config
	name string
	from readFunc

	decided  bool
	splitter *jsonl.Splitter // nil: the text is passed on
	in       []byte          // Until the form is decided, it is all that was read.
	out      bytes.Buffer
	err      error // follows out
}

func (d *documents) read(ctx context.Context, p []byte) (n int, err error) {
	for d.out.Len() == 0 && d.err == nil && (!d.decided || d.splitter != nil) {
		if err := d.convert(ctx, p); err != nil {
			return 0, err
		}
	}
	switch {
	case d.out.Len() > 0:
		return d.out.Read(p)
	case d.err != nil:
		err = d.err
	default:
		n, err = d.from(ctx, p)
	}
	if errors.Is(err, ErrNextFile) {
		*d = documents{cfg: d.cfg, name: d.name, from: d.from}
	}
	return n, err
}

// convert reads once into scratch. It returns only the error of a read that ctx has interrupted.
func (d *documents) convert(ctx context.Context, scratch []byte) error {
	n, err := d.from(ctx, scratch)
	if interrupted(ctx, err) {
		return err
	}
	d.err = err
	piece := scratch[:n]
	if !d.decided {
		d.in = append(d.in, piece...)
		if d.decide(); !d.decided {
			return nil
		}
		piece = d.in
		d.in = nil
	}
	if d.splitter == nil {
		d.out = *bytes.NewBuffer(piece)
		return nil
	}
	d.out.Reset()
	lines, wrong := d.splitter.Append(d.out.AvailableBuffer(), piece)
	if wrong == nil && err == io.EOF {
		lines, wrong = d.splitter.Finish(lines)
	}
	d.out = *bytes.NewBuffer(lines)
	if wrong != nil {
		d.err = BadDataErrorf("%s %w", d.name, wrong)
	}
	return nil
}

// decide chooses whether the stream is split, if its head tells that.
func (d *documents) decide() {
	needs, sure := true, true
	if d.cfg.JSONPath == "" {
		needs, sure = jsonl.NeedsSplit(d.in)
	} else if err := refuseBinary(d.name, d.in, false); err != nil {
		needs = false
		d.in = nil
		d.err = err
	}
	d.decided = sure || d.err != nil
	if needs {
		path, _ := jsonl.ParsePath(cmp.Or(d.cfg.JSONPath, ".")) // Validate has checked it.
		d.splitter = jsonl.NewSplitter(path, MaxRecordBytes(d.cfg))
	}
}

// interrupted reports whether a read has failed only because its context has ended, so that a later one may succeed.
func interrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil && errors.Is(err, context.Cause(ctx))
}
