package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const pipelineTemplate = `pipeline: bench
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   %s
  answer: {sink: result}
`

// linkSetupDelay gives the last node time to open its links before the measurement starts.
const linkSetupDelay = time.Second

var errQueueFull = errors.New("the queue is full")

// weirQueue runs weir as one of the job queues that the benchmark compares, and implements jobQueue. It starts a cluster
// in which every node is a Raft voter with a data directory. Each node runs all roles of the pipeline, and accepts an
// equal share of the jobs.
type weirQueue struct {
	options   // the benchmark's flags
	nodeCount int

	nodes         []*http.Client         // one client per node, connected to the node's Unix socket
	lastSubmitted atomic.Pointer[[]byte] // JSON of the job that was accepted last
	finished      atomic.Bool            // set when wait returns, to stop the profiling
	profiling     errgroup.Group
}

// clusterStatus is the part of the response to GET /v1/status that the benchmark needs.
type clusterStatus struct {
	Voters    []string `json:"voters_there"` // the voters that respond and can vote
	Pipelines []struct {
		State    string
		LinesOut int `json:"lines_out"`
	}
}

// start launches the nodes, and returns once the pipeline is running. The role that does the jobs is defined by
// q.workerRole, a YAML mapping from the command line.
func (q *weirQueue) start(ctx context.Context, env *runEnv) error {
	secret, err := exec.CommandContext(ctx, q.weirPath, "cluster", "secret").Output()
	if err != nil {
		return err
	}
	portProbe, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	firstNodeAddr := portProbe.LocalAddr().String()
	errs := []error{
		portProbe.Close(),
		os.WriteFile(filepath.Join(env.dir, "secret"), secret, 0o600),
		os.WriteFile(filepath.Join(env.dir, "weir.yaml"), fmt.Appendf(nil, pipelineTemplate, q.workerRole), 0o600),
		q.startNode(env, "--listen", firstNodeAddr),
	}
	for range q.nodeCount - 1 {
		errs = append(errs, q.startNode(env, "--listen", "127.0.0.1:0", "--join", firstNodeAddr))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	err = pollUntil(ctx, func() (bool, error) {
		st, err := getJSON[clusterStatus](ctx, q.nodes[0], "/v1/status")
		return len(st.Voters) == q.nodeCount && len(st.Pipelines) == 1 && st.Pipelines[0].State == "running", err
	})
	if err != nil {
		return err
	}
	time.Sleep(linkSetupDelay)
	if q.profileDir != "" {
		for i := range q.nodes {
			q.profiling.Go(func() error { return q.saveProfiles(ctx, i) })
		}
	}
	return nil
}

func (q *weirQueue) startNode(env *runEnv, flags ...string) error {
	id := fmt.Sprint("n", len(q.nodes))
	dir := filepath.Join(env.dir, id)
	q.nodes = append(q.nodes, &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: q.clients,
		DisableCompression:  true,
		DialContext:         func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", dir+".sock") },
	}})
	cmd := exec.Command(q.weirPath, "start", "--id", id, "--data-dir", dir, "--socket", dir+".sock", "--log-level", "error",
		"--role", "accept", "--role", "work", "--role", "answer",
		"--secret-file", filepath.Join(env.dir, "secret"), "--file", filepath.Join(env.dir, "weir.yaml"))
	cmd.Args = append(cmd.Args, flags...)
	return env.startServer(cmd)
}

// saveProfiles saves one CPU profile per second of a node, until the run has finished. go tool pprof can merge the
// files.
func (q *weirQueue) saveProfiles(ctx context.Context, node int) error {
	if err := os.MkdirAll(q.profileDir, 0o777); err != nil {
		return err
	}
	for second := 0; !q.finished.Load(); second++ {
		data, err := doRequest(ctx, q.nodes[node], "GET", "/debug/pprof/profile?seconds=1", "")
		if err != nil {
			return err
		}
		name := fmt.Sprintf("weir-%d-n%d-%d.pprof", q.nodeCount, node, second)
		if err := os.WriteFile(filepath.Join(q.profileDir, name), data, 0o666); err != nil {
			return err
		}
	}
	return nil
}

