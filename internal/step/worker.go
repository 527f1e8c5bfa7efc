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
	"weir/internal/brokermsg"
	"weir/internal/fieldprune"
	"weir/internal/step/jq"
	"weir/stream"
)

var newline = []byte{'\n'}

// excerptBytes is how much of a line a reason quotes where the line's number is not known.
const excerptBytes = fieldprune.ExcerptBytes

// taker is what a step does with a line. It belongs to one worker.
type taker interface {
	// take adds what comes of a line to the worker's outputs. After an error it has added nothing. ctx ends an endless filter.
	take(ctx context.Context, w *worker, line []byte) error
}

// worker has what one call of Handle needs. It keeps its machine and its buffers from call to call.
type worker struct {
	cfg      *Config
	taker    taker
	combiner *combiner // the taker, if it is one
	watchdog watchdog
	outputs  []output          // one for each named port, and the plain one
	plain    *output           // the last of outputs
	header   map[string]string // of an output with stream.HeaderAt

	succeeded bool // Some line was taken without an error.

	// Of the batch.
	to       destination
	batch    *stream.Batch // nil in a step with state
	previews bool          // The taker only looks at the lines, and gets them again.

	// Of the record.
	i        int // in the batch
	record   *stream.Record
	file     bool // it is one document, whatever newlines it has
	place    place
	messages brokermsg.LineIndex
	numbered bool    // its outputs say where their lines come from
	failed   []int   // the indices of its lines that a combiner has given up, in order
	run      *output // It has the newest lines, if the step interleaves.
	skip     []int   // those of failed that a second pass has yet to pass over

	// Of the line.
	index  int  // among the lines of the record, from 0
	offset int  // of its first byte in the record
	exact  bool // the taker gets the bytes that the record has
	full   bool // an output has enough for a record
}

func newWorker(cfg *Config, k taker) *worker {
	w := &worker{cfg: cfg, taker: k, header: make(map[string]string)}
	w.combiner, _ = k.(*combiner)
	if filters, ok := k.(interface{ SetSource(jq.Source) }); ok {
		filters.SetSource(w)
	}
	for _, port := range slices.Concat(cfg.traits.Ports, cfg.traits.Routes) {
		w.outputs = append(w.outputs, output{port: port})
	}
	w.outputs = append(w.outputs, output{})
	w.plain = &w.outputs[len(w.outputs)-1]
	w.watchdog.deadline = cfg.Deadline
	return w
}

// handle works on a batch until ctx is done.
func (w *worker) handle(ctx context.Context, b *stream.Batch) {
	w.batch = b
	w.to = toBatch{b}
	if w.cfg.Func == nil {
		w.watchdog.start(ctx)
		defer w.watchdog.stop()
	}
	var unfetched error
	if j, ok := w.taker.(*joiner); ok {
		unfetched = j.fetch(ctx, w)
	}
	for i := 0; i < len(b.Records) && ctx.Err() == nil; i++ {
		if unfetched != nil {
			b.Nack(i, unfetched)
		} else if err := w.apply(ctx, w.to, b.Records, i); err != nil {
			b.Nack(i, err)
		}
	}
	w.to = nil
	w.batch, w.record = nil, nil
}

// preview shows all lines of the batch to the taker. No line fails here.
func (w *worker) preview(ctx context.Context) error {
	w.previews = true
	defer func() { w.previews = false }()
	for w.i = range w.batch.Records {
		w.record = &w.batch.Records[w.i]
		w.file = w.record.IsFile()
		w.locate()
		if err := w.lines(ctx); err != nil {
			return err
		}
	}
	return nil
}

// apply makes the outputs and the dead letters of record i. Its error is about no line: they could not be handed on.
func (w *worker) apply(ctx context.Context, to destination, rs []stream.Record, i int) (err error) {
	w.to = to
	w.i = i
	w.record = &rs[i]
	w.failed = w.failed[:0]
	w.run = w.plain
	if len(w.cfg.Tombstones) > 0 && brokermsg.IsTombstone(w.record.Body, w.record.Header) {
		w.succeeded = true
		return w.passTombstone(ctx)
	}
	w.file = w.record.IsFile()
	w.locate()
	w.beginPruning()
	if w.combiner != nil {
		err = w.combiner.combine(ctx, w)
	} else {
		err = w.lines(ctx)
	}
	for k := range w.outputs {
		if err == nil {
			err = w.emit(ctx, &w.outputs[k], true)
		}
		w.outputs[k].reset(w.cfg.RecordMax)
	}
	return err
}

// lines gives each line of the record to the taker.
func (w *worker) lines(ctx context.Context) error {
	body := w.record.Body
	if docs := w.documents(); docs != nil {
		return w.eachDocument(ctx, docs)
	}
	if w.record.Header[brokermsg.HeaderValue] != "" && w.cfg.traits.ReadsJSON {
		body = brokermsg.FlattenDocuments(body)
	}
	exact := bytes.Equal(body, w.record.Body) // This costs nothing for the same slice.
	for w.index, w.offset = 0, 0; w.offset <= len(body); w.index++ {
		line := body[w.offset:]
		if end := bytes.IndexByte(line, '\n'); end >= 0 && !w.file {
			line = line[:end]
		}
		w.exact = exact
		if err := w.line(ctx, line); err != nil {
			return err
		}
		w.offset += len(line) + 1
	}
	return nil
}

