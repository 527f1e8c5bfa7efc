package text

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"weir/stream"
)

// A lineNumberer adds the location header, stream.HeaderAt, to records. The header gives the line number and the file at
// which a record starts, so that a step can say which input line failed.
//
// Positions hold byte offsets but no line numbers. When reading starts in the middle of a file, the preceding lines are
// therefore counted once.
type lineNumberer struct {
	workDirPrefix string            // the working directory and a slash, which is cut from the paths in headers
	header        map[string]string // reused for one record after another
	buf           []byte            // scratch space for the header's value
	decoder       *charsetDecoder   // the reader's decoder; may be nil

	path         string // the file of the last record
	headerSuffix string // what follows the line number in the header: a space and a short form of path
	nextOffset   int64  // the offset just after the last record
	nextLine     int64  // the line number at nextOffset; 0 if unknown
}

// maxHeaderPathBytes is the longest path that a header holds. A longer one is reduced to its base name, because the
// headers of a record must fit in 4 KiB together.
const maxHeaderPathBytes = 1 << 10

// A NumberedSource is a Source that reads files, and can therefore supply file names and line numbers.
type NumberedSource interface {
	// FileOfNext returns the path of the file that contains the next n bytes. It returns false if they span several
	// files or cannot be numbered.
	FileOfNext(n int) (path string, ok bool)
	// LineAt returns the line number at an offset of that file, or 0 if it cannot be determined.
	LineAt(ctx context.Context, offset int64) int64
}

func newLineNumberer(d *charsetDecoder) *lineNumberer {
	dir, _ := os.Getwd() // If this fails, names stay absolute.
	return &lineNumberer{workDirPrefix: cmp.Or(dir, ".") + "/", header: make(map[string]string, 1), decoder: d}
}

// numberRecord adds the header to out, which consists of the next n bytes of src. It fails only if ctx is done.
func (ln *lineNumberer) numberRecord(ctx context.Context, src Source, out *stream.Out, n int) error {
	_, offset := src.Location()
	var path string
	f, ok := src.(NumberedSource)
	if ok {
		if path, ok = f.FileOfNext(n); !ok {
			return nil
		}
	}
	if offset == 0 || offset != ln.nextOffset || path != ln.path {
		var line int64
		if offset == 0 {
			line = 1
		} else if f != nil && !ln.decoder.isUTF16() { // LineAt counts '\n' bytes, which is wrong for UTF-16.
			line = f.LineAt(ctx, offset)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		ln.path = path
		ln.headerSuffix = ln.formatName(path)
		ln.nextLine = line
	}
	ln.nextOffset = offset + int64(n)
	if ln.nextLine == 0 {
		return nil
	}
	ln.buf = strconv.AppendInt(ln.buf[:0], ln.nextLine, 10)
	ln.setHeader(out)
	ln.nextLine += int64(stream.Lines(out.Body))
	return nil
}

// setHeader sets the header of out to the line number in ln.buf, followed by the file name.
func (ln *lineNumberer) setHeader(out *stream.Out) {
	if out.Header == nil {
		out.Header = ln.header
	}
	ln.buf = append(ln.buf, ln.headerSuffix...)
	out.Header[stream.HeaderAt] = string(ln.buf)
}

// formatName returns the text that follows the line number in the header: a space and a short form of path.
func (ln *lineNumberer) formatName(path string) string {
	if path == "" {
		return ""
	}
	if path = strings.TrimPrefix(path, ln.workDirPrefix); len(path) > maxHeaderPathBytes {
		path = filepath.Base(path)
	}
	return " " + path
}
