package tap

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"

	"weir/internal/step/parse"
	"weir/node/spec"
	"weir/stream"
)

// rows is the stream.Reader of a tap of CSV. Each file has its own form, and each row of it becomes a JSON object.
type rows struct {
	reader
	cfg    Config
	legacy bool           // the generation began with the reading of the first releases
	said   map[string]int // how often each warning was given

	path    string    // of the file; "": it is not begun
	form    *form     // nil: it is not known yet
	waits   time.Time // since when a live source has given too little to be sure of the form
	lead    int       // bytes up to the first row that wait for the first record: a file's first position is behind both
	line    int       // the number of the next row's line, less the lines before resumed
	resumed int64     // bytes of the file whose lines are not counted
	some    bool      // the file has had a row

	size    int    // bytes of the rows of the record that is being made
	body    []byte // their JSON
	numbers []int  // their lines, if records are numbered
	row     row
	decoded []byte
}

// legacyReading is what the first releases hashed into a position. They read some rows differently, so they cut other blocks.
const legacyReading = "csv"

// reading returns what is hashed into the positions of a generation that has the hash how, or of a new one.
func (c Config) reading(how uint32) string {
	if _, old := c.rule(cutBlock).kept(how, legacyReading); old && c.Dialect == nil {
		return legacyReading
	}
	return c.dialect().String()
}

func (c Config) dialect() spec.Dialect { return *cmp.Or(c.Dialect, new(spec.Dialect)) }

func (c Config) rows(src source, r rule, before int64) *rows {
	f, ok := src.(*files)
	return &rows{reader: *c.lines(src, r, before), cfg: c, legacy: ok && f.place.how == r.how(legacyReading), said: make(map[string]int)}
}

// resume reads the form of a file that is read from offset on.
func (r *rows) resume(path string, offset int64) error {
	r.path = path
	f, err := r.cfg.formAt(path, r.legacy)
	if err != nil {
		return r.named(err)
	}
	if r.begin(f); offset <= int64(f.size) {
		r.lead -= int(offset)
		return nil
	}
	r.lead, r.line, r.resumed, r.some = 0, 1, offset, true
	if r.number != nil {
		return r.countLines()
	}
	return nil
}

// begin takes the form of a file, and says what is unusual in it.
func (r *rows) begin(f *form) {
	r.form, r.lead, r.line = f, f.size, f.line
	if found := strings.Join(f.notes, "; "); found != "" {
		r.warn(1, "detected the form of a CSV file", "form", found)
	}
	for _, doubt := range f.doubts {
		r.warn(1, "a CSV file may be misread", "why", doubt)
	}
}

// warningsMax is how often a reader gives a warning that is about one file or row, and how many different ones it gives.
const warningsMax = 20

// warn gives a warning so many times at most. One that is given once is given again with other args.
func (r *rows) warn(times int, text string, args ...any) {
	key := text
	if times == 1 {
		key += fmt.Sprint(args...)
	}
	if n := r.said[key]; n < times && (n > 0 || len(r.said) < warningsMax) {
		r.said[key]++
		if n == warningsMax-1 {
			args = append(args, "further", "not logged")
		}
		r.cfg.log().Warn(text, append([]any{"file", r.path}, args...)...)
	}
}

// Next returns the next row, or a block of them. Body and position are the caller's until the next call.
func (r *rows) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if src, ok := r.src.(*files); ok && src.index == len(src.paths) {
		return stream.Out{}, nil, io.EOF
	}
	for {
		if r.path == "" {
			r.path, _ = r.src.at()
		}
		var err error
		switch ended := r.ended || r.turn; {
		case r.form == nil:
			err = r.detect(ctx)
		case r.head+r.lead+r.size > len(r.buf) && ended: // damage has cut off what was there
			return stream.Out{}, nil, cmp.Or(r.damage, io.EOF)
		default:
			var whole bool
			if whole, err = r.objects(r.buf[min(r.head+r.lead, len(r.buf)):], ended); err != nil {
				break
			}
			if !whole {
				err = r.more(ctx)
			} else if out, position := r.take(); len(out.Body) > 0 { // else there were empty rows
				return out, position, nil
			}
		}
		if err != nil {
			return stream.Out{}, nil, cmp.Or(r.damage, r.named(err)) // a row that the damage cuts short is not to blame
		}
	}
}

