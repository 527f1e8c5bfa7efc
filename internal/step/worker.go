package step

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf8"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/expr/jq"
	"weir/internal/record/brokermsg"
	"weir/internal/record/docbuffer"
	"weir/internal/record/fieldprune"
	"weir/stream"
)

var newline = []byte{'\n'}

// maxExcerptBytes is how much of a failed line its error message quotes when the line number is unknown.
const maxExcerptBytes = fieldprune.ExcerptBytes

// lineProcessor is the per-line logic of one kind of step, such as jq or parse. Each worker has its own.
type lineProcessor interface {
	// processLine adds the outputs for a line to the worker's buffers. If it returns an error, it must have added
	// nothing. Cancelling ctx stops a filter that does not terminate.
	processLine(ctx context.Context, w *worker, line []byte) error
}

// worker is the part of a step that all kinds share; it is unrelated to the workers that run programs. It splits a
// record into lines, passes each line to the kind's lineProcessor, turns failed lines into dead letters, and packs the
// outputs into records.
//
// Two kinds of step may process a record twice:
//
//   - A lookup adds rows from an external store to lines. It makes a first pass over a batch to collect the keys, in order
//     to query them together.
//   - An aggregate combines the lines of a record into partial results. If one of those is too large, it processes the
//     lines again one by one, to find the line that is responsible. It then skips the lines that are already dead letters.
//
// One goroutine uses a worker at a time. Workers are reused across batches, along with their jq interpreter and their
// buffers.
type worker struct {
	cfg           *Config
	processor     lineProcessor
	combiner      *combineProcessor // the same as processor if the step is an aggregate, and otherwise nil
	watchdog      watchdog          // cancels a line that takes too long
	outputs       []portBuffer      // one for each named port, followed by the default (unnamed) port
	defaultOutput *portBuffer       // the last element of outputs
	headerBuf     map[string]string // reused for outputs whose headers differ from the input's

	// lineWithBuffers and lineAsText are the current line before and after withInspectedText, if that has changed it.
	lineWithBuffers, lineAsText []byte

	forwardsOnly     bool // the processor passes lines on without looking at them
	anyLineSucceeded bool // at least one line was processed without an error

	// State of the current batch.
	dest           destination   // receives the outputs and dead letters
	batch          *stream.Batch // nil in a stateful step
	collectingKeys bool          // a lookup's first pass is running, which only collects the keys of the lines

	// State of the current record.
	recordIndex       int // within the batch
	record            *stream.Record
	addedMarker       *docbuffer.Set      // for the typed values of a lookup, if record has no marker; may be nil
	isWholeFile       bool                // the record is a file, which is processed as a single line even if it contains newlines
	numbering         lineNumbering       // the number that each of the record's lines had in the tap's input
	messages          brokermsg.LineIndex // the message of a broker, such as Kafka, that each line came from
	tracksLineNumbers bool                // outputs carry the input line numbers of their lines
	failedLines       []int               // indexes of the lines that an aggregate has dead-lettered, ascending
	lastOutput        *portBuffer         // the buffer with the most recent lines; used to emit in input order
	linesToSkip       []int               // the failedLines yet to be skipped while an aggregate reprocesses the record
	pruneMark         string              // the value of fieldprune.Header
	holdsWholeRows    bool                // the worker has locked Pruning.WholeRows

	// State of the current line.
	lineIndex      int  // within the record, from 0
	lineOffset     int  // of the line's first byte within the record
	lineUnmodified bool // the processor sees exactly the bytes that are in the record
	hasFullRecord  bool // some output buffer holds enough for a full record
}

