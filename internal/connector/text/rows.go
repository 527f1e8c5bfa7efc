package text

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/hivepath"
	"weir/internal/connector/csv"
	"weir/internal/fieldprune"
	"weir/stream"
)

// CSVReader is the stream.Reader of a tap of CSV. Each file has its own form, and each row of it becomes a JSON object.
type CSVReader struct {
	Reader
	files  FileSource // the source; nil: it is a single stream
	cfg    Config
	legacy bool           // the generation began with the reading of the first releases
	polled bool           // The source is that of a Polled. It knows its file only once it has read from that.
	said   map[string]int // how often each warning was given

	csvFile

	size    int    // bytes of the rows of the record that is being made
	body    []byte // their JSON
	rows    int    // how many they are
	numbers []int  // their lines, if records are numbered
	pruned  bool   // Its further rows have only the fields that are read.
	omitted int    // bytes of JSON that it lacks therefore. They count, so that it ends where a whole one does.
}

// csvFile is what Rows knows of the file that it is reading.
type csvFile struct {
	path    string          // of the file; "": it is not begun
	form    *csv.FileFormat // nil: it is not known yet
	waits   time.Time       // since when a live source has given too little to be sure of the form
	lead    int             // bytes up to the first row that wait for the first record: a file's first position is behind both
	line    int             // the number of the next row's line, less the lines before resumed
	resumed int64           // bytes of the file whose lines are not counted
	some    bool            // the file has had a row

	added []hivepath.Column // to each row
}

// Dialect returns the settings of CSV, which are empty if c has none.
func Dialect(c Config) csv.Dialect {
	d := *cmp.Or(c.Dialect, new(csv.Dialect))
	d.Encoding = cmp.Or(d.Encoding, c.Encoding)
	return d
}

// FileSource is a Source of files, each of which has its own form of CSV.
type FileSource interface {
	// Exhausted reports whether no file is left.
	Exhausted() bool
	// MayBlock reports whether the present file is a pipe or a device, for which a read may wait.
	MayBlock() bool
	// Reopen returns the text of a file from its start.
	Reopen(path string) (io.ReadCloser, error)
}

// NewCSVReader is NewReader for CSV. With legacy, it reads rows as the first releases did.
func NewCSVReader(c Config, src Source, r FramingRule, before int64, legacy bool) *CSVReader {
	files, _ := src.(FileSource)
	return &CSVReader{Reader: *NewReader(c, src, r, before), files: files, cfg: c, legacy: legacy, said: make(map[string]int)}
}

// Resume reads the form of a file that is read from offset on.
func (r *CSVReader) Resume(path string, offset int64) error {
	r.path = path
	in, err := r.files.Reopen(path)
	if err != nil {
		return err
	}
	defer in.Close() // it is only read
	f, err := csv.ReadFormat(in, Dialect(r.cfg), MaxRecordBytes(r.cfg), r.legacy)
	if err != nil {
		return r.named(err)
	}
	r.begin(f)
	if offset <= int64(f.Size) {
		r.lead -= int(offset)
		return nil
	}
	r.csvFile = csvFile{path: path, form: f, line: 1, resumed: offset, some: true, added: r.added}
	if r.number != nil {
		return r.countLines()
	}
	return nil
}

// begin takes the form of a file, and says what is unusual in it.
func (r *CSVReader) begin(f *csv.FileFormat) {
	f.SetRequiredColumns(r.cfg.pruning.fields, fieldprune.ExcerptBytes)
	r.form = f
	r.added = HiveColumns(r.cfg, r.path)
	r.lead = f.Size
	r.line = f.Line
	if found := strings.Join(f.Notes, "; "); found != "" {
		r.warn(1, "detected the form of a CSV file", "form", found)
	}
	for _, doubt := range f.Doubts {
		r.warn(1, "a CSV file may be misread", "why", doubt)
	}
}

// warningsMax is how often a reader gives a warning that is about one file or row, and how many different ones it gives.
const warningsMax = 20

// warn gives a warning so many times at most. One that is given once is given again with other args.
func (r *CSVReader) warn(times int, text string, args ...any) {
	key := text
	if times == 1 {
		key += fmt.Sprint(args...)
	}
	if n := r.said[key]; n < times && (n > 0 || len(r.said) < warningsMax) {
		r.said[key]++
		if n == warningsMax-1 {
			args = append(args, "further", "not logged")
		}
		Logger(r.cfg).Warn(text, append([]any{"file", r.path}, args...)...)
	}
}

