package tap

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"weir/stream"
)

// rows is the stream.Reader of a tap of CSV (RFC 4180). The first row of each file has the names. Each other row becomes
// a JSON object of strings, with its keys in that order.
type rows struct {
	reader
	names [][]byte // as keys of JSON; nil: the next row has them
	lead  int      // bytes up to the end of the names that wait for the first record: a file's first position is behind both
	lines int      // of the file before the next row, from resumed on
	body  []byte

	resumed int64 // the byte of the file at which the reading began

	text   bytes.Reader  // what is parsed
	buffer *bufio.Reader // of text, as encoding/csv has one: a new one for each row would cost more than the parsing
}

// resume reads the names of a file that is read from offset on.
func (r *rows) resume(path string, offset int64) error {
	in, err := openInput(path)
	if err != nil {
		return err
	}
	defer in.close()
	text, err := io.ReadAll(io.LimitReader(in, min(offset, int64(r.rule.recordMax)+1)))
	if err == nil {
		err = r.name(text)
	}
	r.lead, r.lines, r.resumed = 0, 0, offset
	return err
}

// Next returns the next row, or a block of them. Body and position are the caller's until the next call.
func (r *rows) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		text, ended := r.buf[r.head+r.lead:], r.ended || r.turn
		if r.before == 0 && inUTF16(text) {
			name, _ := r.src.at()
			return stream.Out{}, nil, &EncodingError{name}
		}
		rule, before := r.rule, r.before+int64(r.lead)
		if r.names == nil {
			rule.cut = cutLine
		}
		n, ok := rule.nextRows(text, before, ended)
		var err error
		switch {
		case !ok:
			err = r.tooLong(text)
		case n > 0 && r.names == nil:
			err = r.name(text[:n])
		case n > 0:
			if n, err = r.objects(text[:n], rule.target(before)); err != nil {
				break
			}
			out := stream.Out{Body: r.body}
			if r.origin != nil {
				path, at := r.src.at()
				out.Header = r.origin.header(path, at+int64(r.lead))
			}
			if position := r.take(n); len(r.body) > 0 { // else there were empty lines
				return out, position, nil
			}
		default:
			if ended && r.lead > 0 {
				r.take(0)
			}
			if r.ended {
				return stream.Out{}, nil, cmp.Or(r.damage, io.EOF)
			}
			if r.turn {
				err = r.nextFile()
			}
			if err == nil {
				err = r.fill(ctx)
			}
		}
		if err != nil {
			return stream.Out{}, nil, cmp.Or(r.damage, err) // a row that the damage cuts short is not to blame
		}
	}
}

// nextFile forgets the names. If the next file is not read from its start, it reads its names.
func (r *rows) nextFile() error {
	r.turn, r.names, r.lines, r.resumed = false, nil, 0, 0
	if src, ok := r.src.(*files); ok {
		if path, offset := src.at(); offset > 0 {
			return r.resume(path, offset)
		}
	}
	return nil
}

// nextRows is next for CSV. Each quote there has a partner, and a newline between the two ends no row.
func (r rule) nextRows(pending []byte, before int64, ended bool) (n int, ok bool) {
	window, target := pending[:min(len(pending), r.recordMax+1)], r.target(before)
	plain, _, _ := bytes.Cut(window[:min(len(window), target-1)], quote) // its newlines all end rows, and none ends the record
	whole, quoted := bytes.LastIndexByte(plain, '\n')+1, false           // whole: bytes of the rows that end in window
	for at := whole; ; {
		i := bytes.IndexByte(window[at:], '\n')
		if i < 0 {
			break
		}
		quoted = quoted != (bytes.Count(window[at:at+i], quote)%2 == 1)
		if at += i + 1; quoted {
			continue
		}
		if r.cut == cutRead && whole > 0 && at > target {
			return whole, true
		}
		if whole = at; at >= target {
			return at, true
		}
	}
	switch {
	case r.cut == cutRead && whole > 0, len(window) > r.recordMax:
		return whole, whole > 0
	case ended:
		return len(pending), true
	}
	return 0, true
}

var quote = []byte{'"'}

// take takes n bytes, and the names before them where these wait.
func (r *rows) take(n int) stream.Position {
	text := r.buf[r.head:][:r.lead+n]
	r.lines += bytes.Count(text[r.lead:], newline)
	r.head, r.before, r.lead = r.head+len(text), r.before+int64(len(text)), 0
	return r.src.take(text)
}

// parse reads rows of a text, until the next call.
func (r *rows) parse(text []byte) *csv.Reader {
	r.text.Reset(text)
	r.buffer.Reset(&r.text)
	in := csv.NewReader(r.buffer)
	in.ReuseRecord, in.FieldsPerRecord = true, len(r.names)
	return in
}

