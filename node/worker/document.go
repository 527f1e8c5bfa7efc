package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync"

	"weir/internal/base/jsonl"
	"weir/stream"
)

// Document says what a role does with records that are JSON objects.
type Document struct {
	Merge    bool     `json:",omitempty"` // an answer goes into the object; false: it takes the object's place
	Under    string   `json:",omitempty"` // of Merge: the field that an answer becomes; "" = an answer is an object, whose fields are added
	Requires []string `json:",omitempty"` // fields without which the program does not get the object
}

// handler handles one record.
type handler func(context.Context, stream.Record, stream.Emitter) error

// Func returns a handler in which a function takes the place of a role's program. It gets documents as d says; nil: any text.
func Func(d *Document, role string, f func(context.Context, stream.Record, stream.Emitter) error) stream.Handler {
	return stream.Each(documents(d, role, f))
}

// documents returns what handles the documents of a role as d says; nil: its records are any text. A record may have several
// documents, or none. What is no document, or no answer, is a Poison.
func documents(d *Document, role string, handle handler) handler {
	if d == nil {
		return handle
	}
	one := func(ctx context.Context, doc *document, r stream.Record, em stream.Emitter, sent []byte, alone bool) error {
		if d.Merge || !r.IsFile() || !alone {
			r.Body = jsonl.ToSingleLine(doc.text)
		}
		em = doc.begin(d, role, r.Out, sent, em)
		if err := handle(ctx, r, em); err != nil {
			return err
		}
		return doc.end(ctx)
	}
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		var room [1]*document
		docs, err := appendDocuments(room[:0], &r, d, role)
		if err != nil {
			return stream.Poison(err)
		}
		defer freeDocuments(docs)
		if len(docs) == 1 {
			return one(ctx, docs[0], r, em, r.Body, true)
		}
		noter, _ := em.(stream.Noter)
		if _, awaited := noteRoom(noter); awaited && len(docs) > 1 {
			return stream.Poison(fmt.Errorf("role %s gave %d documents as one record, which the merge would make one of: %s", r.From, len(docs), apartHint))
		}
		all := &several{Emitter: em}
		for _, doc := range docs {
			if err := one(ctx, doc, r, all, doc.text, false); err != nil {
				return err
			}
			r.ID.Sum++ // an endpoint tells requests apart by their IDs
		}
		return all.end(ctx)
	}
}

// apartHint says how the documents of one record become a record each.
const apartHint = "put a step {jq: .} before the fork, which makes a record of each"

// document is a JSON object in a record. As an Emitter, it merges what a program makes of it into it.
type document struct {
	text   []byte
	fields object

	// begin sets these.
	stream.Emitter
	under, role string
	sent        []byte     // the document as it came
	given       stream.Out // as the program gets it
	open        bool       // It is merged into, and has had no answer.

	merged object // It is the document with the last answer.
	line   []byte // It is the text of merged.
}

// spareDocuments keeps the buffers of documents, whose allocation would cost more than all else that is done with them.
var spareDocuments = sync.Pool{New: func() any { return new(document) }}

// spareBytesMax is the size of the largest document that is used again. Each of thousands might keep a buffer of that size.
const spareBytesMax = 8 << 10

// appendDocuments appends the documents of a record, if all have the fields that a role requires.
func appendDocuments(docs []*document, r *stream.Record, d *Document, role string) ([]*document, error) {
	before := len(docs)
	doc := spareDocuments.Get().(*document)
	if doc.text = r.Body; doc.fields.readPlain(r.Body) {
		docs = append(docs, doc)
	} else {
		texts, err := objectsIn(r)
		if err != nil {
			return docs, err
		}
		for _, text := range texts {
			doc := &document{text: text}
			doc.fields.read(text)
			docs = append(docs, doc)
		}
	}
	for _, doc := range docs[before:] {
		for _, name := range d.Requires {
			if doc.fields.place(name) < 0 {
				return docs[:before], fmt.Errorf("the document has no %q, which role %s requires", name, role)
			}
		}
	}
	return docs, nil
}

// freeDocuments ends the use of documents.
func freeDocuments(docs []*document) {
	for _, doc := range docs {
		if len(doc.text) > spareBytesMax || cap(doc.line) > spareBytesMax {
			continue
		}
		*doc = document{fields: object{members: doc.fields.members[:0]}, merged: object{members: doc.merged.members[:0]}, line: doc.line}
		spareDocuments.Put(doc)
	}
}