// Next returns the next row, or a block of them. Body and position are the caller's until the next call.
func (r *CSVReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.files != nil && r.files.Exhausted() {
		return stream.Out{}, nil, io.EOF
	}
	if r.skipping {
		return r.skipLine(ctx, r.form.FirstLineLen)
	}
	for {
		var err error
		switch ended := r.ended || r.turn; {
		case r.path == "" && r.polled && r.head == len(r.buf):
			r.turn = false
			if err = io.EOF; !r.ended {
				err = r.fill(ctx)
			}
		case r.path == "":
			err = r.enter()
		case r.form == nil:
			err = r.detect(ctx)
		case r.head+r.lead+r.size > len(r.buf) && ended: // damage has cut off what was there
			err = io.EOF
		default:
			var whole bool
			whole, err = r.objects(r.buf[min(r.head+r.lead, len(r.buf)):], ended, r.mostLines(ctx))
			if wrong, ok := err.(*csv.RowError); ok && r.endless {
				return r.badRow(ctx, wrong)
			}
			if err != nil {
				break
			}
			if !whole {
				err = r.more(ctx)
			} else if out, position := r.take(); len(out.Body) > 0 { // else there were empty rows
				r.marker.mark(&out, position)
				return out, position, nil
			}
		}
		if err != nil {
			return r.badFile(ctx, cmp.Or(r.damage, r.named(err))) // a row that the damage cuts short is not to blame
		}
	}
}

// patience is how long a pipe or a program has to give enough rows for a sure form. Then those that are there tell it.
const patience = time.Second

