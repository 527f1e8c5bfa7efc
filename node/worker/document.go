package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"weir/node/spec"
	"weir/stream"
)

// handler handles one record.
type handler func(context.Context, stream.Record, stream.Emitter) error

// documents returns what handles the documents of a role as d says; nil: its records are any text. What is no document, or no answer,
// is a Poison.
func documents(d *spec.Document, role string, handle handler) handler {
	if d == nil {
		return handle
	}
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		object, err := objectOf(&r)
		if err != nil {
			return stream.Poison(err)
		}
		for _, name := range d.Requires {
			if _, has := object.places[name]; !has {
				return stream.Poison(fmt.Errorf("the document has no %q, which role %s requires", name, role))
			}
		}
		if !d.Merge {
			return handle(ctx, r, em)
		}
		a := &answers{Emitter: em, under: d.Under, role: role, sent: r.Body, fields: object}
		r.Body = inLine(r.Body)
		a.doc = r.Out
		if err := handle(ctx, r, a); err != nil {
			return err
		}
		return a.end(ctx)
	}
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

// Emit takes an answer. One that is empty is none.
func (a *answers) Emit(ctx context.Context, o stream.Out) error {
	if len(bytes.TrimSpace(o.Body)) == 0 {
		return nil
	}
	answer := stream.Record{From: a.role, Out: o}
	if a.under != "" {
		if !json.Valid(o.Body) {
			return stream.Poison(noValue(&answer))
		}
		name, _ := json.Marshal(a.under) // a text can be encoded
		answer.Body = fmt.Appendf(nil, "{%s:%s}", name, o.Body)
	}
	merged := object{slices.Clone(a.fields.members), maps.Clone(a.fields.places)}
	if err := merged.read(&answer); err != nil {
		return stream.Poison(err)
	}
	o.Body = merged.text()
	return a.handOn(ctx, o, merged)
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