func newWorker(cfg *Config, processor lineProcessor) *worker {
	w := &worker{cfg: cfg, processor: processor, headerBuf: make(map[string]string)}
	w.combiner, _ = processor.(*combineProcessor)
	// A processor with jq filters asks the worker where the current line came from.
	if filters, ok := processor.(interface{ SetSource(jq.LineSource) }); ok {
		filters.SetSource(w)
	}
	// A step has two kinds of named ports. Ports are built into its kind, and Routes are defined by the user's settings.
	for _, port := range slices.Concat(cfg.traits.Ports, cfg.traits.Routes) {
		w.outputs = append(w.outputs, portBuffer{port: port})
	}
	w.outputs = append(w.outputs, portBuffer{})
	w.defaultOutput = &w.outputs[len(w.outputs)-1]
	w.watchdog.deadline = cfg.Deadline
	return w
}

// handleBatch processes the records of a batch, and stops early if ctx is cancelled.
func (w *worker) handleBatch(ctx context.Context, b *stream.Batch) {
	w.batch = b
	w.dest = batchDestination{b}
	// Func is set if the step is a Go function in the user's program. The watchdog does not apply to such a step.
	if w.cfg.Func == nil {
		w.watchdog.start(ctx)
		defer w.watchdog.stop()
	}
	var fetchErr error
	if p, ok := w.processor.(*lookupProcessor); ok {
		fetchErr = p.prefetchRows(ctx, w)
	}
	for i := 0; i < len(b.Records) && ctx.Err() == nil; i++ {
		if fetchErr != nil {
			b.Nack(i, fetchErr)
		} else if err := w.processRecord(ctx, w.dest, b.Records, i); err != nil {
			b.Nack(i, err)
		}
	}
	w.dest = nil
	w.batch, w.record = nil, nil
}

// collectBatchKeys passes all lines of the batch to a lookup's processor, so that it can query their keys together. No
// line is dead-lettered, because all are processed again afterwards.
func (w *worker) collectBatchKeys(ctx context.Context) error {
	w.collectingKeys = true
	defer func() { w.collectingKeys = false }()
	for w.recordIndex = range w.batch.Records {
		w.record = &w.batch.Records[w.recordIndex]
		w.isWholeFile = w.record.IsFile()
		w.loadLineSource()
		if err := w.processLines(ctx); err != nil {
			return err
		}
	}
	return nil
}

// processRecord emits the outputs and dead letters of rs[i] to dest. A failed line does not cause an error. An error
// means that the results could not be delivered.
func (w *worker) processRecord(ctx context.Context, dest destination, rs []stream.Record, i int) (err error) {
	w.dest = dest
	w.recordIndex = i
	w.record, w.addedMarker = &rs[i], nil
	w.failedLines = w.failedLines[:0]
	w.lastOutput = w.defaultOutput
	// A tombstone is a broker message without a value, so it has no lines to process. It is forwarded to the ports that
	// cfg.Tombstones lists, if there are any.
	if len(w.cfg.Tombstones) > 0 && brokermsg.IsTombstone(w.record.Body, w.record.Header) {
		w.anyLineSucceeded = true
		return w.forwardTombstone(ctx)
	}
	w.isWholeFile = w.record.IsFile()
	// Decode from the record's headers which input line and which broker message each of its lines came from.
	w.loadLineSource()
	// Check whether the tap has allowed the step to prune this record, that is, to omit the fields that no later step reads.
	w.preparePruning()
	defer w.releaseWholeRows()
	if w.combiner != nil {
		err = w.combiner.combineRecord(ctx, w)
	} else {
		err = w.processLines(ctx)
	}
	// Emit all that is left in the buffers, including records that are not full.
	for k := range w.outputs {
		if err == nil {
			err = w.emitBuffer(ctx, &w.outputs[k], true)
		}
		w.outputs[k].reset(w.cfg.RecordMax)
	}
	return err
}

