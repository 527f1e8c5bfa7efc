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

	"weir/internal/base/colname"
	"weir/internal/base/hivepath"
	"weir/internal/connector/csv"
	"weir/internal/record/fieldprune"
	"weir/stream"
)

// A CSVReader is the stream.Reader of a tap that reads CSV. It converts each row to a JSON object, and returns these as
// lines or blocks.
//
// The format (encoding, separator and column names) is detected separately for each file. A position is an offset into
// the CSV text, so a reader that resumes within a file reopens that file to detect the format again.
type CSVReader struct {
	// Reader buffers the input from its Source: buf[head:] is the text that is read but not yet consumed, and fill reads
	// more. If damaged input ends the source early, the Reader keeps the error in corruptionErr. Its numberer, which puts
	// line numbers into a header of each record, is nil if none are needed.
	Reader
	files         FileSource // the source, or nil if the source is a single stream
	cfg           Config
	legacyParsing bool // This generation of the partition was started by an early release, and keeps that release's CSV parsing.
	// polled is set if one goroutine polls this source among many others, so the source returns ErrWouldBlock instead of
	// blocking. Such a source knows its current file only after it has read from it.
	polled        bool
	warningCounts map[string]int     // how often each warning was logged
	spellings     *colname.Spellings // nil until the first header is read
	columnTypes   csv.ColumnTypes    // nil unless cells are marked with their types
	markedBody    []byte             // the last record with such marks

	csvFileState

	// The following fields describe the record under construction.
	csvBytes  int    // the size of its rows as CSV
	body      []byte // the JSON of its rows
	rowCount  int
	rowLines  []int // the line on which each row starts, if records carry their line numbers
	firstLine int   // the line at which its text starts
	pruned    bool  // Further rows are pruned: they contain only the fields that later steps read.
	// omittedBytes is how much JSON pruning has left out. It counts towards the target size, so that a pruned block
	// ends where the unpruned one would.
	omittedBytes int
}

// csvFileState is the part of a CSVReader that is reset for each file.
type csvFileState struct {
	path           string          // "" until the file is started
	format         *csv.FileFormat // nil until it is detected
	uncertainSince time.Time       // when a pipe or a program first gave too few rows to be sure of the format
	// preambleBytes is the size of the unconsumed text before the first data row, such as titles and the header row. That
	// text is consumed together with the first record, so it has no position of its own.
	preambleBytes  int
	line           int   // the line number of the next row, not counting the lines in uncountedBytes
	uncountedBytes int64 // size of the text before the offset at which reading resumed, until its lines are counted
	hasRows        bool
	mayPrune       bool

	// hiveColumns are added to each row. They come from Hive-style directory names in path, such as year=2024.
	hiveColumns []hivepath.Column
}

// Dialect returns the CSV settings of c, with c.Encoding as the default encoding. Settings that c lacks are zero.
func Dialect(c Config) csv.Dialect {
	d := *cmp.Or(c.Dialect, new(csv.Dialect))
	d.Encoding = cmp.Or(d.Encoding, c.Encoding)
	return d
}

// FileSource is implemented by a Source that reads a sequence of files, each of which has its own CSV format.
type FileSource interface {
	// Exhausted reports whether no files remain.
	Exhausted() bool
	// MayBlock reports whether the current file is a pipe or a device, so that a read may block.
	MayBlock() bool
	// Reopen returns the text of a file from its start.
	Reopen(path string) (io.ReadCloser, error)
}

// NewCSVReader returns a reader of the CSV in src, which starts bytesBefore bytes into the input. If legacy is set, it
// parses rows as the first releases of weir did.
func NewCSVReader(c Config, src Source, r FramingRule, bytesBefore int64, legacy bool) *CSVReader {
	files, _ := src.(FileSource)
	return &CSVReader{Reader: *NewReader(c, src, r, bytesBefore), files: files, cfg: c, legacyParsing: legacy, warningCounts: make(map[string]int)}
}