// detect finds the form of a file, or reads more of it.
func (r *CSVReader) detect(ctx context.Context) error {
	live := r.files == nil || r.polled || r.files.MayBlock()
	f, err := csv.Detect(r.buf[r.head:], Dialect(r.cfg), MaxRecordBytes(r.cfg), r.ended || r.turn, live, r.legacy)
	switch {
	case err != nil:
		return err
	case f == nil:
		return r.fill(ctx)
	case r.waits.IsZero():
		r.waits = time.Now()
	}
	if !f.Sure && r.polled {
		if err := r.fill(ctx); err != ErrWouldBlock { // After ErrWouldBlock, the rows that are there tell the form.
			return err
		}
	}
	if f.Sure || r.polled || time.Since(r.waits) >= patience {
		if f.Unclear != "" {
			return &csv.RowError{Why: f.Unclear}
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

// more continues to read, in the next file if this one has ended.
func (r *CSVReader) more(ctx context.Context) error {
	if !r.ended && !r.turn {
		return r.fill(ctx)
	}
	if r.lead > 0 {
		r.take()
	}
	if !r.some && r.damage == nil {
		r.warn(warningsMax, "a CSV file has no rows of data", "names", r.form.NumColumns(), "remedy", "if its only row is data, set names")
	}
	if r.ended {
		r.some = true // a further call does not warn again
		return cmp.Or(r.incomplete, io.EOF)
	}
	r.turn = false
	r.csvFile = csvFile{}
	return nil
}

// enter begins the next file. If that is not read from its start, enter reads its form.
func (r *CSVReader) enter() error {
	path, offset := r.src.Location()
	if r.files != nil && offset > 0 {
		return r.Resume(path, offset)
	}
	r.path = path
	return nil
}

// take takes the record that is made, and what leads up to it.
func (r *CSVReader) take() (stream.Out, stream.Position) {
	out := stream.Out{Body: r.body}
	if r.hive != nil && len(r.body) > 0 {
		r.noticeHive(r.body)
	}
	if path, at := r.src.Location(); r.origin != nil {
		out.Header = r.origin.header(path, at+int64(r.lead))
	}
	if len(r.numbers) > 0 {
		r.stamp(&out)
	}
	text := r.buf[r.head:][:r.lead+r.size]
	r.head += len(text)
	r.before += int64(len(text))
	r.some = r.some || len(r.body) > 0
	r.lead = 0
	r.size = 0
	r.rows = 0
	r.pruned = false
	r.omitted = 0
	r.body = r.body[:0]
	r.numbers = r.numbers[:0]
	return out, r.src.Consume(text)
}

// gapBitsMax is how many bits may say which lines begin rows: 2 KiB in base64, of the 4 KiB that all headers have.
const gapBitsMax = 2 << 10 * 6

// stamp gives a record the header stream.HeaderAt.
func (r *CSVReader) stamp(out *stream.Out) {
	if m := r.number; r.files != nil && m.path != r.path {
		m.path, m.name = r.path, m.named(r.path)
	}
	r.stampLines(out, r.numbers)
}

// stampLines numbers rows that begin in the given lines. Where rows and lines differ, a bit 1 is a row, and a 0 moves on to the next line.
func (r *Reader) stampLines(out *stream.Out, numbers []int) {
	m := r.number
	first := numbers[0]
	count := len(numbers)
	m.text = strconv.AppendInt(m.text[:0], int64(first), 10)
	if span := numbers[count-1] - first; span != count-1 {
		if span+count > gapBitsMax || r.origin != nil {
			return
		}
		bits := make([]byte, (span+count+7)/8)
		for i, line := range numbers {
			at := line - first + i
			bits[at/8] |= 1 << (at % 8)
		}
		m.text = base64.RawStdEncoding.AppendEncode(append(m.text, '+'), bits)
	}
	m.set(out)
}

// objects adds the rows of text to the record, and reports whether that is whole. It is when its text or its JSON has enough bytes,
// and before a row that is wrong or makes it too large. Unless most is 0, the record has at most so many rows.
func (r *CSVReader) objects(text []byte, ended bool, most int) (whole bool, err error) {
	limit, enough := r.rule.RecordMax, r.rule.target(r.before+int64(r.lead))
	if r.spread != nil {
		enough = min(enough, r.spread.target(r.before+int64(r.lead), 0))
	}
	window, full := text[:min(len(text), limit+1)], len(text) > limit
	for len(r.body)+r.omitted < enough && r.size < enough && (most == 0 || r.rows < most) {
		had := len(r.body)
		if had > 0 {
			r.body = append(r.body, '\n')
		}
		start, lines := len(r.body), 1
		body, n, omitted := r.form.AppendPlain(r.body, window[r.size:], r.pruned)
		if n > 0 {
			r.body = body
		} else if r.size < len(window) {
			n, err = r.object(window[r.size:], ended && !full, full && r.size == 0)
			lines = r.form.CountLines(window[r.size:][:n])
		}
		if r.added != nil && err == nil {
			r.body = hivepath.AddColumns(r.body, start, r.added)
		}
		if err == nil && len(r.body) > start && len(r.body)+r.omitted+omitted > limit {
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
			return false, r.wrong("%s", csv.TooLongReason(limit))
		case n == 0:
			return r.size > 0 && (full || ended || r.rule.Cut == FrameAvailableLines), nil
		}
		r.size, r.line = r.size+n, r.line+lines
		r.omitted += omitted
		if len(r.body) > had {
			r.rows++
		}
		if had == 0 && len(r.body) > 0 && r.marker != nil && r.added == nil {
			r.pruned = fieldprune.HasAllFields(r.body, r.cfg.pruning.fields) && r.marker.enter(r.before)
		}
	}
	return true, nil
}

// object appends any row to the record unless it is left out, and returns its bytes. See csv.FileFormat.Append.
func (r *CSVReader) object(text []byte, ended, final bool) (n int, err error) {
	line := r.line
	if r.resumed > 0 {
		line = 0
	}
	r.body, n, err = r.form.Append(r.body, text, line, ended, final)
	switch err {
	case nil:
	case csv.ErrNoValues, csv.ErrRepeatedHeader:
		r.warn(1, err.Error())
	case csv.ErrRagged:
		err = r.countLines()
		r.warn(warningsMax, csv.ErrRagged.Error(), "line", r.line)
		return n, err
	default:
		return n, r.wrong("%v", err)
	}
	return n, nil
}

// named gives a *RowError the name of the file.
func (r *CSVReader) named(err error) error {
	if wrong, ok := errors.AsType[*csv.RowError](err); ok {
		wrong.File = r.path
	}
	return err
}

// wrong is the error of the next row.
func (r *CSVReader) wrong(why string, args ...any) error {
	if err := r.countLines(); err != nil {
		return err
	}
	return &csv.RowError{Line: r.line, Why: fmt.Sprintf(why, args...)}
}

// countLines makes line a number in the whole file.
func (r *CSVReader) countLines() error {
	if r.resumed == 0 {
		return nil
	}
	in, err := r.files.Reopen(r.path)
	if err != nil {
		return err
	}
	defer in.Close()
	for buf := make([]byte, MinReadBytes); r.resumed > 0; r.resumed -= int64(len(buf)) {
		buf = buf[:min(r.resumed, MinReadBytes)]
		if _, err := io.ReadFull(in, buf); err != nil {
			return fmt.Errorf("count the lines of %s: %w", r.path, err)
		}
		r.line += r.form.CountLines(buf)
	}
	return nil
}