// patience is how long a pipe or a program has to give enough rows for a sure form. Then those that are there tell it.
const patience = time.Second

// detect finds the form of a file, or reads more of it.
func (r *rows) detect(ctx context.Context) error {
	src, ok := r.src.(*files)
	live := !ok || src.in != nil && !src.in.regular
	f, err := r.cfg.formOf(r.buf[r.head:], r.ended || r.turn, live, r.legacy)
	switch {
	case err != nil:
		return err
	case f == nil:
		return r.fill(ctx)
	case r.waits.IsZero():
		r.waits = time.Now()
	}
	if f.sure || time.Since(r.waits) >= patience {
		if f.unclear != "" && !f.legacy {
			return &RowError{Why: f.unclear}
		}
		r.begin(f)
		return nil
	}
	brief, cancel := context.WithDeadline(ctx, r.waits.Add(patience))
	defer cancel()
	if err := r.fill(brief); ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// more reads on, in the next file if this one has ended. If that is not read from its start, more reads its form.
func (r *rows) more(ctx context.Context) error {
	if !r.ended && !r.turn {
		return r.fill(ctx)
	}
	if r.lead > 0 {
		r.take()
	}
	if !r.some && r.damage == nil {
		r.warn(warningsMax, "a CSV file has no rows of data", "names", len(r.form.columns), "remedy", "if its only row is data, set names")
	}
	if r.some = r.ended; r.ended {
		return io.EOF
	}
	r.turn, r.path, r.form, r.waits, r.resumed = false, "", nil, time.Time{}, 0
	if src, ok := r.src.(*files); ok {
		if path, offset := src.at(); offset > 0 {
			return r.resume(path, offset)
		}
	}
	return nil
}

// take takes the record that is made, and what leads up to it.
func (r *rows) take() (stream.Out, stream.Position) {
	out := stream.Out{Body: r.body}
	if path, at := r.src.at(); r.origin != nil {
		out.Header = r.origin.header(path, at+int64(r.lead))
	}
	if len(r.numbers) > 0 {
		r.stamp(&out)
	}
	text := r.buf[r.head:][:r.lead+r.size]
	r.head, r.before, r.some = r.head+len(text), r.before+int64(len(text)), r.some || len(r.body) > 0
	r.lead, r.size, r.body, r.numbers = 0, 0, r.body[:0], r.numbers[:0]
	return out, r.src.take(text)
}

// gapBitsMax is how many bits may say which lines begin rows: 2 KiB in base64, of the 4 KiB that all headers have.
const gapBitsMax = 2 << 10 * 6

// stamp gives a record the header stream.HeaderAt. Where rows and lines differ, a bit 1 is a row, and a 0 moves on to the next line.
func (r *rows) stamp(out *stream.Out) {
	m, first, count := r.number, r.numbers[0], len(r.numbers)
	m.text = strconv.AppendInt(m.text[:0], int64(first), 10)
	if span := r.numbers[count-1] - first; span != count-1 {
		if span+count > gapBitsMax || r.origin != nil {
			return
		}
		bits := make([]byte, (span+count+7)/8)
		for i, line := range r.numbers {
			at := line - first + i
			bits[at/8] |= 1 << (at % 8)
		}
		m.text = base64.RawStdEncoding.AppendEncode(append(m.text, '+'), bits)
	}
	if _, ok := r.src.(*files); ok && m.path != r.path {
		m.path, m.name = r.path, m.named(r.path)
	}
	if out.Header == nil {
		out.Header = m.header
	}
	m.text = append(m.text, m.name...)
	out.Header[stream.HeaderAt] = string(m.text)
}

// objects adds the rows of text to the record, and reports whether that is whole. It is when its text or its JSON has enough bytes,
// and before a row that is wrong or makes it too large.
func (r *rows) objects(text []byte, ended bool) (whole bool, err error) {
	limit, enough := r.rule.recordMax, r.rule.target(r.before+int64(r.lead))
	if r.spread != nil {
		enough = min(enough, r.spread.target(r.before+int64(r.lead), 0))
	}
	window, full := text[:min(len(text), limit+1)], len(text) > limit
	for len(r.body) < enough && r.size < enough {
		had := len(r.body)
		if had > 0 {
			r.body = append(r.body, '\n')
		}
		start, lines := len(r.body), 1
		body, n := r.form.appendRow(r.body, window[r.size:])
		if n > 0 {
			r.body = body
		} else if r.size < len(window) {
			n, err = r.object(window[r.size:], ended && !full, full && r.size == 0)
			lines = r.form.lines(window[r.size:][:n])
		}
		if err == nil && len(r.body) > max(limit, start) {
			err = r.wrong("is longer than %d bytes as JSON: raise record-max", limit)
		}
		if err != nil || len(r.body) == start {
			r.body = r.body[:had]
		} else if r.number != nil {
			r.numbers = append(r.numbers, r.line)
		}
		switch {
		case err != nil && had == 0:
			return false, err
		case err != nil:
			return true, nil // the next record begins with this row
		case n == 0 && full && r.size == 0:
			return false, r.wrong("%s", tooLong(limit))
		case n == 0:
			return r.size > 0 && (full || ended || r.rule.cut == cutRead), nil
		}
		r.size, r.line = r.size+n, r.line+lines
	}
	return true, nil
}

// trailMax is how many bytes of empty lines at the end of a file of one column are no rows.
const trailMax = 1 << 10

// object appends any row to body unless it is left out, and returns its bytes; 0: more text must tell. final says that there is no room for more.
func (r *rows) object(text []byte, ended, final bool) (n int, err error) {
	f := r.form
	if n, err = f.split(&r.row, text, ended); err != nil {
		return 0, r.wrong("%s", badQuotes(err, text[:n], r.cfg.dialect()))
	}
	fields := len(r.row.ends)
	for fields > len(f.columns) && fields <= f.most && f.blank(r.row.field(fields-1)) {
		fields--
	}
	switch {
	case n == 0, f.legacy && f.lineEnd(text, 0, ended) > 0:
		return n, nil
	case f.legacy:
	case len(f.columns) == 1 && fields == 1: // an empty line is an empty cell, but not at the end of the file
		if !final && len(text) < trailMax && (len(r.row.text) == 0 || text[0] == 0x1a) && f.blank(text) {
			if !ended {
				return 0, nil
			}
			return n, nil
		}
	case fields == 1 && f.blank(r.row.text), len(f.columns) == 0:
		return n, nil
	case len(r.row.text) == 0:
		r.warn(1, "a CSV file has rows without any value: they are left out")
		return n, nil
	case bytes.Equal(text[:n], f.header):
		r.warn(1, "a CSV file repeats the row of its names: that is left out")
		return n, nil
	}
	if fields < f.least || fields > len(f.columns) {
		switch r.cfg.dialect().Ragged {
		case "":
			return 0, r.ragged()
		case "skip":
			err := r.countLines()
			r.warn(warningsMax, "a row of CSV has another number of fields: it is left out", "line", r.line)
			return n, err
		}
	}
	return n, r.members(max(fields, len(f.columns)))
}

// members appends so many fields of the row as a JSON object.
func (r *rows) members(fields int) (err error) {
	r.body = append(r.body, '{')
	for i, start := 0, len(r.body); i < fields; i++ {
		c := column{unnamed: true}
		if i < len(r.form.columns) {
			c = r.form.columns[i]
		} else {
			c.key = fmt.Appendf(nil, `"column_%d":`, i+1)
		}
		value, ok := r.form.decode(&r.decoded, r.row.field(i))
		if !ok {
			return r.wrong("%s", r.form.badEncoding(r.cfg.dialect()))
		}
		if c.unnamed && len(value) == 0 {
			continue
		}
		if len(r.body) > start {
			r.body = append(r.body, ',')
		}
		if r.body = append(r.body, c.key...); !c.number {
			r.body = appendJSON(r.body, value)
		} else if err := r.appendNumber(value, c.name); err != nil {
			return err
		}
	}
	r.body = append(r.body, '}')
	return nil
}

// thousands is a whole number as spreadsheets write it where they separate fields by semicolons.
var thousands = regexp.MustCompile(`^-?[1-9]\d{0,2}\.\d{3}$`)

// appendNumber appends a value of a column of numbers. Separators of thousands are refused, since 1.234 may be either.
func (r *rows) appendNumber(value []byte, name string) error {
	set, text := *r.cfg.Dialect, value
	if set.Decimal == "," {
		text = bytes.Replace(bytes.ReplaceAll(value, []byte("."), []byte("?")), []byte(","), []byte("."), 1)
	}
	if set.Decimal == "" && r.form.sep == ';' && thousands.Match(value) {
		set.Decimal = "."
		return r.wrong("has %q in the column %s, which may be thousands: if the point is its decimal mark, write %s", value, name, set)
	}
	body, err := parse.AppendNumber(r.body, text, name)
	if err == nil {
		r.body = body
		return nil
	}
	if _, err := parse.AppendNumber(nil, bytes.Replace(value, []byte(","), []byte("."), 1), name); err == nil && set.Decimal != "," {
		set.Decimal = ","
		return r.wrong("has %.40q in the column %s: if the comma is its decimal mark, write %s", value, name, set)
	}
	return r.wrong("has %.40q in the column %s, which is not a number without units or separators of thousands: correct it, or take the column out of numbers", value, name)
}

// ragged is the error of a row with another number of fields than the file has columns.
func (r *rows) ragged() error {
	f, set := r.form, r.cfg.dialect()
	cause := fmt.Sprintf("has %d instead of %d fields", len(r.row.ends), len(f.columns))
	fill, skip, titled, single := set, set, set, set
	fill.Ragged, skip.Ragged, titled.Skip, single.Sep = "fill", "skip", f.other, ";"
	switch {
	case f.other != nil && r.resumed == 0 && r.line <= *f.other+1 && len(f.columns) > 1:
		return r.wrong("%s: if the names are in line %d, write %s; to read such rows, write %s", cause, *f.other+1, titled, fill)
	case f.other != nil && r.resumed == 0 && r.line <= *f.other+1:
		return r.wrong("%s: if the names are in line %d, write %s; if the file has one column, write %s", cause, *f.other+1, titled, single)
	case len(f.columns) == 1 && f.sep == ',':
		return r.wrong("%s: if the file has one column, write %s; if the names are in a later line, set skip", cause, single)
	case len(r.row.ends) > len(f.columns):
		return r.wrong("%s: put quotes around a field that has %q in it, or write %s to keep further fields", cause, f.sep, fill)
	}
	return r.wrong("%s: write %s to leave out such rows, as of a footer, or %s to leave the missing fields empty", cause, skip, fill)
}

// RowError says that a row of CSV is wrong, or its whole file. Reading again does not help (exit 65).
type RowError struct {
	File string
	Line int // where the row begins, from 1; 0: the file is wrong
	Why  string
}

func (e *RowError) Error() string {
	if e.Line == 0 {
		return e.File + " " + e.Why
	}
	return fmt.Sprintf("%s: the row at line %d %s", e.File, e.Line, e.Why)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *RowError) ExitCode() int { return 65 }

// named gives a *RowError the name of the file.
func (r *rows) named(err error) error {
	if wrong, ok := errors.AsType[*RowError](err); ok {
		wrong.File = r.path
	}
	return err
}

// wrong is the error of the next row.
func (r *rows) wrong(why string, args ...any) error {
	if err := r.countLines(); err != nil {
		return err
	}
	return &RowError{Line: r.line, Why: fmt.Sprintf(why, args...)}
}

// countLines makes line a number in the whole file.
func (r *rows) countLines() error {
	if r.resumed == 0 {
		return nil
	}
	in, err := openAny(r.cfg.view, r.path)
	if err != nil {
		return err
	}
	defer in.close()
	for buf := make([]byte, readMin); r.resumed > 0; r.resumed -= int64(len(buf)) {
		buf = buf[:min(r.resumed, readMin)]
		if _, err := io.ReadFull(in, buf); err != nil {
			return fmt.Errorf("count the lines of %s: %w", r.path, err)
		}
		r.line += r.form.lines(buf)
	}
	return nil
}