// processLines passes each line of the current record to the processor.
func (w *worker) processLines(ctx context.Context) error {
	body := w.record.Body
	if docs := w.splitDocuments(); docs != nil {
		return w.processDocuments(ctx, docs)
	}
	// A broker message whose value contains newlines has the header HeaderValue. Its JSON documents may span several lines,
	// so put each of them on a single line.
	if w.record.Header[brokermsg.HeaderValue] != "" && w.cfg.traits.ReadsJSON {
		body = brokermsg.FlattenDocuments(body)
	}
	isOneLine := w.isWholeFile || !w.parsesText() && w.record.IsDocument()
	unmodified := bytes.Equal(body, w.record.Body) // constant time if both are the same slice
	for w.lineIndex, w.lineOffset = 0, 0; w.lineOffset <= len(body); w.lineIndex++ {
		line := body[w.lineOffset:]
		if end := bytes.IndexByte(line, '\n'); end >= 0 && !isOneLine {
			line = line[:end]
		}
		w.lineUnmodified = unmodified
		if err := w.handleLine(ctx, line); err != nil {
			return err
		}
		w.lineOffset += len(line) + 1
	}
	return nil
}

// parsesText reports whether the step parses lines of plain text into JSON. Such a step reads even a document by lines.
func (w *worker) parsesText() bool { return w.cfg.traits.MakesJSON && !w.cfg.traits.ReadsJSON }

// splitDocuments returns the JSON values of a record that is a document, or a series of indented values such as jq
// prints. It returns nil for any other text.
func (w *worker) splitDocuments() [][]byte {
	// Do not look for multi-line documents in these cases:
	//
	//   - The step parses lines of plain text into JSON.
	//   - The record is a file, which is never split.
	//   - The step is a Go function, and the record has line numbers, which shows that a tap has read it as lines.
	if w.parsesText() || w.isWholeFile || w.cfg.Func != nil && w.numbering.first > 0 {
		return nil
	}
	first, _, more := bytes.Cut(jsonl.Trim(w.record.Body), newline)
	if !more || !jsonl.IsDocumentStart(first) && !w.record.IsDocument() {
		return nil
	}
	docs, _ := jsonl.Values(w.record.Body)
	return docs
}

// processDocuments passes each document to the processor as a single line, numbered like the document's first line.
func (w *worker) processDocuments(ctx context.Context, docs [][]byte) error {
	body := w.record.Body
	w.lineIndex, w.lineOffset = 0, 0
	for _, doc := range docs {
		start := cap(body) - cap(doc) // doc is a subslice of body
		w.lineIndex += bytes.Count(body[w.lineOffset:start], newline)
		w.lineOffset, w.lineUnmodified = start, false
		if err := w.handleLine(ctx, jsonl.ToSingleLine(doc)); err != nil {
			return err
		}
	}
	return nil
}

// handleLine passes a line to the processor, and dead-letters it if that fails. A byte order mark is stripped from
// every line, not only the first, so that the result does not depend on where a tap split its input into blocks.
func (w *worker) handleLine(ctx context.Context, line []byte) error {
	if len(w.linesToSkip) > 0 && w.linesToSkip[0] == w.lineIndex {
		w.linesToSkip = w.linesToSkip[1:]
		return nil
	}
	text := fieldpath.TrimLine(line)
	// TrimLine removes a trailing CR and one byte order mark, so repeat it until nothing changes. Several marks in a row occur
	// if files have been concatenated, and one of them contained nothing but its mark.
	for size := len(line); len(text) < size; {
		size, text = len(text), fieldpath.TrimLine(text)
	}
	if w.isBlank(text) {
		return nil
	}
	w.lineUnmodified = w.lineUnmodified && len(text) == len(line)
	switch err := w.runProcessor(ctx, text); {
	case err != nil && ctx.Err() != nil:
		return context.Cause(ctx)
	case w.collectingKeys:
		return nil
	case err != nil && w.cfg.traits.ReadsJSON && !w.isWholeFile && !utf8.Valid(text):
		return w.deadLetterLine(ctx, line, fmt.Errorf("%w%s, or set encoding on the tap and read the input again", err, jsonl.ErrorHint(text)))
	case err != nil && w.cfg.traits.ReadsJSON:
		return w.deadLetterLine(ctx, line, fmt.Errorf("%w%s", err, jsonl.ErrorHint(text)))
	case err != nil:
		return w.deadLetterLine(ctx, line, err)
	}
	w.anyLineSucceeded = true
	if w.cfg.Interleaves { // outputs must be emitted in input order, not port by port
		if err := w.flushOnPortChange(ctx); err != nil {
			return err
		}
	}
	if w.hasFullRecord {
		return w.emitFullRecords(ctx)
	}
	return nil
}

