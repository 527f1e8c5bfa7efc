package docmerge

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// recordingControl is the part of a batch that a Group needs.
type recordingControl struct {
	stream.BatchControl
	emitters [2]workertest.Emitter
}

func (c *recordingControl) To(i int) stream.Emitter { return &c.emitters[i] }

// A document of a group gets the request and the outputs that it gets alone, whatever the one before it and its response were.
func FuzzGroupDocument(f *testing.F) {
	documents := []string{
		`{}`, `{"a":1.10}`, `{"a": "x, y", "c": {"d": [1, 2]}}`, `{"a":1,"c":[1,]}`, `{ "a": [1, 2], "a": 3 }`, "{\"a\":[\r1]}",
		"{\"a\":1}\r", ` {"a":1} `, `{"a":  1}`, `{"a":1}}`, `{"a":01}`, "{\"a\":\"\xff\"}", `{"a":NaN}`, `{"\u0062":NaN}`, `{"b":"\n"}`,
	}
	responses := []string{``, `{}`, `{"b":2}`, `{"b": 2}`, `{"b":}`, `{"a":1.1}`, "{\"b\": [\n2]}", `{"b":1} {"c":2}`, `[]`}
	for _, document := range documents {
		for _, response := range responses {
			for _, hasBody := range []bool{false, true} {
				f.Add(`{"a":0}`, `{"b":0}`, document, response, hasBody)
				f.Add(`{"a":0,"c":0}`, `{"a":0}`, document, response, hasBody)
				f.Add(document, response, document, response, hasBody)
			}
		}
	}
	f.Fuzz(func(t *testing.T, firstDocument, firstResponse, secondDocument, secondResponse string, hasBody bool) {
		d := &Splitter{Document: workerconfig.Document{Merge: true}, role: "role", acceptsNonFinite: true}
		if hasBody {
			d, _ = d.WithBody("{c, x: .a}")
		}
		records, control := workertest.Records(firstDocument, secondDocument), new(recordingControl)
		g := NewGroup(&stream.Batch{Records: records, BatchControl: control}, d)
		for i, response := range []string{firstResponse, secondResponse} {
			r := &records[i]
			docs, err := appendDocuments(nil, r, d)
			fits := err == nil && len(docs) == 1 && !strings.Contains(string(r.Body), "\n")
			if isAdded := g.TryAdd(t.Context(), i); isAdded != fits {
				t.Fatalf("document %d: TryAdd returned %t, want %t", i, isAdded, fits)
			} else if !isAdded {
				continue
			}
			var alone workertest.Emitter
			docs[0].emitterForResponses(d, r.Out, r.Body, &alone)
			request, _ := d.request(t.Context(), docs[0], nil)
			out, last := stream.Out{Body: []byte(response)}, g.Len()-1
			want := fmt.Sprint(string(request), docs[0].Emit(t.Context(), out), docs[0].finish(t.Context()), workertest.Format(&alone))
			got := fmt.Sprint(string(g.records[last].Body), g.To(last).Emit(t.Context(), out), g.docs[last].finish(t.Context()),
				workertest.Format(&control.emitters[i]))
			if got != want {
				t.Errorf("document %d: got %s, want %s", i, got, want)
			}
		}
	})
}
