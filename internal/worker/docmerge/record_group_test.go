package docmerge

import (
	"fmt"
	"testing"

	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// A document of a group gets the outputs that it gets alone.
func FuzzGroupDocument(f *testing.F) {
	for _, document := range []string{`{}`, `{"a":1.10}`, `{ "a": [1, 2], "a": 3 }`, "{\"a\":\r1}", ` {"a":1} `, `{"\u0062":NaN}`} {
		for _, response := range []string{``, `{}`, `{"b":2}`, `{"a":1.1}`, "{\"b\": [\n2]}", `{"b":1} {"c":2}`, `[]`} {
			f.Add(document, response)
		}
	}
	f.Fuzz(func(t *testing.T, document, response string) {
		d, r := &Splitter{Document: workerconfig.Document{Merge: true}, role: "role", acceptsNonFinite: true}, workertest.Record(document)
		docs, err := appendDocuments(nil, &r, d)
		if err != nil || len(docs) != 1 {
			t.Skip("a group has only records of exactly one document")
		}
		var alone, grouped workertest.Emitter
		g := NewGroup(nil, d)
		g.addDocument(docs[0], &r, &grouped)
		docs[0].emitterForResponses(d, r.Out, r.Body, &alone)
		out := stream.Out{Body: []byte(response)}
		want := fmt.Sprint(docs[0].Emit(t.Context(), out), docs[0].finish(t.Context()), alone.Outs)
		if got := fmt.Sprint(g.To(0).Emit(t.Context(), out), g.docs[0].finish(t.Context()), grouped.Outs); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}
