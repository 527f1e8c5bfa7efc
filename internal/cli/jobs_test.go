package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// oneJobNode starts a node whose role work runs a shell command, and returns its address.
func oneJobNode(t *testing.T, command string) (*hand, string) {
	h := newHand(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: {jobs: {max: 1}}}
  work:   {sh: '`+command+`', attempts: 1}
  answer: {sink: result}
`, "n=accept work answer")
	h.nodes[0].start()
	h.until("a reader", func(st api.Status) bool { return readerOf(st) != "" })
	return h, "unix:" + h.nodes[0].socket()
}

// Everybody may list jobs, so a list has nothing of a document, of stderr or of a callback.
func TestJobListHasNoSecret(t *testing.T) {
	tier.In(t, tier.E2E)
	h, addr := oneJobNode(t, "cat >&2; exit 1")
	cfg := submitConfig{Submit: api.Submit{Pipeline: "jobs", Doc: []byte(`"hush"`), Callback: "http://me:hush@" + h.nodes[0].addr}}
	node := &jobNode{addr: addr}
	job, err := cfg.submit(t.Context(), node.persist)
	if err == nil {
		job, err = node.await(t.Context(), job)
	}
	if err != nil || job.Failure == nil || !strings.Contains(job.Failure.Stderr, "hush") {
		t.Fatalf("%v: %+v", err, job)
	}
	var list json.RawMessage
	err = api.Do(t.Context(), addr, "GET /v1/jobs", nil, &list)
	if err != nil || bytes.Contains(list, []byte("hush")) || !bytes.Contains(list, []byte(`"role":"work"`)) {
		t.Errorf("%v: the list is %s", err, list)
	}
}

// The documents of refused jobs do not reach the disk.
func TestRefusedJobsAreNotKept(t *testing.T) {
	tier.In(t, tier.E2E)
	h, addr := oneJobNode(t, "while [ -e weir.yaml ]; do sleep 0.1; done")
	if _, err := h.nodes[0].submit(t.Context(), "first", "1"); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(h.path("weir.yaml"))
	for i := range 50 {
		err := api.Do(t.Context(), addr, fmt.Sprint("POST /v1/pipelines/jobs/jobs?id=", i), strings.Repeat("x", 60_000), nil)
		if fmt.Sprint(err) != api.ErrBusy.Error() {
			t.Fatal(err)
		}
	}
	if size := (jobBench{hand: h}).disk(); size > 1 {
		t.Errorf("the data dir has %d MiB", size)
	}
}

// Nobody waits for ever for a job of a pipeline that has failed, and the job can be cancelled.
func TestJobOfAFailedPipeline(t *testing.T) {
	tier.In(t, tier.E2E)
	h, addr := oneJobNode(t, "no-such-program")
	job, err := h.nodes[0].submit(t.Context(), "one", "1")
	if err == nil {
		job, err = (&jobNode{addr: addr}).await(t.Context(), job)
	}
	if !strings.Contains(fmt.Sprint(err), "job one waits until pipeline jobs is applied again") {
		t.Errorf("%v: %+v", err, job)
	}
	if _, err := askJob(t.Context(), addr, "DELETE /v1/jobs/%s", "one"); err != nil {
		t.Error(err)
	}
}

// The results of these jobs together are larger than all room that the cluster has for jobs. None is lost.
func TestJobsWithLargeResults(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   {exec: [perl, -pe, 'BEGIN { $| = 1 } s/x/"x" x 60000/e'], mode: line, procs: 4}
  answer: {sink: result}
`, "n=accept work answer")
	h.nodes[0].start()
	h.until("a reader", func(st api.Status) bool { return readerOf(st) != "" })
	cmd := exec.Command("weir", "submit", "jobs", "-f", "-", "--wait", "--timeout", "1m", "--addr", "unix:"+h.nodes[0].socket())
	cmd.Stdin = strings.NewReader(strings.Repeat("\"x\"\n", 300))
	if out, err := cmd.Output(); err != nil || len(out) != 300*60_003 {
		t.Errorf("%v: %d results", err, len(out)/60_003)
	}
}
