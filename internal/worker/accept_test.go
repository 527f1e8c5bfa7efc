package worker

import (
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/callee"
	"weir/internal/worker/remember"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// startEchoServer starts an endpoint that responds with the request's body.
func startEchoServer(t *testing.T) string {
	return workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	})
}

// runRecordFunc runs a handler until the test ends, and returns the function by which it handles one record.
func runRecordFunc(t *testing.T, handler stream.Handler, err error) callee.Func {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	if runner, ok := handler.(stream.HandlerRunner); ok {
		var group sync.WaitGroup
		group.Go(func() { _ = runner.Run(t.Context()) })
		t.Cleanup(group.Wait)
	}
	if h, ok := handler.(*remember.Handler); ok {
		h.Remember(workertest.NewCache().Open)
	}
	return handler.(interface {
		HandleOne(context.Context, stream.Record, stream.Emitter) error
	}).HandleOne
}

// Each target responds to a line with that line.
func TestAcceptFailsTheAttempt(t *testing.T) {
	tier.Slow(t)
	const accept = `. != "bad"`
	frame := workertest.FrameScript(`l=${line#*'"body":"'}; echo '{"id":'$id',"body":"'${l%%'"'*}'","done":true}'`)
	batch := &workerconfig.Batch{Lines: 1, Wait: time.Millisecond}
	for _, remember := range []*workerconfig.Remember{nil, workertest.FixedRemember(1)} {
		handlers := make(map[string]callee.Func)
		for name, cfg := range map[string]workerconfig.Config{
			"each":        {Sh: "cat"},
			"line":        {Sh: "cat", Line: true},
			"frame":       {Sh: frame, Frame: true},
			"line batch":  {Sh: `while read n; do read l; echo $l; done`, Line: true, Batch: batch},
			"frame batch": {Sh: frame, Frame: true, Batch: batch},
		} {
			cfg.Procs, cfg.Accept, cfg.Remember = 1, accept, remember
			h, err := New(cfg)
			handlers[name] = runRecordFunc(t, h, err)
		}
		for name, batch := range map[string]*workerconfig.Batch{"http": nil, "http batch": batch} {
			h, err := HTTP(workerconfig.HTTPConfig{URL: startEchoServer(t), Batch: batch, Accept: accept, Remember: remember})
			handlers[name] = runRecordFunc(t, h, err)
		}
		for name, handle := range handlers {
			var em workertest.Emitter
			rejected, accepted := handle(t.Context(), workertest.Record("bad"), &em), handle(t.Context(), workertest.Record("good"), &em)
			if !strings.HasSuffix(workertest.ErrText(rejected), `accept rejected the response "bad"`) || stream.ExitCode(rejected) != 0 ||
				accepted != nil || workertest.Format(&em) != `"good"` {
				t.Errorf("%s, remember %v: got %v, %v and the outputs %s", name, remember != nil, rejected, accepted, workertest.Format(&em))
			}
		}
	}
}

func TestAcceptFindsTheLineWithoutResponse(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "grep -v lost | cat", Accept: ". != null", Blocks: true, Attempts: 1})
	var em workertest.Emitter
	err := p.HandleOne(ctx, workertest.Record("a\nlost\n\nb"), &em)
	if got, want := workertest.Format(&em), `"a\n\nb"dead2:"lost"`; got != want || err != nil {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}

// The endpoint behaves like the API of a model: it needs JSON, and indents and compresses all that it sends.
func TestBodyBuildsTheRequest(t *testing.T) {
	var requests atomic.Int32
	url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		defer z.Close()
		switch requests.Add(1); {
		case r.Header.Get("Content-Type") != "application/json" || string(body) == `{"q":null}`:
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprint(z, "q is missing")
		case string(body) == `{"q":"blank"}`:
			fmt.Fprint(z, "\n\n")
		case string(body) == `{"q":"bomb"}`:
			fmt.Fprint(z, strings.Repeat("0", 1000))
		default:
			fmt.Fprintf(z, "{\n  \"path\": %q,\n  \"got\": %s\n}\n", r.URL.Path, body)
		}
	})
	handler, err := HTTP(workerconfig.HTTPConfig{URL: url + "/{json:id}", Header: map[string]string{"Accept-Encoding": "gzip"}, RecordMax: 200,
		Body: "{q: (.text | if . == 0 then error end)}", Document: &workerconfig.Document{Merge: true}, Remember: workertest.FixedRemember(1)})
	handle := runRecordFunc(t, handler, err)
	for document, want := range map[string]string{
		`{"id":7,"text":"a"}`:     `{"id":7,"text":"a","path":"/7","got":{"q":"a"}}`,
		`{"id":7}`:                "400 Bad Request: q is missing",
		`{"id":7,"text":"blank"}`: "the response claims to be JSON, but is blank",
		`{"id":7,"text":"bomb"}`:  "returned more than 200 bytes",
		`{"id":7,"text":0}`:       ": body: ",
	} {
		var em workertest.Emitter
		got := workertest.ErrText(handle(t.Context(), workertest.Record(document), &em))
		if len(em.Outs) > 0 {
			got = string(em.Outs[0].Body)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", document, got, want)
		}
	}
	if got := requests.Load(); got != 4 {
		t.Errorf("got %d requests, want none for the document that has no body", got)
	}
}
