package text

import (
	"bytes"
	"cmp"
	"context"

	"weir/internal/connector/badinput"
	"weir/internal/connector/csv"
	"weir/stream"
)

// This file handles bad input for a Reader, which splits the bytes of a Source, such as files or a program's output,
// into records. A bounded tap fails on bad input, because it can be corrected and read again. An unbounded tap must
// keep running, so it skips the bad line, row or file, once package badinput has stored it.
//
// For a skipped item, the Reader returns stream.ErrGap and the position after the item. The item takes up a sequence
// number like a record, but has no content.

// UnboundedSource may be implemented by a Source. If Endless reports true, the input may never end, so bad lines and
// rows are skipped.
type UnboundedSource interface{ Endless() bool }

// FileSkipper may be implemented by an UnboundedSource, in which case bad files are skipped too.
type FileSkipper interface {
	// SkipFile abandons the rest of the current file, and returns the position after it. The source's next Read starts
	// the next file.
	SkipFile() stream.Position
}

// maxLineEndBytes is the length of the longest line terminator that is accepted: two carriage returns and a line feed,
// in UTF-16. That many bytes must stay buffered for a terminator to be recognized.
const maxLineEndBytes = 6

// maxSkippedLineBytes applies to a source that does not read files, such as a program's output. After discarding this
// much of one line, the reader concludes that the source has no lines at all, like /dev/zero. It is four times the
// largest value of the key "record-max", which limits the size of a record.
const maxSkippedLineBytes = 256 << 20

// badLine is a line that is being skipped.
type badLine struct {
	cause error
	// text is the part that was read so far. It has at most one byte more than is stored, which shows that there was more.
	text []byte
}

func (l *badLine) add(text []byte) {
	l.text = append(l.text, text[:min(len(text), badinput.MaxDataBytes+1-len(l.text))]...)
}

// reportSkip stores, counts and logs a skipped item. For a source that does not read files, such as a program, it also
// saves the first cause in r.firstSkipErr. Even an unbounded source of that kind may end, for example when the program
// exits. The reader then returns the saved error instead of io.EOF, to show that the input was incomplete.
func (r *Reader) reportSkip(ctx context.Context, cause error, text []byte) error {
	// The sources that read files are those that implement NumberedSource, which supplies file names and line numbers.
	if _, readsFiles := r.src.(NumberedSource); !readsFiles {
		r.firstSkipErr = cmp.Or(r.firstSkipErr, cause)
	}
	return badinput.Report(ctx, cause, bytes.TrimSuffix(text, []byte{'\n'}))
}

// discard consumes n pending bytes without making a record of them, and returns the position after them. The pending
// bytes, r.buf[r.head:], have been read from the source but are not in a record yet.
func (r *Reader) discard(n int) stream.Position {
	raw := r.decoder.rawBytesOf(r.buf[r.head:][:n]) // Positions count the bytes before charset decoding.
	if r.numberer != nil {                          // r.numberer gives records their line numbers, and tracks the offset for that.
		r.numberer.nextOffset += int64(len(raw))
	}
	return r.advance(n, raw)
}

