package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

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
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		docs, err := documentsOf(&r, d, role)
		if err != nil {
			return stream.Poison(err)
		}
		one := func(doc document, r stream.Record, em stream.Emitter, sent []byte) error {
			if d.Merge || !r.IsFile() || len(docs) > 1 {
				r.Body = jsonl.InLine(doc.text)
			}
			if !d.Merge {
				return handle(ctx, r, em)
			}
			a := &answers{Emitter: em, under: d.Under, role: role, sent: sent, doc: r.Out, fields: doc.object}
			if err := handle(ctx, r, a); err != nil {
				return err
			}
			return a.end(ctx)
		}
		if len(docs) == 1 {
			return one(docs[0], r, em, r.Body)
		}
		noter, _ := em.(stream.Noter)
		if _, awaited := noteRoom(noter); awaited && len(docs) > 1 {
			return stream.Poison(fmt.Errorf("role %s gave %d documents as one record, which the merge would make one of: %s", r.From, len(docs), apartHint))
		}
		all := &several{Emitter: em}
		for _, doc := range docs {
			if err := one(doc, r, all, doc.text); err != nil {
				return err
			}
			r.ID.Sum++ // an endpoint tells requests apart by their IDs
		}
		return all.end(ctx)
	}
}

// apartHint says how the documents of one record become a record each.
const apartHint = "put a step {jq: .} before the fork, which makes a record of each"

// document is a JSON object in a record.
type document struct {
	object
	text []byte
}

// documentsOf returns the documents of a record, if all have the fields that a role requires.
func documentsOf(r *stream.Record, d *Document, role string) ([]document, error) {
	texts, err := objectsIn(r)
	docs := make([]document, len(texts))
	for i, text := range texts {
		docs[i] = document{object{places: make(map[string]int)}, text}
		docs[i].read(text)
		for _, name := range d.Requires {
			if _, has := docs[i].places[name]; !has {
				return nil, fmt.Errorf("the document has no %q, which role %s requires", name, role)
			}
		}
	}
	return docs, err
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

// answers merges what a program makes of a document into it.
type answers struct {
	stream.Emitter
	under, role string
	sent        []byte     // the document as it came
	doc         stream.Out // as the program gets it
	fields      object
	some        bool // there was an answer
}

// Emit takes an output of the program. Each JSON value in it is an answer, and makes a document.
func (a *answers) Emit(ctx context.Context, o stream.Out) error {
	texts, err := answersIn(&stream.Record{From: a.role, Out: o}, a.under)
	if err != nil {
		return stream.Poison(err)
	}
	var file []byte
	for i, text := range texts {
		if a.under != "" {
			name, _ := json.Marshal(a.under) // a text can be encoded
			text = fmt.Appendf(nil, "{%s:%s}", name, text)
		}
		merged := object{slices.Clone(a.fields.members), maps.Clone(a.fields.places)}
		merged.read(text)
		o.Body = merged.text()
		if len(texts) > 1 && o.Header[stream.HeaderRecord] == stream.RecordFile { // it stays one file
			if file = append(append(file, o.Body...), '\n'); i < len(texts)-1 {
				continue
			}
			o.Body = file
		}
		if err := a.handOn(ctx, o, merged); err != nil {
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
func (a *answers) handOn(ctx context.Context, o stream.Out, fields object) error {
	a.some = true
	noter, _ := a.Emitter.(stream.Noter)
	room, awaited := noteRoom(noter)
	if !awaited {
		return a.Emitter.Emit(ctx, o)
	}
	c := changesOf(a.fields.members, fields.members)
	c.from, c.to, c.sent = bodySum(a.sent), bodySum(o.Body), sumsOf(a.fields.members, room)
	return noter.EmitNoted(ctx, o, c.note(room))
}

// EmitBatch takes what the program wrote to stderr, which follows its answers.
func (a *answers) EmitBatch(ctx context.Context, os []stream.Out) error {
	if err := a.end(ctx); err != nil {
		return err
	}
	return a.Emitter.EmitBatch(ctx, os)
}

// end hands the document on as it was if there is no answer.
func (a *answers) end(ctx context.Context) error {
	if a.some {
		return nil
	}
	return a.handOn(ctx, a.doc, a.fields)
}

// ofDocuments is the handler of a program that stays and gets documents.
type ofDocuments struct {
	*resident
	each stream.Handler
}

// Handle gives the program one document after the other.
func (h *ofDocuments) Handle(ctx context.Context, b *stream.Batch) error {
	return h.each.Handle(ctx, b)
}
