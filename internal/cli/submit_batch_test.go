package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"

	"weir/node/api"
)

// submitFile submits the lines of a text to a server, and returns the output.
func submitFile(t *testing.T, job api.Submit, text string, serve http.HandlerFunc) (string, error) {
	server := httptest.NewServer(serve)
	defer server.Close()
	job.Pipeline = "p"
	cfg := submitConfig{Submit: job, addr: server.URL, file: filepath.Join(t.TempDir(), "lines"), wait: true}
	if err := os.WriteFile(cfg.file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd, out := new(cobra.Command), new(strings.Builder)
	cmd.SetContext(t.Context())
	cmd.SetOut(out)
	err := cfg.submitLines(cmd)
	return out.String(), err
}

// A file arrives once and in order, in requests that fit, though the pipeline is often full.
func TestBatchesKeepTheirOrder(t *testing.T) {
	draw := rand.New(rand.NewPCG(1, 0))
	var file, arrived strings.Builder
	for n := range 100 {
		fmt.Fprintf(&file, "\"%02d%s\"\n", n, strings.Repeat("<", (api.DocBytesMax-4)>>draw.IntN(12)))
	}
	var mu sync.Mutex
	out, err := submitFile(t, api.Submit{}, file.String(), func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		var batch api.JobBatch
		if err := json.NewDecoder(io.LimitReader(r.Body, 2*api.DocBytesMax)).Decode(&batch); err != nil {
			t.Error(err)
		}
		var answer api.JobOutcomes
		room := draw.IntN(12)
		for i, job := range batch.Jobs {
			outcome := api.OutcomeOf(api.Job{}, api.ErrBusy)
			if i < room {
				fmt.Fprintf(&arrived, "%s\n", job.Doc)
				outcome = api.OutcomeOf(api.Job{State: "done", Result: job.Doc}, nil)
			}
			answer.Outcomes = append(answer.Outcomes, outcome)
		}
		_ = writeJSON(w, answer, false) // the client would tell
	})
	if err != nil || out != file.String() || arrived.String() != out {
		t.Errorf("%v: of %d bytes, %d arrived and %d came back, or in another order", err, file.Len(), arrived.Len(), len(out))
	}
}

// The server refuses in the words of 0.3.0.
func TestSubmitFileToAnOlderNode(t *testing.T) {
	older := func(w http.ResponseWriter, r *http.Request) {
		doc, _ := io.ReadAll(r.Body)
		switch {
		case r.URL.Path != "/v1/pipelines/p/jobs":
			api.Refuse(w, api.NotFound.Errorf("there is no POST %s: GET /openapi.json lists what there is", r.URL.Path))
		case r.URL.Query().Has("priority"):
			api.Refuse(w, api.Invalid.Errorf("query.priority: unknown query parameter"))
		default:
			fmt.Fprintf(w, `{"state":"done","result":%s}`, doc)
		}
	}
	if out, err := submitFile(t, api.Submit{}, "1\n2\n", older); err != nil || out != "1\n2\n" {
		t.Errorf("%v: %q", err, out)
	}
	if out, err := submitFile(t, api.Submit{Priority: 1}, "1\n2\n", older); out != "" || !strings.Contains(fmt.Sprint(err), "need release 0.4.0") {
		t.Errorf("%v: %q", err, out)
	}
}

func TestLineIDsOutlastTheirCounter(t *testing.T) {
	var ids lineIDs
	seen := make(map[string]bool)
	for range 70_000 {
		seen[ids.next()] = true
	}
	if len(seen) != 70_000 {
		t.Errorf("%d IDs differ", len(seen))
	}
}
