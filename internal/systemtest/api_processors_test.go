package systemtest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

// This file tests processors: external HTTP servers that register themselves with the cluster and then work on jobs. In
// this API, a job is called an action.

// A processorItem is the request body that a processor receives.
type processorItem struct {
	Action string `json:"action_id"`
	Job    string `json:"job"`
	Data   int    `json:"data"`
	Token  string `json:"token"`
}

// A fakeProcessor is an HTTP server that identifies itself and works on items.
type fakeProcessor struct {
	*httptest.Server
	name, id string
	work     func(processorItem) (status int, data any)
	items    chan processorItem // the items received; its capacity exceeds what any test sends
}

func newFakeProcessor(t *testing.T, name, id string, work func(processorItem) (int, any)) *fakeProcessor {
	p := &fakeProcessor{name: name, id: id, work: work, items: make(chan processorItem, 16)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /meta", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"name": %q, "id": %q, "usage": {"cpu": 0.5}}`, name, id)
	})
	mux.HandleFunc("POST /process", func(w http.ResponseWriter, r *http.Request) {
		var it processorItem
		if err := json.NewDecoder(r.Body).Decode(&it); err != nil {
			t.Errorf("%s %s got no item: %v", name, id, err)
		}
		p.items <- it
		status, data := work(it)
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(map[string]any{"data": data}) // The node may have exited.
	})
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

// respondWith returns a work function that immediately responds with f of the item's data.
func respondWith(f func(int) int) func(processorItem) (int, any) {
	return func(it processorItem) (int, any) { return http.StatusOK, f(it.Data) }
}

func double(n int) int { return 2 * n }
func inc(n int) int    { return n + 1 }

// request sends a request to the node's Unix socket. If in is a string, it is the body. Otherwise it is sent as JSON.
func (n *testNode) request(method, path string, in any) (status int, out map[string]any) {
	n.cluster.t.Helper()
	body, plain := in.(string)
	if b, err := json.Marshal(in); !plain && err == nil {
		body = string(b)
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.socket())
	}}}
	req, err := http.NewRequestWithContext(n.cluster.t.Context(), method, "http://localhost"+path, bytes.NewReader([]byte(body)))
	if err != nil {
		n.cluster.t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		n.cluster.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body) // A truncated body fails to parse below.
	if err := json.Unmarshal(b, &out); err != nil {
		n.cluster.t.Fatalf("%s %s: %v in %s", method, path, err, b)
	}
	return resp.StatusCode, out
}

// register registers p with the node.
func (n *testNode) register(p *fakeProcessor) {
	n.cluster.t.Helper()
	if status, out := n.request("POST", "/register", map[string]any{"name": p.name, "id": p.id, "url": p.URL}); status != http.StatusOK {
		n.cluster.t.Fatalf("register %s: %d %v", p.name, status, out)
	}
}

// unservedPipeline is a pipeline whose roles no node serves.
const unservedPipeline = "pipeline: idle\ngraph: a -> b\nroles:\n  a: {tap: {generate: {records: 1}}}\n  b: {sink: {file: out.txt}}\n"

// TestProcessors registers two processors and runs an action through both.
func TestProcessors(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, unservedPipeline, "n1", "n2")
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitStatus("two nodes", func(st api.Status) bool { return st.Quorum && len(st.Nodes) == 2 })
	n1, n2 := tc.nodes[0], tc.nodes[1]
	d, i := newFakeProcessor(t, "double", "d1", respondWith(double)), newFakeProcessor(t, "inc", "i1", respondWith(inc))
	closed := newFakeProcessor(t, "gone", "g1", nil)
	closed.Close()
	for _, bad := range []struct {
		path   string
		in     any
		status int
	}{
		{"/register", map[string]any{"name": "double", "id": "another", "url": d.URL}, http.StatusConflict},
		{"/register", map[string]any{"name": "inc", "id": "d1", "url": d.URL}, http.StatusConflict},
		{"/register", map[string]any{"name": "gone", "id": "g1", "url": closed.URL}, http.StatusBadGateway},
		{"/register", map[string]any{"name": "double", "id": "d1", "url": "file:///etc/passwd"}, http.StatusUnprocessableEntity},
		{"/register", "double", http.StatusBadRequest},
		{"/action", map[string]any{"jobs": []string{"double"}, "data": 20}, http.StatusNotFound},
		{"/action", map[string]any{"jobs": []string{}, "data": 20}, http.StatusUnprocessableEntity},
	} {
		if status, out := n1.request("POST", bad.path, bad.in); status != bad.status {
			t.Errorf("%s %v: %d %v, want %d", bad.path, bad.in, status, out, bad.status)
		}
	}
	began := time.Now().Truncate(time.Second)
	n1.register(d)
	n2.register(i)
	for _, n := range tc.nodes { // Any node accepts an action.
		n.request("POST", "/register", map[string]any{"name": "inc", "id": "i1", "url": i.URL}) // Registration is idempotent.
		status, out := n.request("POST", "/action?wait=1", map[string]any{"jobs": []string{"double", "inc"}, "data": 20})
		if status != http.StatusOK || out["state"] != "done" || out["result"] != 41.0 {
			t.Errorf("%s: %d %v", n.name, status, out)
		}
	}
	_, out := n1.request("GET", "/meta", "")
	processors, _ := out["processors"].([]any)
	if out["usage"] == nil || len(processors) != 2 {
		t.Fatalf("/meta: %v", out)
	}
	for k, want := range []*fakeProcessor{d, i} {
		p := processors[k].(map[string]any)
		since, err := time.Parse(time.RFC3339, fmt.Sprint(p["connected_on"]))
		if p["name"] != want.name || p["id"] != want.id || p["items_processed"] != 2.0 || p["average_ms"] == 0.0 || p["available"] != true ||
			fmt.Sprint(p["usage"]) != "map[cpu:0.5]" || err != nil || since.Before(began) || since.After(time.Now()) {
			t.Errorf("/meta: %v, %v", p, err)
		}
	}
}