// skipLine discards the rest of r.skippedLine, which may have any length, and reports it at its end. firstLineLen returns the
// size of the first line of its argument, or 0 if that line does not end there.
func (r *Reader) skipLine(ctx context.Context, firstLineLen func([]byte) int) (stream.Out, stream.Position, error) {
	_, readsFiles := r.src.(NumberedSource)
	line := r.skippedLine
	for start := r.bytesBefore; readsFiles || r.bytesBefore-start < maxSkippedLineBytes; { // bytesBefore counts the bytes consumed so far.
		pending := r.buf[r.head:]
		if n := firstLineLen(pending); n > 0 || r.atEOF || r.atFileEnd {
			n = cmp.Or(n, len(pending))
			line.add(pending[:n])
			if err := r.reportSkip(ctx, line.cause, line.text); err != nil {
				return stream.Out{}, nil, err
			}
			r.skippedLine = nil
			return stream.Out{}, r.discard(n), stream.ErrGap
		}
		if n := (len(pending) - maxLineEndBytes) &^ 1; n > 0 { // An even number keeps UTF-16 aligned.
			line.add(pending[:n])
			r.discard(n)
		}
		if err := r.fill(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
	// The line is longer than maxSkippedLineBytes, so give up.
	return stream.Out{}, nil, cmp.Or(r.firstSkipErr, line.cause)
}

func plainLineLen(text []byte) int { return bytes.IndexByte(text, '\n') + 1 }

// handleLongLine handles a line longer than "record-max" at the start of the pending bytes.
func (r *Reader) handleLongLine(ctx context.Context) (stream.Out, stream.Position, error) {
	name, offset := r.src.Location()
	return r.handleBadLine(ctx, &DataError{File: name, Offset: offset, RecordMax: r.rule.RecordMax})
}

// handleBadLine skips the next line if the source is unbounded. Otherwise it returns cause.
func (r *Reader) handleBadLine(ctx context.Context, cause error) (stream.Out, stream.Position, error) {
	if !r.unbounded {
		return stream.Out{}, nil, cause
	}
	if r.numberer != nil { // Count the line, so that later lines get the right numbers.
		if err := r.numberer.numberRecord(ctx, r.src, new(stream.Out), 0); err != nil {
			return stream.Out{}, nil, err
		}
	}
	r.skippedLine = &badLine{cause: cause}
	return r.skipLine(ctx, plainLineLen)
}

// handleBadFile skips the rest of the current file if cause is a data error (exit code 65) and the source is an
// unbounded FileSkipper. Otherwise it returns cause.
func (r *Reader) handleBadFile(ctx context.Context, cause error) (stream.Out, stream.Position, error) {
	files, canSkip := r.src.(FileSkipper)
	if !canSkip || !r.unbounded || stream.ExitCode(cause) != 65 {
		return stream.Out{}, nil, cause
	}
	if err := r.reportSkip(ctx, cause, nil); err != nil {
		return stream.Out{}, nil, err
	}
	r.buf = r.buf[:r.head]
	r.atEOF = false
	r.atFileEnd = false
	r.corruptionErr = nil
	r.decoder.resetFile()
	return stream.Out{}, files.SkipFile(), stream.ErrGap
}

// handleBadFile is like Reader.handleBadFile, and also resets the CSV state of a skipped file.
func (r *CSVReader) handleBadFile(ctx context.Context, cause error) (stream.Out, stream.Position, error) {
	out, position, err := r.Reader.handleBadFile(ctx, cause)
	if err == stream.ErrGap {
		r.csvFileState = csvFileState{}
		r.csvBytes = 0
	}
	return out, position, err
}

// handleBadRow skips the next row. If the row has invalid quotes or is too long, its end is unknown, so only its first
// line is skipped.
func (r *CSVReader) handleBadRow(ctx context.Context, cause *csv.RowError) (stream.Out, stream.Position, error) {
	// Only the header row and empty rows can precede the bad row in the unfinished record. Finish that record to consume
	// them, and discard it.
	r.finishRecord()
	pending := r.buf[r.head:]
	n := r.format.FirstRowLen(pending[:min(len(pending), r.rule.RecordMax+1)])
	if n == 0 && r.corruptionErr != nil { // The row is incomplete because the compressed file is corrupt from here on.
		return r.handleBadFile(ctx, r.corruptionErr)
	}
	r.hasRows = true
	if n > 0 {
		if err := r.reportSkip(ctx, r.withFileName(cause), pending[:n]); err != nil {
			return stream.Out{}, nil, err
		}
		r.line += r.format.CountLines(pending[:n])
		return stream.Out{}, r.discard(n), stream.ErrGap
	}
	r.line++
	r.skippedLine = &badLine{cause: r.withFileName(cause)}
	return r.skipLine(ctx, r.format.FirstLineLen)
}
