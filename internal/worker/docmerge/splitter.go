// Package docmerge treats records as JSON objects, which weir calls documents. It performs no I/O.
//
// A Splitter builds a request from each document of a record, and merges the responses into that document. It does so for
// one record (Wrap), for many records of one line (Group), or for the lines of blocks (SendBlocks).
//
// NewMergeHandler combines the results of a fork's branches into one record. A Splitter in a branch therefore annotates its
// outputs with the fields that it has changed (changes.go).
package docmerge

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"sync"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/callee"
	"weir/internal/worker/frame"
	"weir/internal/worker/function"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

var newline = []byte{'\n'}

// A Splitter splits the records of a role into documents, builds the request for each, and merges the responses. It is
// immutable. A nil *Splitter belongs to a role whose records are arbitrary text.
type Splitter struct {
	workerconfig.Document
	role             string
	onePerRecord     bool                    // a record with several objects is bad
	acceptsNonFinite bool                    // an object may have NaN and Infinity
	passesBuffers    bool                    // a request may refer to buffers
	takesBlocks      bool                    // the lines of a record are independent documents
	body             *requestBuilder         // nil if a program gets the entire document, and for an endpoint
	columns          func() function.Columns // Config.Columns of a Python function

	sendsField func(name string) bool // see WithSentFields; nil for a program
}

// NewSplitter returns the Splitter of an endpoint or a Go function, or nil if d is nil.
func NewSplitter(d *workerconfig.Document, role string, nonIdempotent bool) *Splitter {
	if d == nil {
		return nil
	}
	return &Splitter{Document: *d, role: role, onePerRecord: nonIdempotent}
}

// NewProgramSplitter returns the Splitter of a program, or nil if cfg.Document is nil.
func NewProgramSplitter(cfg workerconfig.Config) (*Splitter, error) {
	d := NewSplitter(cfg.Document, cfg.Role, cfg.NonIdempotent)
	if d == nil {
		return nil, nil
	}
	d.takesBlocks, d.passesBuffers = cfg.GetsDocumentBlocks(), cfg.PassesBuffers()
	if cfg.Function != nil && len(cfg.Exec) > 0 && !function.IsJavaScript(cfg.Exec[0]) {
		d.acceptsNonFinite, d.columns = true, cfg.Columns
	}
	return d.WithBody(cfg.Body)
}

// restoresNumbers reports whether a merge must undo the rounding of numbers to doubles.
func (d *Splitter) restoresNumbers() bool { return d.columns == nil || !d.columns().RoundsNoNumber() }

// Wrap wraps handle so that it is called once for each JSON object in a record, and so that its responses are
// merged into that object if d asks for it. A record may contain several objects, or none. An invalid document or
// response fails the record with a stream.Poison. If d is nil, records are arbitrary text and handle is returned
// unchanged.
func (d *Splitter) Wrap(handle callee.Func) callee.Func {
	if d == nil {
		return handle
	}
	// handleDoc passes one document of r to handle. rawDoc is that document as it arrived.
	handleDoc := func(ctx context.Context, doc *documentMerger, r stream.Record, em stream.Emitter, rawDoc []byte, isOnlyDocument bool) error {
		// The program gets the document on one line. Only a file that is a single document, and whose response replaces it,
		// is passed on unchanged.
		input := r.Out
		if d.Merge || d.body != nil || !r.IsFile() || !isOnlyDocument || r.Buffers != nil {
			request, err := d.request(ctx, doc, nil)
			if err != nil {
				return err
			}
			r.Body = request
		}
		if d.Merge && r.Buffers.IsFileSet() {
			rawDoc = doc.keepOnlyPath()
		}
		if err := handle(ctx, r, doc.emitterForResponses(d, input, rawDoc, em)); err != nil {
			return err
		}
		return doc.finish(ctx)
	}
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		var storage [1]*documentMerger
		docs, err := appendDocuments(storage[:0], &r, d)
		if err != nil {
			return stream.Poison(err)
		}
		defer releaseDocuments(docs)
		if len(docs) == 1 {
			return handleDoc(ctx, docs[0], r, em, r.Body, true)
		}
		// Between a fork and its merge role, a record must be one document, because the merge role joins exactly one document
		// from each branch. The emitter shows whether this role is in such a branch: only there does it accept annotations
		// (stream.Annotator), the metadata that tells the merge role what a branch has changed.
		annotator, _ := em.(stream.Annotator)
		if _, feedsMerge := annotationCapacity(annotator); feedsMerge && len(docs) > 1 {
			return stream.Poison(fmt.Errorf("role %s emitted %d documents as one record, which the merge would combine into one: %s",
				r.From, len(docs), splitDocumentsHint))
		}
		combined := &multiDocumentEmitter{Emitter: em}
		for _, doc := range docs {
			if err := handleDoc(ctx, doc, r, combined, doc.text, false); err != nil {
				return err
			}
			// An HTTP endpoint distinguishes requests by their record ID. Change the ID's hash of the body (Sum), so that
			// each document has an ID of its own.
			r.ID.Sum++
		}
		return combined.flush(ctx)
	}
}