// name reads the row with the names, which text begins with. Empty lines before it have none.
func (r *rows) name(text []byte) error {
	fields, err := r.parse(bytes.TrimPrefix(text, []byte("\xef\xbb\xbf"))).Read() // without a byte order mark
	if err != nil && err != io.EOF {
		return r.refused(err, 0)
	}
	seen := make(map[string]bool, len(fields))
	for _, name := range fields {
		if seen[name] {
			return r.wrong(1, "has the name %q twice", name)
		}
		seen[name] = true
		if !utf8.ValidString(name) {
			return r.wrong(1, notUTF8)
		}
		r.names = append(r.names, append(appendJSON(nil, name), ':'))
	}
	r.lead += len(text)
	r.lines += bytes.Count(text, newline)
	return nil
}

// objects makes body of the rows that text begins with, and returns how many bytes these have. The body ends when it has
// enough bytes, and before a row that is wrong or makes it too large.
func (r *rows) objects(text []byte, enough int) (n int, err error) {
	r.body = r.body[:0]
	for len(r.body) < enough && n < len(text) {
		had := len(r.body)
		if body, size := appendRow(r.body, r.names, text[n:]); size > 0 && len(body) <= r.rule.recordMax {
			r.body, n = body, n+size
			continue
		}
		size, err := r.oddRow(text[n:])
		if err != nil {
			if r.body = r.body[:had]; had > 0 {
				break // the next record begins with this row
			}
			return 0, err
		}
		n += size
	}
	return n, nil
}

// oddRow appends a row that appendRow leaves to encoding/csv, and returns how many bytes it has with the empty lines before it.
// The line of an error is right if text begins the record.
func (r *rows) oddRow(text []byte) (n int, err error) {
	in := r.parse(text)
	fields, err := in.Read()
	if err == io.EOF {
		return len(text), nil
	}
	if err != nil {
		return 0, r.refused(err, len(fields))
	}
	line, _ := in.FieldPos(0)
	return int(in.InputOffset()), r.object(fields, line)
}

// object appends a row to body.
func (r *rows) object(fields []string, line int) error {
	if len(r.body) > 0 {
		r.body = append(r.body, '\n')
	}
	for i, field := range fields {
		if !utf8.ValidString(field) {
			return r.wrong(line, notUTF8)
		}
		r.body = append(append(r.body, "{,"[min(i, 1)]), r.names[i]...)
		r.body = appendJSON(r.body, field)
	}
	if r.body = append(r.body, '}'); len(r.body) > r.rule.recordMax {
		return r.wrong(line, "is longer than %d bytes as JSON: raise record-max", r.rule.recordMax)
	}
	return nil
}

// appendJSON appends a text in UTF-8 as a string of JSON (RFC 8259 section 7).
func appendJSON(b []byte, s string) []byte {
	b = append(b, '"')
	for i := range len(s) {
		b = appendEscaped(b, s[i])
	}
	return append(b, '"')
}

// RowError says that a row of CSV is wrong. Reading again does not help (exit 65).
type RowError struct {
	File string
	Line int // where the row begins, from 1
	Why  string
}

func (e *RowError) Error() string {
	return fmt.Sprintf("%s: the row at line %d %s", e.File, e.Line, e.Why)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *RowError) ExitCode() int { return 65 }

const notUTF8 = "is not UTF-8: convert the file first, as with iconv -f WINDOWS-1252 -t UTF-8"

// wrong is the error of the row that begins at a line of those not taken yet, from 1.
func (r *rows) wrong(line int, why string, args ...any) error {
	path, _ := r.src.at()
	line += r.lines
	if r.resumed > 0 {
		before, err := linesBefore(path, r.resumed)
		if err != nil {
			return err
		}
		line += before
	}
	return &RowError{path, line, fmt.Sprintf(why, args...)}
}

// refused says why encoding/csv refuses a row, which has so many fields.
func (r *rows) refused(err error, fields int) error {
	at, ok := errors.AsType[*csv.ParseError](err)
	switch {
	case !ok:
		return err
	case at.Err == csv.ErrFieldCount:
		return r.wrong(at.StartLine, "has %d instead of %d fields", fields, len(r.names))
	case at.Err == csv.ErrBareQuote:
		return r.wrong(at.StartLine, "has a quote in a field that does not begin with one")
	}
	return r.wrong(at.StartLine, "has a field that begins with a quote and does not end with one")
}

// tooLong is the error of a row that does not end within recordMax bytes.
func (r *rows) tooLong(text []byte) error {
	_, err := r.parse(text[:r.rule.recordMax]).Read()
	if at, ok := errors.AsType[*csv.ParseError](err); ok && at.Err == csv.ErrBareQuote {
		return r.refused(err, 0)
	}
	return r.wrong(1, "is longer than %d bytes: close its quotes, or raise record-max", r.rule.recordMax)
}

// linesBefore counts the lines of a file's text that end before offset.
func linesBefore(path string, offset int64) (n int, err error) {
	in, err := openInput(path)
	if err != nil {
		return 0, err
	}
	defer in.close()
	text, buf := io.LimitReader(in, offset), make([]byte, readMin)
	for err == nil {
		var had int
		had, err = text.Read(buf)
		n += bytes.Count(buf[:had], newline)
	}
	if err == io.EOF {
		err = nil
	}
	return n, err
}
