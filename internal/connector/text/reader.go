package text

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/record/fieldprune"
	"weir/internal/record/linelimit"
	"weir/internal/record/rowtype"
	"weir/stream"
)

var newline = []byte{'\n'}

// A Source is the stream of bytes that a Reader splits into records: a sequence of files, a pipe, or the output of a
// program. The source, not the reader, defines the format of positions.
type Source interface {
	// Read reads into p, and returns at least one byte or an error. io.EOF ends the source, ErrNextFile ends only the
	// current file, and ErrRewind discards the bytes that were read but not consumed.
	Read(ctx context.Context, p []byte) (int, error)
	// Consume marks p, the bytes of the next record, as consumed and returns the position after them. The position is
	// valid until the next call.
	Consume(p []byte) stream.Position
	// Location returns where the first unconsumed byte is: the name of its file as shown to users, and the offset in
	// that file.
	Location() (name string, offset int64)
	Close() error
}

// A Reader is the stream.Reader behind every tap that reads text. It reads from a Source into a buffer, asks a
// FramingRule where the next record ends, and has the source turn the consumed bytes into a position. EventReader and
// CSVReader embed it for its buffering and its handling of bad input.
//
// The buffer holds the pending bytes, which have been read but not yet returned. Until the next call to Next, it also
// holds the last record.
//
// A Reader also takes part in pruning, an optimization that omits the fields which no later step reads. It marks a
// block with a header to let later roles prune it. Parquet rows can be pruned earlier, while they are decoded, and
// their blocks get the same header. A fieldprune.Gate is a switch that allows pruning, and counts the marked blocks in
// flight. It closes for good when something needs complete lines, such as a new edge.
type Reader struct {
	src          Source
	readDecoded  readFunc            // reads src through decoders; nil if src is read directly
	decompressor *streamDecompressor // nil unless readDecoded includes one
	// decoder converts other character sets to UTF-8. Positions count the bytes of src, so it also maps the converted text
	// back to those bytes. It is nil if no conversion is needed, or if the source is never resumed.
	decoder *charsetDecoder
	rule    FramingRule
	// blockLimiter makes blocks smaller, so that they spread over a cluster's workers. It is nil if only rule applies.
	blockLimiter *BlockSizeLimiter
	origin       *Origin           // adds headers that tell where a record came from; may be nil
	numberer     *lineNumberer     // nil if records get no line numbers
	shortenSlice SliceShortener    // may be nil
	sliceNames   *lineNumberer     // shortens the names of files for the marks of slices; nil for text
	typedSource  TypedSource       // src, if its values get their types; otherwise nil
	spans        []rowtype.Span    // scratch buffer of markTypes
	pruneMarker  *pruneMarker      // marks the blocks that later roles may prune; may be nil
	columnGate   *fieldprune.Gate  // knows which Parquet rows were pruned of unused columns; nil if none are
	widener      *widener          // may be nil
	hive         *hivePartitioning // handles Hive-style columns, which are key=value directories in a path; may be nil

	// expectsJSON is set if the lines must be JSON, allowsBinary if the input need not be text, and skipBlank if blank
	// records are dropped.
	expectsJSON, allowsBinary, skipBlank bool

	buf           []byte // buf[head:] holds the pending bytes
	head          int
	bytesBefore   int64 // bytes of the partition that precede buf[head]
	atEOF         bool  // The source has no more bytes.
	corruptionErr error // the data error that ended the source early, or nil
	atFileEnd     bool  // The pending bytes end a file, and another file follows.

	unbounded   bool     // Bad lines, rows and files are skipped instead of failing the tap.
	skippedLine *badLine // set while the pending bytes start inside a line that is being skipped
	// firstSkipErr is the error for the first bad input that was skipped. It is set only if the source does not read files,
	// as with a pipe. Next returns it at the end, instead of io.EOF.
	firstSkipErr error
}

// NewReader returns a reader of lines or blocks. bytesBefore is how many bytes of the partition precede the start of
// src. For CSV, use NewCSVReader.
func NewReader(c Config, src Source, r FramingRule, bytesBefore int64) *Reader {
	reader := &Reader{src: src, rule: r, blockLimiter: c.Spread, origin: c.Origin, bytesBefore: bytesBefore,
		expectsJSON: c.JSON, allowsBinary: c.Raw, skipBlank: c.SkipBlank}
	reader.pruneMarker = newPruneMarker(c, r)
	reader.columnGate, reader.widener = c.readColumns.Gate, newWidener(c, src)
	reader.hive = c.hive
	if c.marksTypes {
		reader.typedSource, _ = src.(TypedSource)
	}
	if DecodesLines(c) {
		reader.decoder = &charsetDecoder{cfg: WithSharedWarnings(c), readRaw: src.Read, src: src}
		reader.readDecoded = reader.decoder.read
	}
	if r.Cut == FrameSlices {
		reader.sliceNames, reader.shortenSlice = newLineNumberer(nil), c.shortenSlice
	} else if c.Numbered {
		reader.numberer = newLineNumberer(reader.decoder)
	}
	if s, ok := src.(UnboundedSource); ok {
		reader.unbounded = s.Endless()
	}
	return reader
}