// EachRequest calls collect with the request for each document of r, or with r itself if d is nil. It emits nothing.
func (d *Splitter) EachRequest(ctx context.Context, r stream.Record, collect func(request stream.Record) error) error {
	return d.Wrap(func(_ context.Context, r stream.Record, _ stream.Emitter) error { return collect(r) })(ctx, r, discard{})
}

// EmitResults emits the outputs of r. next returns the result of each request, in the order of EachRequest.
func (d *Splitter) EmitResults(ctx context.Context, p *callee.Role, r stream.Record, em stream.Emitter, next func() *callee.Buffer) error {
	return d.Wrap(func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		return p.EmitResult(ctx, next(), &r, em)
	})(ctx, r, em)
}

// discard is an emitter that drops all outputs.
type discard struct{}

func (discard) Emit(context.Context, stream.Out) error        { return nil }
func (discard) EmitBatch(context.Context, []stream.Out) error { return nil }
func (discard) Offer(stream.Out) error                        { return nil }

// Merges reports whether responses are merged into their documents. d may be nil.
func (d *Splitter) Merges() bool { return d != nil && d.Merge }

// CanMerge reports whether an output consists of responses that can be merged into a document.
func (d *Splitter) CanMerge(o stream.Out) bool {
	if bytes.HasPrefix(o.Body, []byte("{")) && jsonl.Valid(o.Body) { // fast path
		return true
	}
	_, err := parseResponses(&stream.Record{Out: o}, d.Under)
	return err == nil
}

// documentMerger holds one JSON object of a record. It is also an emitter that merges each response of the program into
// that object, and forwards the result.
type documentMerger struct {
	text           []byte
	fields         jsonObject
	mayBeNonFinite bool           // text may have NaN or Infinity where fields has references
	buffers        *docbuffer.Set // those of its record

	// The fields from here to awaitsResponse are set by emitterForResponses.
	stream.Emitter
	protectsFields      bool
	restoresNumbers     bool
	restoresTypes       bool       // the program gets JSON for typed values
	responseField, role string     // responseField is Document.Under
	original            []byte     // the document as it arrived
	input               stream.Out // the output if there is no response: the document on one line
	awaitsResponse      bool       // Document.Merge is set, and nothing has been emitted yet

	merged     jsonObject // the document merged with the latest response
	mergedText []byte     // merged, encoded as one line
}

// documentPool reuses documentMergers, because allocating their buffers would cost more than the rest of their
// processing.
var documentPool = sync.Pool{New: func() any { return new(documentMerger) }}

// maxPooledDocumentBytes is the size of the largest document that is returned to the pool. The pool may hold thousands,
// each with a buffer of this size.
const maxPooledDocumentBytes = 8 << 10

// appendDocuments parses the documents of a record and appends them to docs. It fails if any of them lacks a field that
// the role requires.
func appendDocuments(docs []*documentMerger, r *stream.Record, d *Splitter) ([]*documentMerger, error) {
	before := len(docs)
	doc := documentPool.Get().(*documentMerger)
	// Fast path: the body is exactly one JSON object, which is validated and split into fields in one pass.
	if doc.text = r.Body; doc.fields.TryAddMembers(r.Body) {
		docs = append(docs, doc)
	} else {
		texts, err := parseObjects(r)
		var isNonFinite bool
		if err != nil && d.acceptsNonFinite {
			texts, isNonFinite = splitNonFiniteObjects(r.Body)
		}
		if err != nil && !isNonFinite {
			return docs, err
		}
		if d.onePerRecord && len(texts) > 1 {
			return docs, callee.ErrSeveralCalls
		}
		for _, text := range texts {
			doc := &documentMerger{text: text, mayBeNonFinite: isNonFinite}
			if isNonFinite {
				text = referToNonFinite(text)
			}
			doc.fields.AddMembers(text)
			docs = append(docs, doc)
		}
	}
	for _, doc := range docs[before:] {
		doc.buffers = r.Buffers
		for _, name := range d.Requires {
			if doc.fields.IndexOf(name) < 0 {
				return docs[:before], fmt.Errorf("the document has no %q, which role %s requires", name, d.role)
			}
		}
	}
	return docs, nil
}

