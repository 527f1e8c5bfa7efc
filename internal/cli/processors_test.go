package cli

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

// Processors as users of the gist have them: HTTP servers that register themselves.

// item is what a processor gets.
type item struct {
	Action string `json:"action_id"`
	Job    string `json:"job"`
	Data   int    `json:"data"`
	Token  string `json:"token"`
}

// processor is an HTTP server that says who it is, and works on items.
type processor struct {
	*httptest.Server
	name, id string
	work     func(item) (status int, data any)
	items    chan item // that it got; length 16: more than any test sends
}

func newProcessor(t *testing.T, name, id string, work func(item) (int, any)) *processor {
	p := &processor{name: name, id: id, work: work, items: make(chan item, 16)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /meta", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"name": %q, "id": %q, "usage": {"cpu": 0.5}}`, name, id)
	})
	mux.HandleFunc("POST /process", func(w http.ResponseWriter, r *http.Request) {
		var it item
		if err := json.NewDecoder(r.Body).Decode(&it); err != nil {
			t.Errorf("%s %s got no item: %v", name, id, err)
		}
		p.items <- it
		status, data := work(it)
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(map[string]any{"data": data}) // the node may have gone
	})
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

// done answers an item at once.
func done(f func(int) int) func(item) (int, any) {
	return func(it item) (int, any) { return http.StatusOK, f(it.Data) }
}

func double(n int) int { return 2 * n }
func inc(n int) int    { return n + 1 }

// ask sends a request to the Unix socket of a node. A string is the body as it is, all else is sent as JSON.
func (n *started) ask(method, path string, in any) (status int, out map[string]any) {
	n.hand.t.Helper()
	body, plain := in.(string)
	if b, err := json.Marshal(in); !plain && err == nil {
		body = string(b)
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.socket())
	}}}
	req, err := http.NewRequestWithContext(n.hand.t.Context(), method, "http://localhost"+path, bytes.NewReader([]byte(body)))
	if err != nil {
		n.hand.t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		n.hand.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body) // a part is no JSON
	if err := json.Unmarshal(b, &out); err != nil {
		n.hand.t.Fatalf("%s %s: %v in %s", method, path, err, b)
	}
	return resp.StatusCode, out
}

// register registers a processor at a node.
func (n *started) register(p *processor) {
	n.hand.t.Helper()
	if status, out := n.ask("POST", "/register", map[string]any{"name": p.name, "id": p.id, "url": p.URL}); status != http.StatusOK {
		n.hand.t.Fatalf("register %s: %d %v", p.name, status, out)
	}
}

// idle is a pipeline that no node serves.
const idle = "pipeline: idle\ngraph: a -> b\nroles:\n  a: {tap: {generate: {records: 1}}}\n  b: {sink: {file: out.txt}}\n"

// TestProcessors registers two processors, and has them work on an action.
func TestProcessors(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, idle, "n1", "n2")
	for _, n := range h.nodes {
		n.start()
	}
	h.until("two nodes", func(st api.Status) bool { return st.Quorum && len(st.Nodes) == 2 })
	n1, n2 := h.nodes[0], h.nodes[1]
	d, i := newProcessor(t, "double", "d1", done(double)), newProcessor(t, "inc", "i1", done(inc))
	gone := newProcessor(t, "gone", "g1", nil)
	gone.Close()
	for _, bad := range []struct {
		path   string
		in     any
		status int
	}{
		{"/register", map[string]any{"name": "double", "id": "another", "url": d.URL}, http.StatusConflict},
		{"/register", map[string]any{"name": "inc", "id": "d1", "url": d.URL}, http.StatusConflict},
		{"/register", map[string]any{"name": "gone", "id": "g1", "url": gone.URL}, http.StatusBadGateway},
		{"/register", map[string]any{"name": "double", "id": "d1", "url": "file:///etc/passwd"}, http.StatusUnprocessableEntity},
		{"/register", "double", http.StatusBadRequest},
		{"/action", map[string]any{"jobs": []string{"double"}, "data": 20}, http.StatusNotFound},
		{"/action", map[string]any{"jobs": []string{}, "data": 20}, http.StatusUnprocessableEntity},
	} {
		if status, out := n1.ask("POST", bad.path, bad.in); status != bad.status {
			t.Errorf("%s %v: %d %v, want %d", bad.path, bad.in, status, out, bad.status)
		}
	}
	began := time.Now().Truncate(time.Second)
	n1.register(d)
	n2.register(i)
	for _, n := range h.nodes { // any node takes an action
		n.ask("POST", "/register", map[string]any{"name": "inc", "id": "i1", "url": i.URL}) // once more is as good
		status, out := n.ask("POST", "/action?wait=1", map[string]any{"jobs": []string{"double", "inc"}, "data": 20})
		if status != http.StatusOK || out["state"] != "done" || out["result"] != 41.0 {
			t.Errorf("%s: %d %v", n.name, status, out)
		}
	}
	_, out := n1.ask("GET", "/meta", "")
	processors, _ := out["processors"].([]any)
	if out["usage"] == nil || len(processors) != 2 {
		t.Fatalf("/meta: %v", out)
	}
	for k, want := range []*processor{d, i} {
		p := processors[k].(map[string]any)
		since, err := time.Parse(time.RFC3339, fmt.Sprint(p["connected_on"]))
		if p["name"] != want.name || p["id"] != want.id || p["items_processed"] != 2.0 || p["average_ms"] == 0.0 || p["available"] != true ||
			fmt.Sprint(p["usage"]) != "map[cpu:0.5]" || err != nil || since.Before(began) || since.After(time.Now()) {
			t.Errorf("/meta: %v, %v", p, err)
		}
	}
}

