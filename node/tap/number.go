package tap

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"weir/stream"
)

// numbering gives records the header stream.HeaderAt. Positions have no number of a line. So where reading begins within a file, the
// lines before that place are counted once.
type numbering struct {
	dir    string            // the working directory and a slash: names are relative to it
	header map[string]string // lent to one record after the other
	text   []byte
	view   *view // see Config

	path   string // of the last record's file
	name   string // the same for people, after a blank
	offset int64  // behind that record
	line   int64  // the number of the line there; 0: it is not known
}

// pathBytesMax is the longest path in the header, in bytes: all headers of a record have 4 KiB together.
const pathBytesMax = 1 << 10

// ofFile is a source whose text is in files.
type ofFile interface {
	// file returns the file that has the next n bytes: its path, and what it is if another may have that path by now. Not ok: the bytes
	// are of several files, or have no number.
	file(n int) (path string, info os.FileInfo, ok bool)
}

func newNumbering(v *view) *numbering {
	dir, _ := os.Getwd() // without one, names are absolute
	return &numbering{view: v, dir: cmp.Or(dir, ".") + "/", header: make(map[string]string, 1)}
}

// stamp numbers the record that is made of the next n bytes of a source. Its error is the end of ctx.
func (m *numbering) stamp(ctx context.Context, src source, out *stream.Out, n int) error {
	_, offset := src.at()
	var path string
	var info os.FileInfo
	if f, ok := src.(ofFile); ok {
		if path, info, ok = f.file(n); !ok {
			return nil
		}
	}
	if offset == 0 || offset != m.offset || path != m.path {
		line := lineAt(ctx, m.view, path, info, offset)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		m.path, m.name, m.line = path, m.named(path), line
	}
	if m.offset = offset + int64(n); m.line == 0 {
		return nil
	}
	if out.Header == nil {
		out.Header = m.header
	}
	m.text = append(strconv.AppendInt(m.text[:0], m.line, 10), m.name...)
	out.Header[stream.HeaderAt] = string(m.text)
	m.line += int64(stream.Lines(out.Body))
	return nil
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

// lineAt returns the number of the line that begins at an offset in the text of a file; 0: the file does not tell.
func lineAt(ctx context.Context, v *view, path string, was os.FileInfo, offset int64) int64 {
	if offset == 0 {
		return 1
	}
	if now, err := statRegular(path); v == nil && (err != nil || was != nil && !os.SameFile(was, now)) {
		return 0
	}
	in, err := openInput(v, path)
	if err != nil {
		return 0
	}
	defer in.close()
	line, buf := int64(1), make([]byte, min(offset, blockMax))
	for ; offset > 0; offset -= int64(len(buf)) {
		buf = buf[:min(offset, int64(len(buf)))]
		if _, err := io.ReadFull(in, buf); err != nil || ctx.Err() != nil {
			return 0
		}
		line += int64(bytes.Count(buf, newline))
	}
	return line
}

// file refuses the later ranges of an object, where at has another offset than the place.
func (s *files) file(n int) (string, os.FileInfo, bool) {
	path, offset := s.at()
	return path, nil, offset == s.place.offset && (len(s.ends) == 0 || offset+int64(n) <= s.ends[0])
}

// file refuses the later ranges: each would have to count all that is before it.
func (s *ranged) file(int) (string, os.FileInfo, bool) { return s.in.Name(), s.in.info, s.first == 0 }

// file is the name that the file had when it was opened.
func (s *follower) file(int) (string, os.FileInfo, bool) {
	if in := cmp.Or(s.in, s.last); in != nil {
		return in.Name(), in.info, true
	}
	return "", nil, false
}

// Origin gives records headers that say where they come from.
type Origin struct {
	Host string // of taps of text: the machine that has it
	Path string // of taps of text, instead of the name of the source; "" = that name
}

const (
	headerHost = "host" // the machine that has the text, the client of a request, or the server of a stream
	headerPath = "path" // of the file or the request, or the stream's name
	headerLine = "line" // where in it the record begins: the byte, from 0, or the entry's ID
)

// header makes the headers of a record of text.
func (o *Origin) header(path string, offset int64) map[string]string {
	return map[string]string{headerHost: o.Host, headerPath: cmp.Or(o.Path, path), headerLine: strconv.FormatInt(offset, 10)}
}
