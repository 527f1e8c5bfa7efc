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

// submitToFakeNode submits the lines of text to a server that uses the handler serve, and returns the command's output.
func submitToFakeNode(t *testing.T, job api.Submit, text string, serve http.HandlerFunc) (string, error) {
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
	err := cfg.submitFile(cmd)
	return out.String(), err
}

// TestBatchesKeepTheirOrder checks that the lines of a file arrive exactly once, in order, and in requests within the
// size limit, although the pipeline is often full.
func TestBatchesKeepTheirOrder(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	var file, arrived strings.Builder
	for n := range 100 {
		fmt.Fprintf(&file, "\"%02d%s\"\n", n, strings.Repeat("<", (api.DocBytesMax-4)>>rng.IntN(12)))
	}
	var mu sync.Mutex
	out, err := submitToFakeNode(t, api.Submit{}, file.String(), func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		var batch api.JobBatch
		if err := json.NewDecoder(io.LimitReader(r.Body, 2*api.DocBytesMax)).Decode(&batch); err != nil {
			t.Error(err)
		}
		var resp api.JobOutcomes
		capacity := rng.IntN(12)
		for i, job := range batch.Jobs {
			outcome := api.OutcomeOf(api.Job{}, api.ErrBusy)
			if i < capacity {
				fmt.Fprintf(&arrived, "%s\n", job.Doc)
				outcome = api.OutcomeOf(api.Job{State: "done", Result: job.Doc}, nil)
			}
			resp.Outcomes = append(resp.Outcomes, outcome)
		}
		_ = writeJSON(w, resp, false) // The client would report a failure.
	})
	if err != nil || out != file.String() || arrived.String() != out {
		t.Errorf("%v: of %d bytes, %d arrived and %d came back, or in another order", err, file.Len(), arrived.Len(), len(out))
	}
}

func TestJobIDsStayUniqueAfterWraparound(t *testing.T) {
	var ids jobIDGenerator
	seen := make(map[string]bool)
	for range 70_000 {
		seen[ids.next()] = true
	}
	if len(seen) != 70_000 {
		t.Errorf("%d IDs differ", len(seen))
	}
}
