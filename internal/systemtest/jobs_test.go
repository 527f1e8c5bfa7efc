package systemtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// startSingleJobNode starts a node that accepts one job at a time and runs a shell command on it. It returns the
// cluster and the node's address.
func startSingleJobNode(t *testing.T, command string) (*testCluster, string) {
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: {jobs: {max: 1}}}
  work:   {sh: '`+command+`', attempts: 1}
  answer: {sink: result}
`, "n=accept work answer")
	tc.nodes[0].start()
	tc.awaitStatus("a reader", func(st api.Status) bool { return jobReaderNode(st) != "" })
	return tc, "unix:" + tc.nodes[0].socket()
}

// TestJobListHasNoSecret checks that a job list, which anyone may read, reveals no document, stderr or callback.
func TestJobListHasNoSecret(t *testing.T) {
	tier.In(t, tier.E2E)
	tc, addr := startSingleJobNode(t, "cat >&2; exit 1")
	job, err := submitJob(t.Context(), tc.nodes[0].callWithRetry, "one", `"hush"`, "&callback="+url.QueryEscape("http://me:hush@"+tc.nodes[0].addr))
	if err == nil {
		job, err = tc.nodes[0].waitForJob(t.Context(), job)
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

// TestRejectedJobsAreNotStored checks that the documents of rejected jobs never reach the disk.
func TestRejectedJobsAreNotStored(t *testing.T) {
	tier.In(t, tier.E2E)
	tc, addr := startSingleJobNode(t, "while [ -e weir.yaml ]; do sleep 0.1; done")
	if _, err := tc.nodes[0].submit(t.Context(), "first", "1"); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(tc.path("weir.yaml"))
	for i := range 50 {
		err := api.Do(t.Context(), addr, fmt.Sprint("POST /v1/pipelines/jobs/jobs?id=", i), strings.Repeat("x", 60_000), nil)
		if fmt.Sprint(err) != api.ErrBusy.Error() {
			t.Fatal(err)
		}
	}
	if size := (jobBench{testCluster: tc}).maxDataDirMiB(); size > 1 {
		t.Errorf("the data dir has %d MiB", size)
	}
}

// TestJobOfAFailedPipeline checks that a wait for a job ends when its pipeline fails, and that the job can be canceled.
func TestJobOfAFailedPipeline(t *testing.T) {
	tier.In(t, tier.E2E)
	tc, addr := startSingleJobNode(t, "no-such-program")
	job, err := tc.nodes[0].submit(t.Context(), "one", "1")
	if err == nil {
		job, err = tc.nodes[0].waitForJob(t.Context(), job)
	}
	if !strings.Contains(fmt.Sprint(err), "job one waits until pipeline jobs is applied again") {
		t.Errorf("%v: %+v", err, job)
	}
	if err := api.Do(t.Context(), addr, "DELETE /v1/jobs/one", nil, nil); err != nil {
		t.Error(err)
	}
}

// TestJobsWithLargeResults produces more result data than the cluster can retain for jobs. No result may be lost.
func TestJobsWithLargeResults(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, `
pipeline: jobs
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   {exec: [perl, -pe, 'BEGIN { $| = 1 } s/x/"x" x 60000/e'], mode: line, procs: 4}
  answer: {sink: result}
`, "n=accept work answer")
	tc.nodes[0].start()
	tc.awaitStatus("a reader", func(st api.Status) bool { return jobReaderNode(st) != "" })
	cmd := exec.Command("weir", "submit", "jobs", "-f", "-", "--wait", "--timeout", "1m", "--addr", "unix:"+tc.nodes[0].socket())
	cmd.Stdin = strings.NewReader(strings.Repeat("\"x\"\n", 300))
	if out, err := cmd.Output(); err != nil || len(out) != 300*60_003 {
		t.Errorf("%v: %d results", err, len(out)/60_003)
	}
}
