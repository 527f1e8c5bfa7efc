package systemtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"weir/internal/servertest"
	"weir/node/api"
)

// This file has the taps and sinks of promise scenarios that the connector suites lack.

// appendBatchScript appends its input with a single write, so that concurrent processes cannot interleave documents.
const appendBatchScript = `BEGIN { open F, ">>out.txt"; undef $/ } syswrite F, $_`

// connectorCases returns at least one case for each registered kind of tap and sink.
func (s *promiseScenario) connectorCases(t *testing.T) (map[string]tapCase, map[string]sinkCase) {
	taps, sinks := allTapCases(t), allSinkCases(t)
	maps.Copy(taps, map[string]tapCase{
		"glob of files": wholeFilesTap, "generate": generateTap, "http": s.httpTap, "put": s.putTap, "jobs": s.jobsTap,
	})
	maps.Copy(sinks, map[string]sinkCase{
		"discard": fileSink("discard"), "result": s.resultSink, "upsert": upsertSink,
		"exec": fileSink("{exec: [perl, -ne, '" + appendBatchScript + "']}"),
		"sh":   fileSink(fmt.Sprintf("{sh: %q}", "perl -ne '"+appendBatchScript+"'")),
	})
	for name := range exemptKinds {
		side, kind, _ := strings.Cut(name, " ")
		if hasCase := map[string]bool{"tap": taps[kind] != nil, "sink": sinks[kind] != nil}; !hasCase[side] {
			t.Fatalf("the %s needs a case in connectorCases", name)
		}
	}
	return taps, sinks
}

// hasClients reports whether the input is sent to weir, so that it exists nowhere else.
func (t *promiseTap) hasClients() bool { return t.Listens || t.Unserved || t.Jobs != nil }

func (t *promiseTap) hasFiles() bool { return t.File != "" || t.Globs != nil || t.Objects != nil }

// feedsAgain reports whether the tap has no position, so that each start delivers all items, as stdin and programs do.
func (t *promiseTap) feedsAgain() bool { return !t.Resumes && !t.hasClients() }

func wholeFilesTap(r *connectorRig) (string, func(int, int)) {
	r.must(os.Mkdir(r.path("src"), 0o700))
	return "{tap: {glob: 'src/*'}, records: file}", func(first, end int) {
		for i, text := range r.input(first, end) {
			r.writeFile(fmt.Sprintf("src/%02d.txt", first+i), text+"\n")
		}
	}
}

func upsertSink(r *connectorRig) (string, func() []storedLine) {
	_, read := sqliteSink(r)
	return "{sqlite: {file: out.db, table: lines, columns: {n: json:n, body: body}, upsert: [n]}}", read
}

func generateTap(*connectorRig) (string, func(int, int)) {
	return fmt.Sprintf("{tap: {generate: {records: %d}}}", boundedItems), func(int, int) {}
}

func (s *promiseScenario) httpTap(*connectorRig) (string, func(int, int)) {
	addr := servertest.FreeAddr()
	return "{tap: {http: {listen: '" + addr + "', headers: [X-Key]}}}", s.sendWith(func(ctx context.Context, n int) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr, strings.NewReader(s.format.text(n)))
		if err != nil {
			return err
		}
		req.Close = true
		switch s.format {
		case htmlPages:
			req.Header.Set("Content-Type", "text/html")
		case forms:
			req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			req.Header.Set("X-Key", fmt.Sprint(n%batchItems))
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		res.Body.Close()
		switch res.StatusCode {
		case http.StatusOK:
			return nil
		case http.StatusTooManyRequests:
			return errTapNotReady
		}
		return errors.New(res.Status)
	})
}

func (s *promiseScenario) putTap(*connectorRig) (string, func(int, int)) {
	return "{tap: put}", s.sendWith(func(ctx context.Context, n int) error { return s.postItem(ctx, "records", n) })
}

// jobsTap sets partial, since a failure would otherwise cancel the job's other branches.
func (s *promiseScenario) jobsTap(*connectorRig) (string, func(int, int)) {
	return "{tap: {jobs: {partial: true}}}", s.sendWith(func(ctx context.Context, n int) error {
		return s.postItem(ctx, fmt.Sprint("jobs?id=", n), n)
	})
}

func (s *promiseScenario) postItem(ctx context.Context, resource string, n int) error {
	if s.pipelineStatus().State != "running" {
		return errTapNotReady
	}
	body := strings.NewReader(s.tapFormat().text(n) + "\n")
	return api.Stream(ctx, s.apiAddr(), "POST /v1/pipelines/p/"+resource, body, func(json.RawMessage) error { return nil })
}

// resultSink reads the results of the jobs. While no node responds, it returns those that it read last.
func (s *promiseScenario) resultSink(*connectorRig) (string, func() []storedLine) {
	results := make(map[int]json.RawMessage)
	return "result", func() (all []storedLine) {
		for n := 1; n <= s.items; n++ {
			var job api.Job
			if s.request(fmt.Sprint("GET /v1/jobs/", n), &job) == nil {
				results[n] = job.Result
			}
			var values []json.RawMessage
			if json.Unmarshal(results[n], &values) != nil { // Only several results make an array.
				values = append(values, results[n])
			}
			for _, value := range values {
				all = append(all, storedLine{line: string(value)})
			}
		}
		return all
	}
}

// errTapNotReady means that weir has certainly not accepted an item.
var errTapNotReady = errors.New("the tap is not ready")

// itemClients tracks the clients that send items to a tap.
type itemClients struct {
	running sync.WaitGroup

	mu     sync.Mutex
	resent map[int]int // by item: the failed requests that weir may have processed anyway
}

// sendWith returns a function that starts a client for each item. A client retries until send succeeds.
func (s *promiseScenario) sendWith(send func(ctx context.Context, n int) error) func(first, end int) {
	return func(first, end int) {
		for n := first; n < end; n++ {
			s.clients.running.Go(func() {
				for ctx := s.t.Context(); ctx.Err() == nil; time.Sleep(promisePollInterval) {
					err := send(ctx, n)
					if err == nil {
						return
					}
					if !errors.Is(err, errTapNotReady) && !errors.Is(err, syscall.ECONNREFUSED) {
						s.t.Logf("item %d is sent again: %v", n, err)
						s.clients.countResend(n)
					}
				}
			})
		}
	}
}

func (c *itemClients) countResend(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resent[n]++
}

func (c *itemClients) resends(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.resent[n]
}