// NewLiveReader returns a reader for a source that cannot be read again, such as a pipe. It frames lines, CSV rows or
// multi-line log events according to c, and never holds back a line in order to fill a block.
func NewLiveReader(c Config, src Source) stream.Reader {
	rule := NewFramingRule(c, FrameAvailableLines)
	switch {
	case c.CSV:
		r := NewCSVReader(c, src, rule, 0, false) // 0 bytes precede src; false selects the current CSV parser
		r.addStreamDecoders(c)
		return r
	case c.Events != nil:
		// When an EventReader resumes, a ConsumedAhead tells it which lines it has already emitted. Here there are none.
		r := NewEventReader(c, src, rule, 0, ConsumedAhead{})
		r.mayBlock = true // a read from src may have to wait for input
		r.addStreamDecoders(c)
		return r
	}
	r := NewReader(c, src, rule, 0)
	r.addStreamDecoders(c)
	return r
}

// addStreamDecoders makes r decompress its source, convert it to UTF-8 and convert JSON to JSON Lines, as far as c
// requires. It does for a stream what a FileDecoder does for a file.
func (r *Reader) addStreamDecoders(c Config) {
	name, _ := r.src.Location()
	r.readDecoded = r.src.Read
	r.decoder = nil
	if !c.Raw {
		r.decompressor = &streamDecompressor{name: name, readInput: r.readDecoded}
		r.readDecoded = r.decompressor.read
	}
	r.readDecoded = withCharsetDecoding(c, name, r.readDecoded)
	if c.convertsJSON() {
		r.readDecoded = (&jsonLinesConverter{cfg: c, name: name, readInput: r.readDecoded}).read
	}
}

// Source returns the source that r reads.
func (r *Reader) Source() Source { return r.src }

