package worker

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"

	"weir/internal/worker/callee"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func TestDocumentMergeInEveryMode(t *testing.T) {
	merge, under := &workerconfig.Document{Merge: true}, &workerconfig.Document{Merge: true, Under: `a "key"`}
	needs := &workerconfig.Document{Merge: true, Requires: []string{"a", "b.c"}}
	for _, tc := range []struct {
		doc             *workerconfig.Document
		input, response string // response is what the program prints; empty for nothing
		want            string
	}{
		{merge, `{"a":0.10,"big":12345678901234567890}`, `{"n":1.0,"a":null}`, `{"a":null,"big":12345678901234567890,"n":1.0}`},
		{merge, `{"a":  1}`, ``, `{"a":  1}`},
		{merge, `{"a":1}`, `12`, `!role count gave no JSON object: "12"`},
		{merge, `{"a":1}`, `{"a":`, `!role count gave no JSON object: "{\"a\":"`},
		{merge, `[1]`, `{}`, `!role before gave no JSON object: "[1]"`},
		{merge, "\ufeff{\"a\":1}\r", "\ufeff{\"n\":2}\r", `{"a":1,"n":2}`},
		{merge, "\ufeff \r", `{"n":2}`, ``},
		{merge, `{"a":1}`, "\ufeff\r", `{"a":1}`},
		{needs, "", `{"n":2}`, ``},
		{under, `{"a":1}`, `[1.50]`, `{"a":1,"a \"key\"":[1.50]}`},
		{under, `{"a":1}`, `1}{"b":2`, `!role count gave no JSON value: "1}{\"b\":2"`},
		{needs, `{"a":null,"b.c":1}`, `{"d":2}`, `{"a":null,"b.c":1,"d":2}`},
		{needs, `{"a":1,"b":{"c":1}}`, `{}`, `!the document has no "b.c", which role count requires`},
		{&workerconfig.Document{Requires: []string{"a"}}, `{"a":1}`, `text`, `text`},
		{&workerconfig.Document{Requires: []string{"a"}}, `{}`, `text`, `!the document has no "a", which role count requires`},
	} {
		framed, _ := json.Marshal(map[string]any{"id": 1, "done": true, "body": tc.response})
		program, ctx := newTestProgram(t, workerconfig.Config{Exec: []string{"printf", "%s", tc.response}})
		line, _ := startLine(t, workerconfig.Config{Sh: "while read -r line; do printf '%s\\n' '" + tc.response + "'; done"})
		frame, _ := startFrame(t, workerconfig.Config{Sh: "while read -r line; do printf '%s\\n' '" + string(framed) + "'; done"})
		endpoint, _ := startHTTP(t, workerconfig.HTTPConfig{URL: workertest.StartServer(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, tc.response) })})
		for mode, handle := range map[string]callee.Func{"each": program.HandleOne, "line": line.HandleOne, "frame": frame.HandleOne, "http": endpoint.HandleOne} {
			var em workertest.Emitter
			r := workertest.Record(tc.input)
			r.From = "before"
			err := docmerge.NewSplitter(tc.doc, "count", false).Wrap(handle)(ctx, r, &em)
			got := ""
			for _, o := range em.Outs {
				got += string(o.Body)
			}
			if err != nil {
				got += "!" + err.Error()
			}
			if got != tc.want || err != nil && !stream.IsPoison(err) {
				t.Errorf("%+v of %s in mode %s, answered by %q:\ngot  %s\nwant %s", *tc.doc, tc.input, mode, tc.response, got, tc.want)
			}
		}
	}
}

// Each JSON value that a program prints is a response, and each JSON value in a record is a document.
func TestSeveralDocuments(t *testing.T) {
	for _, tc := range []struct {
		under, input, response string
		file                   bool
		want                   []string
	}{
		{"", `{"a":1}`, "{\"n\":1}\r\n\r\n{\n \"n\": 2\n}\n", false, []string{`{"a":1,"n":1}`, `{"a":1,"n":2}`}},
		{"n", `{"a":1}`, "1\n1234567890123456789\n", false, []string{`{"a":1,"n":1}`, `{"a":1,"n":1234567890123456789}`}},
		{"", "{\n\"a\":1\n}\n\ufeff{\"a\":2}", `{"n":1}`, false, []string{`{"a":1,"n":1}`, `{"a":2,"n":1}`}},
		{"n", "{\"a\":1}\n{\"a\":2}\n", "1", true, []string{"{\"a\":1,\"n\":1}\n{\"a\":2,\"n\":1}\n"}},
		{"n", `{"a":1}`, "1\n2", true, []string{"{\"a\":1,\"n\":1}\n{\"a\":1,\"n\":2}\n"}},
	} {
		framed, _ := json.Marshal(map[string]any{"done": true, "body": tc.response})
		program, ctx := newTestProgram(t, workerconfig.Config{Exec: []string{"printf", "%s", tc.response}})
		frame, _ := startFrame(t, workerconfig.Config{Sh: `i=0; while read -r line; do printf '{"id":%d,%s\n' $((i+=1)) '` + string(framed[1:]) + "'; done"})
		var ids sync.Map
		endpoint, _ := startHTTP(t, workerconfig.HTTPConfig{URL: workertest.StartServer(t, func(w http.ResponseWriter, q *http.Request) {
			if _, again := ids.LoadOrStore(q.Header.Get("Weir-Id"), true); again {
				t.Errorf("two documents of %q have one ID", tc.input)
			}
			_, _ = io.WriteString(w, tc.response)
		})})
		for mode, handle := range map[string]callee.Func{"each": program.HandleOne, "frame": frame.HandleOne, "http": endpoint.HandleOne} {
			var em workertest.Emitter
			r := workertest.Record(tc.input)
			if tc.file {
				r.Header = map[string]string{stream.HeaderRecord: stream.RecordFile}
			}
			err := docmerge.NewSplitter(&workerconfig.Document{Merge: true, Under: tc.under}, "count", false).Wrap(handle)(ctx, r, &em)
			var got []string
			for _, o := range em.Outs {
				got = append(got, string(o.Body))
			}
			if err != nil || !slices.Equal(got, tc.want) {
				t.Errorf("%q in mode %s, answered by %q: %v\ngot  %q\nwant %q", tc.input, mode, tc.response, err, got, tc.want)
			}
		}
	}
}
