package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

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
		fields := object.Map()
		for _, name := range d.Requires {
			if !fields[name].Exists() {
				return stream.Poison(fmt.Errorf("the document has no %q, which role %s requires", name, role))
			}
		}
		if !d.Merge {
			return handle(ctx, r, em)
		}
		r.Body = inLine(r.Body)
		a := &answers{Emitter: em, under: d.Under, role: role, doc: r}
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
	doc         stream.Record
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
	body, err := MergeConfig{}.objects([]stream.Record{a.doc, answer})
	if err != nil {
		return stream.Poison(err)
	}
	a.some = true
	o.Body = body
	return a.Emitter.Emit(ctx, o)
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
	a.some = true
	return a.Emitter.Emit(ctx, a.doc.Out)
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