// documents returns the documents of a record that begins with one of several lines, as a request or the output of a program may.
// nil: the record is read line by line.
func (w *worker) documents() [][]byte {
	if w.cfg.traits.MakesJSON && !w.cfg.traits.ReadsJSON || w.file || w.cfg.Func != nil && w.place.first > 0 {
		return nil
	}
	first, _, more := bytes.Cut(jsonl.Trim(w.record.Body), newline)
	if !more || !jsonl.IsDocumentStart(first) {
		return nil
	}
	docs, _ := jsonl.Values(w.record.Body)
	return docs
}

// eachDocument gives each document to the taker as one line, which has the number of its first one.
func (w *worker) eachDocument(ctx context.Context, docs [][]byte) error {
	body := w.record.Body
	w.index, w.offset = 0, 0
	for _, doc := range docs {
		start := cap(body) - cap(doc) // doc is a part of body
		w.index += bytes.Count(body[w.offset:start], newline)
		w.offset, w.exact = start, false
		if err := w.line(ctx, jsonl.ToSingleLine(doc)); err != nil {
			return err
		}
	}
	return nil
}

// line gives a line to the taker, and makes a dead letter of it if it fails. Any line may begin with a byte order mark, so that the
// result does not depend on where a tap has cut its input.
func (w *worker) line(ctx context.Context, line []byte) error {
	if len(w.skip) > 0 && w.skip[0] == w.index {
		w.skip = w.skip[1:]
		return nil
	}
	text := fieldpath.TrimLine(line)
	for size := len(line); len(text) < size; { // an empty file leaves its mark before that of the next one
		size, text = len(text), fieldpath.TrimLine(text)
	}
	if w.blank(text) {
		return nil
	}
	w.exact = w.exact && len(text) == len(line)
	switch err := w.take(ctx, text); {
	case err != nil && ctx.Err() != nil:
		return context.Cause(ctx)
	case w.previews:
		return nil
	case err != nil && w.cfg.traits.ReadsJSON && !w.file && !utf8.Valid(text):
		return w.fail(ctx, line, fmt.Errorf("%w%s, or set encoding on the tap and read the input again", err, jsonl.ErrorHint(text)))
	case err != nil && w.cfg.traits.ReadsJSON:
		return w.fail(ctx, line, fmt.Errorf("%w%s", err, jsonl.ErrorHint(text)))
	case err != nil:
		return w.fail(ctx, line, err)
	}
	w.succeeded = true
	if w.cfg.Interleaves {
		if err := w.endRun(ctx); err != nil {
			return err
		}
	}
	if w.full {
		return w.emitFull(ctx)
	}
	return nil
}

// take has the taker work on a line. All kinds but a function do so under the watchdog.
func (w *worker) take(ctx context.Context, line []byte) error {
	if w.cfg.Func != nil {
		return w.taker.take(ctx, w, line)
	}
	err := w.taker.take(w.watchdog.next(), w, line)
	if err != nil && w.watchdog.fired() && ctx.Err() == nil {
		err = w.watchdog.again(func(ctx context.Context) error { return w.taker.take(ctx, w, line) })
	}
	return err
}

// blank reports whether a line is only white space, and is to be skipped. Tabs between empty fields are not, and a function gets all lines.
func (w *worker) blank(line []byte) bool {
	if w.cfg.Func != nil || !jsonl.IsBlank(line) {
		return false
	}
	p := w.cfg.Parse
	return p == nil || p.From != "" || p.Sep == "" || !bytes.Contains(line, []byte(p.Sep))
}

// fail makes a dead letter of the current line. Its reason names the line by its number in the input, or else by how it begins.
func (w *worker) fail(ctx context.Context, line []byte, why error) error {
	if w.combiner != nil && !w.combiner.apart {
		w.failed = append(w.failed, w.index)
	}
	l := stream.FailedLine{Index: w.index, Body: line}
	number := w.place.number(w.index)
	if w.messages.IsPerLine() {
		number = 0 // It counts only within the record.
		l.Header = map[string]string{brokermsg.HeaderMessages: w.messages.HeaderForLine(w.index)}
	}
	switch path := w.record.Header["path"]; {
	case w.file && path != "":
		l.Err = fmt.Errorf("file %s: %w", path, why)
	case !w.file && number > 0:
		l.Err = fmt.Errorf("line %d of %s: %w", number, cmp.Or(w.place.file, "the input"), why)
		text, at := strconv.FormatUint(number, 10), w.place.header([]uint64{number})
		if w.hasRoom(2, len(stream.HeaderLine)+len(text)+len(stream.HeaderAt)+len(at)) {
			l.Header = map[string]string{stream.HeaderLine: text, stream.HeaderAt: at} // a replay that fails again names the same line
		}
	case len(line) > excerptBytes:
		l.Err = fmt.Errorf("the line that begins %q: %w", bytes.ToValidUTF8(line[:excerptBytes], nil), why)
	default:
		l.Err = fmt.Errorf("the line %q: %w", line, why)
	}
	return w.to.PoisonLine(ctx, w.i, l)
}
