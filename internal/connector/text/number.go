package text

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"weir/internal/brokermsg"
	"weir/stream"
)

// numbering gives records the header stream.HeaderAt. Positions have no number of a line. So where reading begins within a file, the
// lines before that place are counted once.
type numbering struct {
	dir     string            // the working directory and a slash: names are relative to it
	header  map[string]string // lent to one record after the other
	text    []byte
	decoder *decoder // of the reader

	path   string // of the last record's file
	name   string // the same for people, after a blank
	offset int64  // behind that record
	line   int64  // the number of the line there; 0: it is not known
}

// pathBytesMax is the longest path in the header, in bytes: all headers of a record have 4 KiB together.
const pathBytesMax = 1 << 10

// NumberedSource is a source whose text is in files.
type NumberedSource interface {
	// FileOfNext returns the path of the file that has the next n bytes. It reports false if they are in several files, or have no number.
	FileOfNext(n int) (path string, ok bool)
	// LineAt returns the number of the line at an offset of that file, or 0 if the file does not tell.
	LineAt(ctx context.Context, offset int64) int64
}

func newNumbering(d *decoder) *numbering {
	dir, _ := os.Getwd() // without one, names are absolute
	return &numbering{dir: cmp.Or(dir, ".") + "/", header: make(map[string]string, 1), decoder: d}
}

// stamp numbers the record that is made of the next n bytes of a source. Its error is the end of ctx.
func (m *numbering) stamp(ctx context.Context, src Source, out *stream.Out, n int) error {
	_, offset := src.Location()
	var path string
	f, ok := src.(NumberedSource)
	if ok {
		if path, ok = f.FileOfNext(n); !ok {
			return nil
		}
	}
	if offset == 0 || offset != m.offset || path != m.path {
		var line int64
		if offset == 0 {
			line = 1
		} else if f != nil && !m.decoder.wide() { // A source counts newline bytes, which other characters of UTF-16 have too.
			line = f.LineAt(ctx, offset)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		m.path = path
		m.name = m.named(path)
		m.line = line
	}
	m.offset = offset + int64(n)
	if m.line == 0 {
		return nil
	}
	m.text = strconv.AppendInt(m.text[:0], m.line, 10)
	m.set(out)
	m.line += int64(stream.Lines(out.Body))
	return nil
}

// set gives a record its header: the number in m.text, and the name of the file.
func (m *numbering) set(out *stream.Out) {
	if out.Header == nil {
		out.Header = m.header
	}
	m.text = append(m.text, m.name...)
	out.Header[stream.HeaderAt] = string(m.text)
}

// named returns what follows the number in the header.
func (m *numbering) named(path string) string {
	if path == "" {
		return ""
	}
	if path = strings.TrimPrefix(path, m.dir); len(path) > pathBytesMax {
		path = filepath.Base(path)
	}
	return " " + path
}

// Origin gives records headers that say where they come from.
type Origin struct {
	Host string // of taps of text: the machine that has it
	Path string // of taps of text, instead of the name of the source; "" = that name

	names *numbering // It makes the header brokermsg.HeaderFile; nil: records lack that.
	bare  bool       // Records have no other header.
	lists bool       // A followed glob also lists its files.
}

// WithFileNames returns an Origin that gives records the name of their file, relative to dir if it is below that. They also get the headers
// of o, which may be nil.
func WithFileNames(o *Origin, dir string) *Origin {
	named := *cmp.Or(o, &Origin{bare: true})
	named.names = &numbering{dir: dir + "/"}
	return &named
}

// WithFileListing is Naming for a tap that feeds a window, which must also know the files of a followed glob.
func WithFileListing(o *Origin, dir string) *Origin {
	listing := WithFileNames(o, dir)
	listing.lists = true
	return listing
}

// ListsFiles reports whether Listing has made the tap's Origin.
func ListsFiles(c Config) bool { return c.Origin != nil && c.Origin.lists }

// NamesFiles reports whether records have the name of their file. A block must then end with its file.
func NamesFiles(c Config) bool { return c.Origin != nil && c.Origin.names != nil }

// OriginHeader returns the headers of a record that begins at an offset of a file. It returns nil if o is nil.
func OriginHeader(o *Origin, path string, offset int64) map[string]string {
	if o == nil {
		return nil
	}
	return o.header(path, offset)
}

// These headers say where a record comes from.
const (
	HeaderHost = "host" // the machine that has the text, the client of a request, or the server of a stream
	HeaderPath = "path" // of the file or the request, or the stream's name
	HeaderLine = "line" // where in it the record begins: the byte, from 0, or the entry's ID
)

// header makes the headers of a record of text.
func (o *Origin) header(path string, offset int64) map[string]string {
	header := make(map[string]string)
	if !o.bare {
		header[HeaderHost] = o.Host
		header[HeaderPath] = cmp.Or(o.Path, path)
		header[HeaderLine] = strconv.FormatInt(offset, 10)
	}
	if o.names != nil {
		header[brokermsg.HeaderFile] = strings.TrimPrefix(o.names.named(path), " ")
	}
	return header
}