// begin returns the emitter for the answers to the document. Each call of it is followed by one of end.
func (doc *document) begin(d *Document, role string, given stream.Out, sent []byte, em stream.Emitter) stream.Emitter {
	if !d.Merge {
		return em
	}
	doc.Emitter, doc.under, doc.role = em, d.Under, role
	doc.given, doc.sent, doc.open = given, sent, true
	return doc
}

// several hands on what comes of the documents of one record. What the program wrote to stderr comes last, so that it does not change
// the IDs of the answers. What comes of a file is one file, since several with one name would overwrite each other.
type several struct {
	stream.Emitter
	file *stream.Out
	errs []stream.Out
}

func (s *several) Emit(ctx context.Context, o stream.Out) error {
	if o.Port != "" || o.Header[stream.HeaderRecord] != stream.RecordFile {
		return s.Emitter.Emit(ctx, o)
	}
	if s.file == nil {
		s.file = &stream.Out{Key: bytes.Clone(o.Key), Header: maps.Clone(o.Header)}
	}
	s.file.Body = append(append(s.file.Body, bytes.TrimSuffix(o.Body, newline)...), '\n')
	return nil
}

func (s *several) EmitBatch(_ context.Context, os []stream.Out) error {
	for _, o := range os {
		o.Body, o.Key, o.Header = bytes.Clone(o.Body), bytes.Clone(o.Key), maps.Clone(o.Header)
		s.errs = append(s.errs, o)
	}
	return nil
}

func (s *several) end(ctx context.Context) error {
	if s.file != nil {
		if err := s.Emitter.Emit(ctx, *s.file); err != nil {
			return err
		}
	}
	if len(s.errs) == 0 {
		return nil
	}
	return s.Emitter.EmitBatch(ctx, s.errs)
}

// Emit takes an output of the program. Each JSON value in it is an answer, and makes a document.
func (doc *document) Emit(ctx context.Context, o stream.Out) error {
	if doc.merged.set(&doc.fields); doc.under == "" && doc.merged.readPlain(o.Body) {
		doc.line = doc.merged.appendText(doc.line[:0])
		o.Body = doc.line
		return doc.handOn(ctx, o, &doc.merged)
	}
	texts, err := answersIn(&stream.Record{From: doc.role, Out: o}, doc.under)
	if err != nil {
		return stream.Poison(err)
	}
	var file []byte
	for i, text := range texts {
		if doc.merged.set(&doc.fields); doc.under == "" {
			doc.merged.read(text)
		} else {
			name, _ := json.Marshal(doc.under) // a text can be encoded
			doc.merged.put(member{doc.under, string(name), string(text)})
		}
		doc.line = doc.merged.appendText(doc.line[:0])
		o.Body = doc.line
		if len(texts) > 1 && o.Header[stream.HeaderRecord] == stream.RecordFile { // it stays one file
			if file = append(append(file, o.Body...), '\n'); i < len(texts)-1 {
				continue
			}
			o.Body = file
		}
		if err := doc.handOn(ctx, o, &doc.merged); err != nil {
			return err
		}
	}
	return nil
}

// answersIn returns the answers in an output: any JSON values if they go under a field, and otherwise objects.
func answersIn(output *stream.Record, under string) ([][]byte, error) {
	if under != "" {
		return valuesIn(output)
	}
	return objectsIn(output)
}

// handOn emits what the document has become. Within a branch, a note tells the merge what has changed.
func (doc *document) handOn(ctx context.Context, o stream.Out, fields *object) error {
	doc.open = false
	noter, _ := doc.Emitter.(stream.Noter)
	room, awaited := noteRoom(noter)
	if !awaited {
		return doc.Emitter.Emit(ctx, o)
	}
	c := changesOf(doc.fields.members, fields.members)
	c.from, c.to, c.sent = bodySum(doc.sent), bodySum(o.Body), sumsOf(doc.fields.members, room)
	return noter.EmitNoted(ctx, o, c.note(room))
}

// EmitBatch takes what the program wrote to stderr, which follows its answers.
func (doc *document) EmitBatch(ctx context.Context, os []stream.Out) error {
	if err := doc.end(ctx); err != nil {
		return err
	}
	return doc.Emitter.EmitBatch(ctx, os)
}

// end hands the document on as it was if there is no answer to merge.
func (doc *document) end(ctx context.Context) error {
	if !doc.open {
		return nil
	}
	return doc.handOn(ctx, doc.given, &doc.fields)
}