// Next returns the next record. The body and the position are valid until the next call.
func (r *Reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.rule.Cut == FrameSlices {
		return r.nextSlice(ctx)
	}
	if r.skippedLine != nil {
		return r.skipLine(ctx, plainLineLen)
	}
	for {
		pending := r.buf[r.head:]
		if r.bytesBefore == 0 {
			if err := r.checkIsText(pending); err != nil {
				return r.handleBadFile(ctx, err)
			}
		}
		if err := r.checkIsJSONLines(pending); err != nil {
			return r.handleBadFile(ctx, err)
		}
		n, ok := r.nextRecordLen(pending, r.atEOF || r.atFileEnd)
		values := r.binaryValues()
		if !ok && values != nil { // The line may fit without its binary values, so it is needed in full.
			n = plainLineLen(pending)
			ok = n > 0 || !r.atEOF && !r.atFileEnd
		}
		switch {
		case !ok:
			return r.handleLongLine(ctx)
		case n > 0:
			n = firstLinesLen(pending[:n], r.maxLines(ctx))
			if r.hive != nil {
				r.warnIfHiveColumnMissing(pending[:n])
			}
			// Find out whether these Parquet rows were decoded without their unused columns.
			pruned := r.columnGate != nil && r.columnGate.Covers(r.src.Location())
			if pruned {
				n = prunedBlockLen(pending[:n])
			}
			out := stream.Out{Body: bytes.TrimSuffix(pending[:n], newline)}
			if values != nil {
				if out, n = values.takeRecord(pending[:n], r.rule.RecordMax); n == 0 {
					return r.handleLongLine(ctx)
				}
			}
			if pruned && r.widener != nil {
				var err error
				if out.Body, n, err = r.widen(ctx, pending[:n]); err != nil {
					return stream.Out{}, nil, err
				}
				pruned = false
			}
			if r.origin != nil {
				out.Header = r.origin.newHeader(r.src.Location())
			}
			raw := r.decoder.rawBytesOf(pending[:n])
			if r.numberer != nil {
				if err := r.numberer.numberRecord(ctx, r.src, &out, len(raw)); err != nil {
					return stream.Out{}, nil, err
				}
			}
			r.markTypes(&out, n)
			pos := r.advance(n, raw)
			if r.skipBlank && jsonl.IsBlank(out.Body) {
				// ErrGone tells the caller to use up the record's sequence number without sending anything.
				return stream.Out{}, pos, stream.ErrGone
			}
			if pruned {
				setPruneHeader(&out, plainMark)
				// Otherwise mark the block as prunable, if the gate still permits that.
			} else if r.pruneMarker.tryEnterGate(r.bytesBefore - int64(len(raw))) {
				r.pruneMarker.markIfEntered(&out, pos, plainMark)
			}
			return out, pos, nil
		case r.atEOF:
			// The source has ended. handleBadFile skips a corrupt file if it can, and returns any other error, such as io.EOF.
			return r.handleBadFile(ctx, cmp.Or(r.corruptionErr, r.firstSkipErr, io.EOF))
		}
		r.atFileEnd = false
		if err := r.fill(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// advance consumes n pending bytes and returns the position after them. raw holds the same bytes as the source
// delivered them, before charset decoding.
func (r *Reader) advance(n int, raw []byte) stream.Position {
	r.head += n
	r.bytesBefore += int64(len(raw))
	r.decoder.consume(len(raw))
	return r.src.Consume(raw)
}

// maxLines returns how many lines the next block may have in a run with --limit, or 0 if there is no limit.
func (r *Reader) maxLines(ctx context.Context) int {
	// rule.Cut says whether records are lines or blocks. A record that is a single line needs no limit.
	if r.rule.Cut == FrameLines {
		return 0
	}
	return linelimit.LineCap(ctx)
}

// firstLinesLen returns the size of the given number of lines at the start of text. It returns len(text) if text has no
// more lines than that, or if lines is 0.
func firstLinesLen(text []byte, lines int) int {
	if lines == 0 {
		return len(text)
	}
	rest := text
	for ; lines > 0 && len(rest) > 0; lines-- {
		_, rest, _ = bytes.Cut(rest, newline)
	}
	return len(text) - len(rest)
}

// MinReadBytes is the smallest buffer offered to a read. It equals the default capacity of a pipe; see pipe(7).
const MinReadBytes = 64 << 10

// fill reads more input into the buffer. It records the end of a file or of the source in r, rather than returning an
// error for it.
func (r *Reader) fill(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.decoder.hasBytesAfterLastRecord() {
		// The file has ended with bytes that decode to no text, such as a lone byte order mark. Discarding 0 bytes of text
		// consumes them.
		r.discard(0)
	}
	pending := r.buf[r.head:]
	// The target block size for standard input grows with the amount that has been read.
	if in, ok := r.src.(*stdinSource); ok && in.targetBlockBytes != nil {
		r.rule.Block = in.targetBlockBytes()
	}
	size := r.rule.readSize(len(pending), r.bytesBefore)
	if r.rule.Cut == FrameSlices { // Reading any further would make the next slice before this one is sent.
		size = sliceFrameLen(pending) - len(pending)
	}
	if cap(pending)-len(pending) < size {
		dst := r.buf[:0]
		if cap(dst) < len(pending)+size {
			dst = make([]byte, 0, len(pending)+size)
		}
		r.buf, r.head = append(dst, pending...), 0
	}
	switch err := r.readInto(ctx, len(r.buf)+size); {
	case errors.Is(err, io.EOF):
		r.atEOF = true
	case errors.Is(err, ErrNextFile):
		r.atFileEnd = true
	case errors.Is(err, ErrRewind):
		r.buf = r.buf[:r.head]
	// Exit code 65 means corrupt data. Still emit the complete lines before it, even as a short block.
	case stream.ExitCode(err) == 65:
		r.buf = r.buf[:r.head+bytes.LastIndexByte(r.buf[r.head:], '\n')+1]
		r.atEOF, r.corruptionErr = true, err
	default:
		return err
	}
	return nil
}

// readInto appends to the buffer until it is at most limit bytes long. It normally reads once. Inside a long line it
// keeps reading, because searching and moving the whole line after each short read would take quadratic time.
func (r *Reader) readInto(ctx context.Context, limit int) error {
	read := r.readDecoded
	if read == nil {
		read = r.src.Read
	}
	for {
		end := len(r.buf)
		n, err := read(ctx, r.buf[end:limit])
		r.buf = r.buf[:end+n]
		inLongLine := end-r.head >= MinReadBytes && len(r.buf)-r.head <= r.rule.MaxBodyBytes()
		if err != nil || !inLongLine || len(r.buf) == limit || bytes.IndexByte(r.buf[end:], '\n') >= 0 || bytes.IndexByte(r.buf[end:], '\r') >= 0 {
			return err
		}
	}
}

// Done implements stream.Reader, and is called when the record at pos is finished. It only tells pruneMarker, which
// tracks the marked blocks in flight. Nothing is stored, because a position holds everything that is needed to resume.
func (r *Reader) Done(pos stream.Position, _ error) { r.pruneMarker.onAck(pos) }

// Close releases the reader and closes its source.
func (r *Reader) Close() error {
	r.pruneMarker.close()
	if r.decompressor != nil {
		r.decompressor.close()
	}
	return r.src.Close()
}

// A Source returns these errors to control its Reader. They are not failures.
var (
	ErrNextFile = errors.New("a file has ended, and another begins")
	ErrRewind   = errors.New("what was read and not taken comes again")
)

// SleepIdle sleeps for d, or until ctx is done. The tap's metrics count that time as waiting for input, not as reading.
func SleepIdle(ctx context.Context, d time.Duration) error {
	defer stream.Starved(ctx)() // Starved starts the idle period, and the function that it returns ends it.
	return wait.Sleep(ctx, d)
}