// releaseDocuments returns documents to the pool. They must not be used afterwards.
func releaseDocuments(docs []*documentMerger) {
	for _, doc := range docs {
		doc.release()
	}
}

func (doc *documentMerger) release() {
	if len(doc.text) > maxPooledDocumentBytes || cap(doc.mergedText) > maxPooledDocumentBytes {
		return
	}
	doc.fields.Reset()
	doc.merged.Reset()
	*doc = documentMerger{fields: doc.fields, merged: doc.merged, mergedText: doc.mergedText}
	documentPool.Put(doc)
}

// keepOnlyPath removes the content from the document of a file, so that a merge has it only if the function returns it. It
// returns the new text.
func (doc *documentMerger) keepOnlyPath() []byte {
	doc.text = append(doc.fields.AppendValue([]byte(`{"path":`), "path"), '}')
	doc.fields.Reset()
	doc.fields.AddMembers(doc.text)
	return doc.text
}

// emitterForResponses returns the emitter to which the responses to the document must go. The caller must call finish once the
// program has responded.
func (doc *documentMerger) emitterForResponses(d *Splitter, input stream.Out, original []byte, em stream.Emitter) stream.Emitter {
	doc.restoresNumbers, doc.restoresTypes = d.Merge && d.restoresNumbers(), !d.passesBuffers
	if !d.Merge {
		return em
	}
	doc.Emitter, doc.responseField, doc.role = em, d.Under, d.role
	doc.protectsFields = d.ProtectsFields
	if input.Body = doc.text; doc.mayBeNonFinite {
		input.Body = referToNonFinite(input.Body)
	}
	input.Body = jsonl.ToSingleLine(input.Body)
	doc.input, doc.original, doc.awaitsResponse = input, original, true
	return doc
}

// multiDocumentEmitter forwards the outputs for a record with several documents. An output's ID depends on how many
// outputs came before it, so stderr lines are held back until the end, where they cannot change the IDs of responses.
// The emitter also joins the outputs for a file into one file, because several files with the same name would overwrite
// each other.
type multiDocumentEmitter struct {
	stream.Emitter
	file   *stream.Out
	stderr []stream.Out
}

func (e *multiDocumentEmitter) Emit(ctx context.Context, o stream.Out) error {
	if o.Port != "" || o.Header[stream.HeaderRecord] != stream.RecordFile {
		return e.Emitter.Emit(ctx, o)
	}
	if e.file == nil {
		e.file = &stream.Out{Key: bytes.Clone(o.Key), Header: maps.Clone(o.Header)}
	}
	e.file.Body, e.file.Buffers = append(append(e.file.Body, bytes.TrimSuffix(o.Body, newline)...), '\n'), e.file.Buffers.With(o.Buffers.Retained())
	return nil
}

// EmitBatch holds back the program's stderr lines, which are the only outputs that are emitted as a batch.
func (e *multiDocumentEmitter) EmitBatch(_ context.Context, outs []stream.Out) error {
	for _, o := range outs {
		o.Body, o.Key, o.Header = bytes.Clone(o.Body), bytes.Clone(o.Key), maps.Clone(o.Header)
		e.stderr = append(e.stderr, o)
	}
	return nil
}

// flush emits the joined file and the stderr lines that were held back.
func (e *multiDocumentEmitter) flush(ctx context.Context) error {
	if e.file != nil {
		if err := e.Emitter.Emit(ctx, *e.file); err != nil {
			return err
		}
	}
	if len(e.stderr) == 0 {
		return nil
	}
	return e.Emitter.EmitBatch(ctx, e.stderr)
}