// TestProcessorDies stops a processor that has accepted an item, and checks that another processor gets the item.
func TestProcessorDies(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, unservedPipeline, "n1")
	n := tc.nodes[0]
	n.start()
	tc.awaitStatus("a leader", func(st api.Status) bool { return st.Quorum && len(st.Nodes) == 1 })
	later := func(processorItem) (int, any) { return http.StatusAccepted, nil }
	first, second := newFakeProcessor(t, "inc", "i1", later), newFakeProcessor(t, "inc", "i2", later)
	n.register(first)
	n.register(newFakeProcessor(t, "double", "d1", respondWith(double)))
	status, out := n.request("POST", "/action", map[string]any{"jobs": []string{"double", "inc"}, "data": 20, "action_id": "a"})
	if status != http.StatusAccepted || out["action_id"] != "a" {
		t.Fatalf("%d %v", status, out)
	}
	old := <-first.items
	n.register(second)
	first.Close()
	it := <-second.items
	if it.Action != "a" || it.Job != "inc" || it.Data != 40 || it.Token == old.Token {
		t.Errorf("the other processor got %+v after %+v", it, old)
	}
	complete := func(it processorItem, data int) {
		it.Data = data
		if status, out := n.request("POST", "/complete", it); status != http.StatusOK {
			t.Errorf("complete: %d %v", status, out)
		}
	}
	complete(old, 1) // a stale attempt
	complete(it, 41)
	complete(it, 42) // a duplicate
	again := map[string]any{"jobs": []string{"double", "inc"}, "data": 20, "action_id": "a"}
	if status, out := n.request("POST", "/action?wait=1", again); status != http.StatusOK || out["result"] != 41.0 {
		t.Errorf("%d %v", status, out)
	}
	complete(it, 43) // after the action has ended
}

// TestProcessorHangs uses a processor that never responds. The action must time out, and keep its partial result if
// that is allowed.
func TestProcessorHangs(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	tc := newTestCluster(t, unservedPipeline, "n1")
	n := tc.nodes[0]
	n.start()
	tc.awaitStatus("a leader", func(st api.Status) bool { return st.Quorum && len(st.Nodes) == 1 })
	hangs := make(chan struct{})
	defer close(hangs)
	n.register(newFakeProcessor(t, "double", "d1", respondWith(double)))
	n.register(newFakeProcessor(t, "hang", "h1", func(processorItem) (int, any) { <-hangs; return http.StatusOK, 0 }))
	n.register(newFakeProcessor(t, "fail", "f1", func(processorItem) (int, any) { return http.StatusUnprocessableEntity, "no" }))
	for _, c := range []struct {
		jobs    []string
		partial bool
		state   string
		result  any
	}{
		{[]string{"double", "hang"}, false, "timed out", nil},
		{[]string{"double", "hang"}, true, "timed out", 40.0},
		{[]string{"double", "fail"}, false, "failed", nil},
		{[]string{"double", "double", "fail", "double"}, true, "done", 80.0},
	} {
		startedAt := time.Now()
		in := map[string]any{"jobs": c.jobs, "data": 20, "allow_partial": c.partial}
		if c.state == "timed out" {
			in["timeout"] = 2
		}
		status, out := n.request("POST", "/action?wait=1", in)
		if status != http.StatusOK || out["state"] != c.state || out["result"] != c.result {
			t.Errorf("%v: %d %v after %v", in, status, out, time.Since(startedAt))
		}
		tier.AtMost(t, fmt.Sprint("an action of ", c.jobs), time.Since(startedAt), 20*time.Second)
		if steps, _ := out["steps"].([]any); c.partial && len(steps) != slices.Index(c.jobs, "hang")+slices.Index(c.jobs, "fail")+1 {
			t.Errorf("%v: steps %v", in, steps)
		}
	}
}

// TestActionOutlivesItsNode kills the node that has called an action's processor. The action must still finish, and its
// outcome must be posted until the URL accepts it.
func TestActionOutlivesItsNode(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, unservedPipeline, "n1", "n2", "n3")
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitStatus("three voters", hasLiveVoters(3))
	var posts atomic.Int32
	var outcome atomic.Value
	response := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if posts.Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		b, _ := io.ReadAll(r.Body) // A truncated body fails the check below.
		outcome.Store(string(b))
	}))
	defer response.Close()
	var killed atomic.Bool
	p := newFakeProcessor(t, "inc", "i1", func(it processorItem) (int, any) {
		if !killed.Load() {
			return http.StatusAccepted, nil
		}
		return http.StatusOK, inc(it.Data)
	})
	tc.nodes[0].register(p)
	in := map[string]any{"jobs": []string{"inc"}, "data": 1, "action_id": "a", "response_url": response.URL}
	if status, out := tc.nodes[0].request("POST", "/action", in); status != http.StatusAccepted {
		t.Fatalf("%d %v", status, out)
	}
	caller, _, _ := strings.Cut((<-p.items).Token, ".")
	tc.kill(tc.node(caller))
	killed.Store(true)
	tc.awaitStatus("the outcome", func(api.Status) bool { return outcome.Load() != nil })
	if got := outcome.Load().(string); !strings.HasPrefix(got, `{"action_id":"a","state":"done","result":2,`) {
		t.Errorf("the URL got %s", got)
	}
}
