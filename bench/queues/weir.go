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

const pipeline = `pipeline: bench
graph: accept -> work -> answer
roles:
  accept: {tap: jobs}
  work:   %s
  answer: {sink: result}
`

// settleTime lets the last node open its links.
const settleTime = time.Second

var errBusy = errors.New("the queue is full")

// weirQueue is voters with data directories. Each serves all roles, and accepts an equal share of the jobs.
type weirQueue struct {
	options
	size int

	nodes     []*http.Client
	last      atomic.Pointer[[]byte] // the latest answer to a submit
	ended     atomic.Bool
	profiling errgroup.Group
}

// status is a part of GET /v1/status.
type status struct {
	Voters    []string `json:"voters_there"`
	Pipelines []struct {
		State    string
		LinesOut int `json:"lines_out"`
	}
}

func (q *weirQueue) start(ctx context.Context, s *site) error {
	secret, err := exec.CommandContext(ctx, q.weir, "cluster", "secret").Output()
	if err != nil {
		return err
	}
	free, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	seed := free.LocalAddr().String()
	errs := []error{
		free.Close(),
		os.WriteFile(filepath.Join(s.dir, "secret"), secret, 0o600),
		os.WriteFile(filepath.Join(s.dir, "weir.yaml"), fmt.Appendf(nil, pipeline, q.step), 0o600),
		q.startNode(s, "--listen", seed),
	}
	for range q.size - 1 {
		errs = append(errs, q.startNode(s, "--listen", "127.0.0.1:0", "--join", seed))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	err = until(ctx, func() (bool, error) {
		st, err := get[status](ctx, q.nodes[0], "/v1/status")
		return len(st.Voters) == q.size && len(st.Pipelines) == 1 && st.Pipelines[0].State == "running", err
	})
	if err != nil {
		return err
	}
	time.Sleep(settleTime)
	if q.profiles != "" {
		for i := range q.nodes {
			q.profiling.Go(func() error { return q.profile(ctx, i) })
		}
	}
	return nil
}

func (q *weirQueue) startNode(s *site, flags ...string) error {
	id := fmt.Sprint("n", len(q.nodes))
	dir := filepath.Join(s.dir, id)
	q.nodes = append(q.nodes, &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: q.clients,
		DisableCompression:  true,
		DialContext:         func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", dir+".sock") },
	}})
	cmd := exec.Command(q.weir, "start", "--id", id, "--data-dir", dir, "--socket", dir+".sock", "--log-level", "error",
		"--role", "accept", "--role", "work", "--role", "answer",
		"--secret-file", filepath.Join(s.dir, "secret"), "--file", filepath.Join(s.dir, "weir.yaml"))
	cmd.Args = append(cmd.Args, flags...)
	return s.serve(cmd)
}

// profile saves a node's profiles until the run has ended. go tool pprof merges the files that it is given.
func (q *weirQueue) profile(ctx context.Context, node int) error {
	if err := os.MkdirAll(q.profiles, 0o777); err != nil {
		return err
	}
	for second := 0; !q.ended.Load(); second++ {
		data, err := call(ctx, q.nodes[node], "GET", "/debug/pprof/profile?seconds=1", "")
		if err != nil {
			return err
		}
		name := fmt.Sprintf("weir-%d-n%d-%d.pprof", q.size, node, second)
		if err := os.WriteFile(filepath.Join(q.profiles, name), data, 0o666); err != nil {
			return err
		}
	}
	return nil
}

func (q *weirQueue) submit(ctx context.Context, n int) error {
	if q.batch > 1 {
		return q.submitBatch(ctx, q.nodes[n%q.size])
	}
	for {
		job, err := call(ctx, q.nodes[n%q.size], "POST", "/v1/pipelines/bench/jobs", "{}")
		if !errors.Is(err, errBusy) {
			q.last.Store(&job)
			return err
		}
		time.Sleep(pollGap)
	}
}

// submitBatch submits again those jobs for which the queue had no room.
func (q *weirQueue) submitBatch(ctx context.Context, node *http.Client) error {
	for left := q.batch; ; time.Sleep(pollGap) {
		body := `{"jobs":[` + strings.Repeat(`{"doc":{}},`, left-1) + `{"doc":{}}]}`
		data, err := call(ctx, node, "POST", "/v1/pipelines/bench/jobs/batch", body)
		var answer struct {
			Outcomes []struct{ Job json.RawMessage }
		}
		if err := errors.Join(err, json.Unmarshal(data, &answer)); err != nil {
			return err
		}
		for _, outcome := range answer.Outcomes {
			if job := []byte(outcome.Job); job != nil {
				q.last.Store(&job)
				left--
			}
		}
		if left == 0 {
			return nil
		}
	}
}

// wait begins with the last job, because polling the list would slow the node down.
func (q *weirQueue) wait(ctx context.Context) error {
	defer q.ended.Store(true)
	var last struct{ ID string }
	if err := json.Unmarshal(*q.last.Load(), &last); err != nil {
		return err
	}
	err := until(ctx, func() (bool, error) { // This node may not know the job yet.
		_, err := call(ctx, q.nodes[0], "GET", "/v1/jobs/"+last.ID+"?wait=10m", "")
		return true, err
	})
	if err != nil {
		return err
	}
	return until(ctx, func() (bool, error) {
		list, err := get[struct{ Counts map[string]int }](ctx, q.nodes[0], "/v1/jobs?limit=1&state=failed")
		for state, count := range list.Counts {
			if state != "done" && count > 0 {
				return false, fmt.Errorf("%d jobs are %s", count, state)
			}
		}
		return list.Counts["done"] > 0, err
	})
}

// verify counts the results, since the history has only the latest jobs.
func (q *weirQueue) verify(ctx context.Context) error {
	st, err := get[status](ctx, q.nodes[0], "/v1/status")
	if err := errors.Join(err, q.profiling.Wait()); err != nil {
		return err
	}
	return q.same(st.Pipelines[0].LinesOut, "have a result")
}

func get[T any](ctx context.Context, node *http.Client, path string) (answer T, err error) {
	data, err := call(ctx, node, "GET", path, "")
	if err == nil {
		err = json.Unmarshal(data, &answer)
	}
	return answer, err
}

func call(ctx context.Context, node *http.Client, method, path, body string) ([]byte, error) {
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
		return nil, errBusy
	case response.StatusCode >= http.StatusMultipleChoices:
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, data)
	}
	return data, err
}