// runProcessor calls the processor for one line. All kinds except Go functions run under the watchdog, and get a
// second attempt if it fires.
func (w *worker) runProcessor(ctx context.Context, line []byte) error {
	if w.cfg.Func != nil {
		return w.processor.processLine(ctx, w, line)
	}
	line, err := w.withInspectedText(line)
	if err != nil {
		return err
	}
	err = w.processor.processLine(w.watchdog.startLine(), w, line)
	if err != nil && w.watchdog.hasFired() && ctx.Err() == nil {
		err = w.watchdog.runSecondAttempt(func(ctx context.Context) error { return w.processor.processLine(ctx, w, line) })
	}
	return err
}

// isBlank reports whether a line is only white space and should be skipped. A line of separators between empty fields,
// such as tabs, is not blank. A Go function receives all lines.
func (w *worker) isBlank(line []byte) bool {
	if w.cfg.Func != nil || !jsonl.IsBlank(line) {
		return false
	}
	p := w.cfg.Parse
	// The exception is a parse step that splits the line itself, rather than one of its fields (From), at the separator
	// Sep. A line that contains the separator has fields.
	return p == nil || p.From != "" || p.Sep == "" || !bytes.Contains(line, []byte(p.Sep))
}

// deadLetterLine turns the current line into a dead letter. The error identifies the line by its number in the input
// or, if that is unknown, by an excerpt.
func (w *worker) deadLetterLine(ctx context.Context, line []byte, reason error) error {
	// In an aggregate's first pass over the record, remember the line so that a second pass can skip it. flushesEachLine
	// is set only during the second pass.
	if w.combiner != nil && !w.combiner.flushesEachLine {
		w.failedLines = append(w.failedLines, w.lineIndex)
	}
	l := stream.FailedLine{Index: w.lineIndex, Body: line}
	number := w.numbering.lineNumber(w.lineIndex)
	// If the record's lines come from several broker messages, give the dead letter the metadata of this line's message. The
	// lines of such a record are numbered from 1 within the record, so the number would mean nothing to the user.
	if w.messages.IsPerLine() {
		number = 0
		l.Header = map[string]string{brokermsg.HeaderMessages: w.messages.HeaderForLine(w.lineIndex)}
	}
	if w.record.Buffers != nil {
		line = docbuffer.AppendSummary(nil, line, w.record.Buffers)
	}
	switch path := w.record.Header["path"]; {
	case w.isWholeFile && path != "":
		l.Err = fmt.Errorf("file %s: %w", path, reason)
	case !w.isWholeFile && number > 0:
		l.Err = fmt.Errorf("line %d of %s: %w", number, cmp.Or(w.numbering.file, "the input"), reason)
		text, numbering := strconv.FormatUint(number, 10), w.numbering.encodeHeader([]uint64{number})
		if w.canAddHeaders(2, len(stream.HeaderLine)+len(text)+len(stream.HeaderAt)+len(numbering)) {
			// Store the line number in headers, so that a replay that fails again reports the same line. HeaderLine is the plain
			// number, and HeaderAt the encoded line numbering.
			l.Header = map[string]string{stream.HeaderLine: text, stream.HeaderAt: numbering}
		}
	case len(line) > maxExcerptBytes:
		l.Err = fmt.Errorf("the line that begins %q: %w", bytes.ToValidUTF8(line[:maxExcerptBytes], nil), reason)
	default:
		l.Err = fmt.Errorf("the line %q: %w", line, reason)
	}
	if err := w.restoreRow(&l, number); err != nil {
		return err
	}
	return w.dest.PoisonLine(ctx, w.recordIndex, l) // stores l as a dead letter
}