// Resume prepares to read a file from offset on. It reopens the file to detect the format from its start.
func (r *CSVReader) Resume(path string, offset int64) error {
	r.path = path
	in, err := r.files.Reopen(path)
	if err != nil {
		return err
	}
	defer in.Close() // The file is only read.
	f, err := csv.ReadFormat(in, dialectOfFile(r.cfg, path), MaxRecordBytes(r.cfg), r.legacyParsing)
	if err == nil {
		err = r.nameColumns(f)
	}
	if err != nil {
		return r.withFileName(err)
	}
	r.setFormat(f)
	if offset <= int64(f.Size) { // Reading resumes within the preamble, which is f.Size bytes long.
		r.preambleBytes -= int(offset)
		return nil
	}
	r.csvFileState = csvFileState{path: path, format: f, line: 1, uncountedBytes: offset, hasRows: true, mayPrune: r.mayPrune,
		hiveColumns: r.hiveColumns}
	if r.numberer != nil {
		return r.countLinesBeforeResume()
	}
	return nil
}

// setFormat adopts the detected format of a file, and logs what is unusual or ambiguous about it.
func (r *CSVReader) setFormat(f *csv.FileFormat) {
	// A pruned row retains the fields that later steps read, and the start of the row, which error messages quote.
	headBytes := fieldprune.ExcerptBytes
	if HasStoredColumns(r.cfg) { // Such rows always have line numbers, so none is quoted. One column keeps them from being empty.
		headBytes = 1
	}
	f.SetRequiredColumns(r.cfg.pruning.fields, headBytes)
	r.format = f
	if r.cfg.Columns == nil { // Otherwise f adds those that are selected.
		r.hiveColumns = HiveColumns(r.cfg, r.path)
	}
	r.mayPrune = r.pruneMarker != nil && r.hiveColumns == nil && (!HasStoredColumns(r.cfg) || f.NumColumns() > 1 && canSeek(r.path))
	r.preambleBytes = f.Size
	r.line = f.Line
	// f.Notes describes what is unusual about the format.
	if found := strings.Join(f.Notes, "; "); found != "" {
		r.warn(1, "detected the dialect of a CSV file", "form", found)
	}
	// f.Doubts describes the ambiguities that are too minor to reject the file.
	for _, warning := range f.Doubts {
		r.warn(1, "a CSV file may be misread", "why", warning)
	}
}

// maxWarnings limits both how often a reader repeats a warning about a file or row, and how many distinct warnings it
// logs.
const maxWarnings = 20

// warn logs a warning at most maxTimes times. If maxTimes is 1, the same text with different args counts as a different
// warning.
func (r *CSVReader) warn(maxTimes int, text string, args ...any) {
	key := text
	if maxTimes == 1 {
		key += fmt.Sprint(args...)
	}
	if n := r.warningCounts[key]; n < maxTimes && (n > 0 || len(r.warningCounts) < maxWarnings) {
		r.warningCounts[key]++
		if n == maxWarnings-1 {
			args = append(args, "further", "not logged")
		}
		Logger(r.cfg).Warn(text, append([]any{"file", r.path}, args...)...)
	}
}

// Next returns the next row, or a block of rows. The body and the position are valid until the next call.
func (r *CSVReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.files != nil && r.files.Exhausted() {
		return stream.Out{}, nil, io.EOF
	}
	// A tap with unbounded input skips a bad row instead of failing. Discard the rest of such a row first.
	if r.skippedLine != nil {
		return r.skipLine(ctx, r.format.FirstLineLen)
	}
	for {
		var err error
		switch fileEnded := r.atEOF || r.atFileEnd; {
		case r.path == "" && r.polled && r.head == len(r.buf):
			r.atFileEnd = false
			if err = io.EOF; !r.atEOF {
				err = r.fill(ctx)
			}
		case r.path == "":
			err = r.startFile()
		case r.format == nil:
			err = r.detectFormat(ctx)
		case r.head+r.preambleBytes+r.csvBytes > len(r.buf) && fileEnded: // Damaged input has ended the file short of the text that was expected.
			err = io.EOF
		default:
			if typing := r.cfg.cellTyping; typing != nil && r.columnTypes == nil {
				if r.columnTypes, err = typing.choose(r.cfg.LedgerDir, r.detectTypes); err != nil {
					return stream.Out{}, nil, err
				}
			}
			var complete bool
			complete, err = r.collectRows(r.buf[min(r.head+r.preambleBytes, len(r.buf)):], fileEnded, r.maxLines(ctx))
			if rowErr, ok := err.(*csv.RowError); ok && r.unbounded {
				return r.handleBadRow(ctx, rowErr)
			}
			if err != nil {
				break
			}
			if !complete {
				err = r.fillOrNextFile(ctx)
			} else if out, position := r.finishRecord(); len(out.Body) > 0 { // Otherwise all rows were empty.
				return out, position, nil
			}
		}
		if err != nil {
			// If damaged input has cut a row short, report the damage instead of the resulting error in that row.
			rowErr := r.withFileName(err)
			return r.handleBadFile(ctx, cmp.Or(r.corruptionErr, rowErr))
		}
	}
}