// restoreValues undoes what JSON has done to the values that a response only repeats.
func (doc *documentMerger) restoreValues() {
	if doc.restoresTypes {
		doc.merged.RestoreTypes(&doc.fields, doc.buffers)
	}
	if doc.restoresNumbers {
		doc.merged.RestoreNumbers(&doc.fields)
	}
}

// Emit merges an output of the program into the document. Each JSON value in the output is a separate response, and
// produces one merged document.
func (doc *documentMerger) Emit(ctx context.Context, o stream.Out) error {
	if o.Port == frame.PortDrop {
		doc.awaitsResponse = false
		return nil
	}
	// Fast path: the output is exactly one JSON object, whose fields are added to a copy of the document.
	if doc.merged.CopyFrom(&doc.fields); doc.responseField == "" && doc.merged.TryAddMembers(o.Body) {
		doc.restoreValues()
		doc.mergedText = doc.merged.AppendEncoded(doc.mergedText[:0])
		o.Body = doc.mergedText
		return doc.emitAnnotated(ctx, o, &doc.merged)
	}
	texts, err := parseResponses(&stream.Record{From: doc.role, Out: o}, doc.responseField)
	if err != nil { // The response may be a maintenance page, so the record gets its attempts.
		return breaker.Mark(stream.Poison(err), breaker.Failed)
	}
	var file []byte
	for i, text := range texts {
		if doc.merged.CopyFrom(&doc.fields); doc.responseField == "" {
			doc.merged.AddMembers(text)
		} else {
			doc.merged.SetField(doc.responseField, text)
		}
		doc.restoreValues()
		doc.mergedText = doc.merged.AppendEncoded(doc.mergedText[:0])
		o.Body = doc.mergedText
		if len(texts) > 1 && o.Header[stream.HeaderRecord] == stream.RecordFile { // the results for a file remain one file
			if file = append(append(file, o.Body...), '\n'); i < len(texts)-1 {
				continue
			}
			o.Body = file
		}
		if err := doc.emitAnnotated(ctx, o, &doc.merged); err != nil {
			return err
		}
	}
	return nil
}

// parseResponses returns the responses in an output. They may be any JSON values if they are stored under a field, and
// must be objects otherwise.
func parseResponses(output *stream.Record, responseField string) ([][]byte, error) {
	if responseField != "" {
		return parseValues(output)
	}
	return parseObjects(output)
}

// emitAnnotated emits the resulting document. Between a fork and its merge role, it attaches an annotation: a few bytes
// of record metadata that tell the merge role which fields have changed.
func (doc *documentMerger) emitAnnotated(ctx context.Context, o stream.Out, fields *jsonObject) error {
	doc.awaitsResponse = false
	if doc.mayBeNonFinite {
		o.Buffers = docbuffer.Union(o.Buffers, nonFiniteNumbers)
	}
	if doc.protectsFields {
		if err := checkNoOverwrite(&doc.fields, fields); err != nil {
			return err
		}
	}
	annotator, _ := doc.Emitter.(stream.Annotator)
	capacity, feedsMerge := annotationCapacity(annotator)
	if !feedsMerge {
		return doc.Emitter.Emit(ctx, o)
	}
	return annotator.EmitNoted(ctx, o, annotateChanges(&doc.fields, fields, doc.original, o.Body, capacity))
}

// EmitBatch forwards the program's stderr lines. These follow its responses, so the document is finished first.
func (doc *documentMerger) EmitBatch(ctx context.Context, outs []stream.Out) error {
	if err := doc.finish(ctx); err != nil {
		return err
	}
	return doc.Emitter.EmitBatch(ctx, outs)
}

// finish emits the document unchanged if there was no response to merge into it.
func (doc *documentMerger) finish(ctx context.Context) error {
	if !doc.awaitsResponse {
		return nil
	}
	return doc.emitAnnotated(ctx, doc.input, &doc.fields)
}

// checkNoOverwrite returns an error if the merge of a response has changed a field of its document. Users choose the fields that
// their own program prints, but a service may add any, such as the id of a completion. Other responses will do the same, so the
// error stops the role.
func checkNoOverwrite(before, after *jsonObject) error {
	name, found := firstChangedField(before, after)
	if !found {
		return nil
	}
	return &stream.ConfigError{Err: fmt.Errorf("the response would replace the field %.100q of the document: "+
		"to keep both, set under, as in under: response; to replace it, set overwrite: true", name)}
}