// TestProcessorDies has a processor die that has accepted an item. Another one gets the item.
func TestProcessorDies(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, idle, "n1")
	n := h.nodes[0]
	n.start()
	h.until("a leader", func(st api.Status) bool { return st.Quorum && len(st.Nodes) == 1 })
	later := func(item) (int, any) { return http.StatusAccepted, nil }
	first, second := newProcessor(t, "inc", "i1", later), newProcessor(t, "inc", "i2", later)
	n.register(first)
	n.register(newProcessor(t, "double", "d1", done(double)))
	status, out := n.ask("POST", "/action", map[string]any{"jobs": []string{"double", "inc"}, "data": 20, "action_id": "a"})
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
	complete := func(it item, data int) {
		it.Data = data
		if status, out := n.ask("POST", "/complete", it); status != http.StatusOK {
			t.Errorf("complete: %d %v", status, out)
		}
	}
	complete(old, 1) // too late
	complete(it, 41)
	complete(it, 42) // twice
	again := map[string]any{"jobs": []string{"double", "inc"}, "data": 20, "action_id": "a"}
	if status, out := n.ask("POST", "/action?wait=1", again); status != http.StatusOK || out["result"] != 41.0 {
		t.Errorf("%d %v", status, out)
	}
	complete(it, 43) // when all is over
}

// TestProcessorHangs has a processor never answer. The action ends by its timeout, and keeps what is done where that is allowed.
func TestProcessorHangs(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	h := newHand(t, idle, "n1")
	n := h.nodes[0]
	n.start()
	h.until("a leader", func(st api.Status) bool { return st.Quorum && len(st.Nodes) == 1 })
	hangs := make(chan struct{})
	defer close(hangs)
	n.register(newProcessor(t, "double", "d1", done(double)))
	n.register(newProcessor(t, "hang", "h1", func(item) (int, any) { <-hangs; return http.StatusOK, 0 }))
	n.register(newProcessor(t, "fail", "f1", func(item) (int, any) { return http.StatusUnprocessableEntity, "no" }))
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
		began := time.Now()
		in := map[string]any{"jobs": c.jobs, "data": 20, "allow_partial": c.partial}
		if c.state == "timed out" {
			in["timeout"] = 2
		}
		status, out := n.ask("POST", "/action?wait=1", in)
		if status != http.StatusOK || out["state"] != c.state || out["result"] != c.result {
			t.Errorf("%v: %d %v after %v", in, status, out, time.Since(began))
		}
		tier.AtMost(t, fmt.Sprint("an action of ", c.jobs), time.Since(began), 20*time.Second)
		if steps, _ := out["steps"].([]any); c.partial && len(steps) != slices.Index(c.jobs, "hang")+slices.Index(c.jobs, "fail")+1 {
			t.Errorf("%v: steps %v", in, steps)
		}
	}
}

// An action outlives the node that has called its processor. Its outcome is posted until the URL takes it.
func TestActionOutlivesItsNode(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, idle, "n1", "n2", "n3")
	for _, n := range h.nodes {
		n.start()
	}
	h.until("three voters", votes(3))
	var posts atomic.Int32
	var outcome atomic.Value
	response := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if posts.Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		b, _ := io.ReadAll(r.Body) // a part is not the outcome
		outcome.Store(string(b))
	}))
	defer response.Close()
	var killed atomic.Bool
	p := newProcessor(t, "inc", "i1", func(it item) (int, any) {
		if !killed.Load() {
			return http.StatusAccepted, nil
		}
		return http.StatusOK, inc(it.Data)
	})
	h.nodes[0].register(p)
	in := map[string]any{"jobs": []string{"inc"}, "data": 1, "action_id": "a", "response_url": response.URL}
	if status, out := h.nodes[0].ask("POST", "/action", in); status != http.StatusAccepted {
		t.Fatalf("%d %v", status, out)
	}
	caller, _, _ := strings.Cut((<-p.items).Token, ".")
	h.kill(h.place(caller))
	killed.Store(true)
	h.until("the outcome", func(api.Status) bool { return outcome.Load() != nil })
	if got := outcome.Load().(string); !strings.HasPrefix(got, `{"action_id":"a","state":"done","result":2,`) {
		t.Errorf("the URL got %s", got)
	}
}