// formatDetectionTimeout is how long a pipe or a program has to deliver enough rows to be sure of the format. After
// that, the format is detected from the rows that have arrived.
const formatDetectionTimeout = time.Second

// detectFormat sets the format of the current file if the buffered text suffices, and otherwise reads more.
func (r *CSVReader) detectFormat(ctx context.Context) error {
	mayBlock := r.files == nil || r.polled || r.files.MayBlock()
	f, err := csv.Detect(r.buf[r.head:], dialectOfFile(r.cfg, r.path), MaxRecordBytes(r.cfg), r.atEOF || r.atFileEnd, mayBlock, r.legacyParsing)
	switch {
	case err != nil:
		return err
	case f == nil:
		return r.fill(ctx)
	case r.uncertainSince.IsZero():
		r.uncertainSince = time.Now()
	}
	// f.Sure is set if more rows are unlikely to change the detected format.
	if !f.Sure && r.polled {
		if err := r.fill(ctx); err != ErrWouldBlock { // If no more data is available, detect from what is there.
			return err
		}
	}
	if f.Sure || r.polled || time.Since(r.uncertainSince) >= formatDetectionTimeout {
		// f.Unclear is empty unless the file is too ambiguous to be read without a further setting, and then says why.
		if f.Unclear != "" {
			return &csv.RowError{Why: f.Unclear}
		}
		if err := r.nameColumns(f); err != nil {
			return err
		}
		if err := checkUpsertedFields(r.cfg, r.path, f.ColumnNames()); err != nil {
			return err
		}
		r.setFormat(f)
		return nil
	}
	readCtx, cancel := context.WithDeadline(ctx, r.uncertainSince.Add(formatDetectionTimeout))
	defer cancel()
	if err := r.fill(readCtx); ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// fillOrNextFile reads more input, or moves on to the next file if the current one has ended.
func (r *CSVReader) fillOrNextFile(ctx context.Context) error {
	if !r.atEOF && !r.atFileEnd {
		return r.fill(ctx)
	}
	if r.preambleBytes > 0 {
		r.finishRecord()
	}
	if !r.hasRows && r.corruptionErr == nil {
		r.warn(maxWarnings, "a CSV file has no rows of data", "names", r.format.NumColumns(), "remedy", "if its only row is data, set names")
	}
	if r.atEOF {
		r.hasRows = true // A further call must not warn again.
		// If bad rows of a stream were skipped, end with the error of the first one.
		return cmp.Or(r.firstSkipErr, io.EOF)
	}
	r.atFileEnd = false
	r.csvFileState = csvFileState{}
	return nil
}

// startFile starts the file at the source's current location. If that location is in the middle of the file, startFile
// also detects the format.
func (r *CSVReader) startFile() error {
	path, offset := r.src.Location()
	if r.files != nil && offset > 0 {
		return r.Resume(path, offset)
	}
	r.path = path
	return nil
}

// finishRecord consumes the preamble and the rows of the record under construction, and returns the record.
func (r *CSVReader) finishRecord() (stream.Out, stream.Position) {
	out := stream.Out{Body: r.body}
	// Check, for the first record only, whether the rows lack a column that a Hive-style directory name has.
	if r.hive != nil && len(r.body) > 0 {
		r.warnIfHiveColumnMissing(r.body)
	}
	// origin, if set, adds headers that name the file and offset that the record came from.
	if path, offset := r.src.Location(); r.origin != nil {
		out.Header = r.origin.newHeader(path, offset+int64(r.preambleBytes))
	}
	if len(r.rowLines) > 0 {
		r.numberRows(&out)
	}
	if r.columnTypes != nil {
		r.markCells(&out)
	}
	var mark string
	if _, offset := r.src.Location(); r.pruned {
		mark = fmt.Sprintf(csvMarkFormat, offset+int64(r.preambleBytes), r.csvBytes, r.firstLine)
	}
	text := r.buf[r.head:][:r.preambleBytes+r.csvBytes]
	r.head += len(text)
	r.bytesBefore += int64(len(text))
	r.hasRows = r.hasRows || len(r.body) > 0
	r.preambleBytes = 0
	r.csvBytes = 0
	r.rowCount = 0
	r.pruned = false
	r.omittedBytes = 0
	r.body = r.body[:0]
	r.rowLines = r.rowLines[:0]
	position := r.src.Consume(text)
	// If collectRows has decided to prune the block, mark it as pruned, and track it until it is acked.
	r.pruneMarker.markIfEntered(&out, position, mark)
	return out, position
}

// maxLineBitmapBits limits the bitmap that setLineNumbers writes. At 6 bits for each character of base64, it takes 2 KiB
// of the 4 KiB that are available to all headers of a record.
const maxLineBitmapBits = 2 << 10 * 6

// numberRows adds to a record the header stream.HeaderAt, which says at which lines of which file its rows are.
func (r *CSVReader) numberRows(out *stream.Out) {
	if ln := r.numberer; r.files != nil && ln.path != r.path {
		ln.path, ln.headerSuffix = r.path, ln.formatName(r.path)
	}
	r.setLineNumbers(out, r.rowLines)
}

// setLineNumbers sets the header stream.HeaderAt for rows that start on the given lines. For consecutive lines, the
// first number is enough. Otherwise a bitmap follows it, in which a 1 is a row and a 0 advances to the next line. No
// header is set if that bitmap might not fit, because it is too long or because the headers of r.origin need space too.
func (r *Reader) setLineNumbers(out *stream.Out, numbers []int) {
	ln := r.numberer
	first := numbers[0]
	count := len(numbers)
	ln.buf = strconv.AppendInt(ln.buf[:0], int64(first), 10)
	if span := numbers[count-1] - first; span != count-1 {
		if span+count > maxLineBitmapBits || r.origin != nil {
			return
		}
		bits := make([]byte, (span+count+7)/8)
		for i, line := range numbers {
			bit := line - first + i
			bits[bit/8] |= 1 << (bit % 8)
		}
		ln.buf = base64.RawStdEncoding.AppendEncode(append(ln.buf, '+'), bits)
	}
	ln.setHeader(out)
}

// collectRows adds the rows in text to the record, and reports whether the record is complete. A record is complete
// when its CSV or its JSON reaches the target size, or when the next row is invalid or would make it too large. maxRows
// limits the rows in the record; 0 means no limit.
func (r *CSVReader) collectRows(text []byte, atEOF bool, maxRows int) (complete bool, err error) {
	limit, target := r.rule.RecordMax, r.rule.targetBytes(r.bytesBefore+int64(r.preambleBytes))
	// Use smaller blocks if that spreads the input better over a cluster's workers.
	if r.blockLimiter != nil {
		target = min(target, r.blockLimiter.targetBytes(r.bytesBefore+int64(r.preambleBytes), 0))
	}
	scannable, atSizeLimit := text[:min(len(text), limit+1)], len(text) > limit
	for len(r.body)+r.omittedBytes < target && r.csvBytes < target && (maxRows == 0 || r.rowCount < maxRows) {
		if r.csvBytes == 0 {
			r.firstLine = r.line
		} else if r.pruned && r.line-r.firstLine >= maxRereadLines && HasStoredColumns(r.cfg) {
			break
		}
		prevLen := len(r.body)
		if prevLen > 0 {
			r.body = append(r.body, '\n')
		}
		start, lines := len(r.body), 1
		// Try the fast path for ordinary rows first. It returns n == 0 for any other row.
		body, n, omitted := r.format.AppendPlain(r.body, scannable[r.csvBytes:], r.pruned)
		if n > 0 {
			r.body = body
		} else if r.csvBytes < len(scannable) {
			n, err = r.appendRow(scannable[r.csvBytes:], atEOF && !atSizeLimit, atSizeLimit && r.csvBytes == 0)
			lines = r.format.CountLines(scannable[r.csvBytes:][:n])
		}
		if r.hiveColumns != nil && err == nil {
			r.body = hivepath.AddColumns(r.body, start, r.hiveColumns)
		}
		if err == nil && len(r.body) > start && len(r.body)+r.omittedBytes+omitted > limit {
			err = r.rowError("is longer than %d bytes as JSON: raise record-max", limit)
		}
		if err != nil || len(r.body) == start {
			r.body = r.body[:prevLen]
		} else if r.numberer != nil {
			r.rowLines = append(r.rowLines, r.line)
		}
		switch {
		case err != nil && prevLen == 0:
			return false, err
		case err != nil:
			return true, nil // This row starts the next record.
		case n == 0 && atSizeLimit && r.csvBytes == 0:
			return false, r.rowError("%s", csv.TooLongReason(limit))
		case n == 0: // No complete row is left. A pipe's framing, FrameAvailableLines, does not wait for more.
			return r.csvBytes > 0 && (atSizeLimit || atEOF || r.rule.Cut == FrameAvailableLines), nil
		}
		r.csvBytes, r.line = r.csvBytes+n, r.line+lines
		r.omittedBytes += omitted
		if len(r.body) > prevLen {
			r.rowCount++
		}
		// After a block's first row, decide whether to prune the rest. If that row lacks a field that later steps read, the user
		// may have misspelled it, and the warning needs the other fields to suggest a similar name. Otherwise tryEnterGate asks
		// for permission to prune the block. That is denied once some role needs complete rows.
		if prevLen == 0 && len(r.body) > 0 && r.mayPrune {
			r.pruned = fieldprune.HasAllFields(r.body, r.cfg.pruning.fields) && r.pruneMarker.tryEnterGate(r.bytesBefore)
		}
	}
	return true, nil
}

// appendRow converts a row that the fast path cannot handle, and returns the size of its CSV text. It appends nothing
// for a row that is skipped.
func (r *CSVReader) appendRow(text []byte, atEOF, atSizeLimit bool) (n int, err error) {
	line := r.line
	if r.uncountedBytes > 0 {
		line = 0 // The line number is unknown.
	}
	r.body, n, err = r.format.Append(r.body, text, line, atEOF, atSizeLimit)
	switch err {
	case nil:
	case csv.ErrNoValues, csv.ErrRepeatedHeader:
		r.warn(1, err.Error())
	case csv.ErrRagged: // the row has the wrong number of fields, and is skipped
		err = r.countLinesBeforeResume()
		r.warn(maxWarnings, csv.ErrRagged.Error(), "line", r.line)
		return n, err
	default:
		return n, r.rowError("%v", err)
	}
	return n, nil
}

// withFileName sets the file name in err if it is a *csv.RowError.
func (r *CSVReader) withFileName(err error) error {
	if rowErr, ok := errors.AsType[*csv.RowError](err); ok {
		rowErr.File = r.path
	}
	return err
}

// rowError returns a *csv.RowError for the next row.
func (r *CSVReader) rowError(format string, args ...any) error {
	if err := r.countLinesBeforeResume(); err != nil {
		return err
	}
	return &csv.RowError{Line: r.line, Why: fmt.Sprintf(format, args...)}
}

// countLinesBeforeResume counts the lines before the offset at which reading resumed, which makes r.line a line number in
// the whole file.
func (r *CSVReader) countLinesBeforeResume() error {
	if r.uncountedBytes == 0 {
		return nil
	}
	in, err := r.files.Reopen(r.path)
	if err != nil {
		return err
	}
	defer in.Close()
	for buf := make([]byte, MinReadBytes); r.uncountedBytes > 0; r.uncountedBytes -= int64(len(buf)) {
		buf = buf[:min(r.uncountedBytes, MinReadBytes)]
		if _, err := io.ReadFull(in, buf); err != nil {
			return fmt.Errorf("count the lines of %s: %w", r.path, err)
		}
		r.line += r.format.CountLines(buf)
	}
	return nil
}