// submit sends a batch of jobs to one of the nodes, which take turns. It retries while the queue is full.
func (q *weirQueue) submit(ctx context.Context, batchNum int) error {
	if q.batchSize > 1 {
		return q.submitBatch(ctx, q.nodes[batchNum%q.nodeCount])
	}
	for {
		job, err := doRequest(ctx, q.nodes[batchNum%q.nodeCount], "POST", "/v1/pipelines/bench/jobs", "{}")
		if !errors.Is(err, errQueueFull) {
			q.lastSubmitted.Store(&job)
			return err
		}
		time.Sleep(pollInterval)
	}
}

// submitBatch submits one batch. It resubmits the jobs that were rejected because the queue was full.
func (q *weirQueue) submitBatch(ctx context.Context, node *http.Client) error {
	for remaining := q.batchSize; ; time.Sleep(pollInterval) {
		body := `{"jobs":[` + strings.Repeat(`{"doc":{}},`, remaining-1) + `{"doc":{}}]}`
		data, err := doRequest(ctx, node, "POST", "/v1/pipelines/bench/jobs/batch", body)
		var response struct {
			Outcomes []struct{ Job json.RawMessage }
		}
		if err := errors.Join(err, json.Unmarshal(data, &response)); err != nil {
			return err
		}
		for _, outcome := range response.Outcomes {
			if job := []byte(outcome.Job); job != nil {
				q.lastSubmitted.Store(&job)
				remaining--
			}
		}
		if remaining == 0 {
			return nil
		}
	}
}

// wait returns when all jobs are done. It first blocks on the job that was submitted last, and only then polls the job
// counts, because polling them during the run would slow the node down.
func (q *weirQueue) wait(ctx context.Context) error {
	defer q.finished.Store(true)
	var last struct{ ID string }
	if err := json.Unmarshal(*q.lastSubmitted.Load(), &last); err != nil {
		return err
	}
	// The request fails if this node does not know the job yet. pollUntil retries after any error.
	err := pollUntil(ctx, func() (bool, error) {
		_, err := doRequest(ctx, q.nodes[0], "GET", "/v1/jobs/"+last.ID+"?wait=10m", "")
		return true, err
	})
	if err != nil {
		return err
	}
	return pollUntil(ctx, func() (bool, error) {
		// The response has the counts of all jobs by state, and a list of the jobs that match the query. Only the counts are
		// needed, so the query is chosen to keep the list short.
		list, err := getJSON[struct{ Counts map[string]int }](ctx, q.nodes[0], "/v1/jobs?limit=1&state=failed")
		for state, count := range list.Counts {
			if state != "done" && count > 0 {
				return false, fmt.Errorf("%d jobs are %s", count, state)
			}
		}
		return list.Counts["done"] > 0, err
	})
}

// verify checks that every job has a result. It counts the lines that the pipeline has output, since the cluster
// remembers only the jobs that ended most recently.
func (q *weirQueue) verify(ctx context.Context) error {
	st, err := getJSON[clusterStatus](ctx, q.nodes[0], "/v1/status")
	if err := errors.Join(err, q.profiling.Wait()); err != nil {
		return err
	}
	return q.checkJobCount(st.Pipelines[0].LinesOut, "have a result")
}

func getJSON[T any](ctx context.Context, node *http.Client, path string) (response T, err error) {
	data, err := doRequest(ctx, node, "GET", path, "")
	if err == nil {
		err = json.Unmarshal(data, &response)
	}
	return response, err
}

// doRequest sends a request to a node's API, and returns the response body. It returns errQueueFull for status 429.
func doRequest(ctx context.Context, node *http.Client, method, path, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://weir"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := node.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	switch {
	case response.StatusCode == http.StatusTooManyRequests:
		return nil, errQueueFull
	case response.StatusCode >= http.StatusMultipleChoices:
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, data)
	}
	return data, err
}
