package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
	"weir/node/spec"
)

// contract asks a node over TCP, and holds each answer against the node's OpenAPI document.
type contract struct {
	*hand
	url, token string
	doc        *openapi3.T
	routes     *http.ServeMux                 // finds the route of a request
	operations map[string]*openapi3.Operation // by route
	answered   map[string]bool                // routes that have answered
}

// shop takes jobs and lines. Its program fails on "bad", and takes long for "slow".
const shop = `
pipeline: p
graph: accept -> work -> answer; lines -> out; clock -> out
roles:
  accept: {tap: jobs}
  work:   {sh: 'read -r l; echo "got $l" >&2; case $l in *bad*) exit 65;; *slow*) exec sleep 600;; esac; echo "$l"', procs: 2}
  answer: {sink: result}
  lines:  {tap: put}
  clock:  {tap: {generate: {rate: 20, size: 20}}}
  out:    {sink: discard}
`

// newContract starts the nodes of shop. The first one serves HTTP.
func newContract(t *testing.T) *contract {
	addr := servertest.FreeAddr()
	c := &contract{
		hand: newHand(t, shop, "n1=accept answer clock", "n2=work out", "n3"), url: "http://" + addr,
		routes: http.NewServeMux(), operations: make(map[string]*openapi3.Operation), answered: make(map[string]bool),
	}
	c.nodes[0].flags = []string{"--http", addr}
	for _, n := range c.nodes {
		n.start()
	}
	c.until("three voters, and records", func(st api.Status) bool { return votes(3)(st) && allServed(st) })
	c.token = c.nodes[0].weir("token", "create", "test", "--can", "admin")
	resp := c.send("GET /openapi.json", "", "")
	defer resp.Body.Close()
	var err error
	if c.doc, err = openapi3.NewLoader().LoadFromIoReader(resp.Body); err != nil {
		t.Fatal(err)
	}
	for path, item := range c.doc.Paths.Map() {
		for method, op := range item.Operations() {
			c.operations[method+" "+path] = op
			c.routes.Handle(method+" "+path, http.NotFoundHandler())
		}
	}
	return c
}

func (c *contract) send(route, body, token string) *http.Response {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	c.t.Cleanup(cancel)
	method, path, _ := strings.Cut(route, " ")
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		c.t.Fatal(err)
	}
	return resp
}

// ask sends a request with the token, and checks the answer.
func (c *contract) ask(route, body string, status int, want string) string {
	c.t.Helper()
	return c.check(c.send(route, body, c.token), status, want)
}

// check reads an answer until it has the text of a regular expression. It returns the last group of that.
func (c *contract) check(resp *http.Response, status int, want string) string {
	c.t.Helper()
	defer resp.Body.Close()
	_, route := c.routes.Handler(resp.Request)
	c.answered[route] = true
	promised := c.operations[route].Responses.Status(resp.StatusCode)
	if resp.StatusCode >= http.StatusBadRequest {
		promised = c.operations[route].Responses.Default()
	}
	kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if resp.StatusCode != status || promised == nil || status != http.StatusNoContent && promised.Value.Content[kind] == nil {
		b, _ := io.ReadAll(resp.Body)
		c.t.Fatalf("%s: want %d, as the document has it: got %d with %s: %s", resp.Request.URL, status, resp.StatusCode, kind, b)
	}
	var all []byte
	for lines := bufio.NewReader(resp.Body); ; {
		line, err := lines.ReadBytes('\n')
		all = append(all, line...)
		if line, isEvent := bytes.CutPrefix(bytes.TrimSpace(line), []byte("data: ")); isEvent || len(line) > 0 && strings.HasSuffix(kind, "json") {
			var v any
			if err := cmp.Or(json.Unmarshal(line, &v), promised.Value.Content[kind].Schema.Value.VisitJSON(v)); err != nil {
				c.t.Errorf("%s: %v", route, err)
			}
		}
		if found := regexp.MustCompile(want).FindSubmatch(all); found != nil {
			return string(found[len(found)-1])
		}
		if err != nil {
			c.t.Fatalf("%s: %v, and no %s in %s", route, err, want, all)
		}
	}
}

// await asks until the answer has a text.
func (c *contract) await(route, text string) {
	c.t.Helper()
	c.until(route+" has "+text, func(api.Status) bool { return strings.Contains(c.ask(route, "", 200, ".+"), text) })
}

// TestContract validates the OpenAPI document, and asks each of its routes.
func TestContract(t *testing.T) {
	tier.In(t, tier.E2E)
	c := newContract(t)
	if err := c.doc.Validate(t.Context()); err != nil || !strings.HasPrefix(c.doc.OpenAPI, "3.1") {
		t.Errorf("OpenAPI %s: %v", c.doc.OpenAPI, err)
	}
	for route, op := range c.operations {
		if op.Security == nil || len(c.doc.Servers) == 0 {
			t.Fatalf("%s lacks its security or a server", route)
		}
	}
	c.compareDocs()
	c.askJobs()
	c.askManyJobs()
	c.askProcessors()
	c.askPipelines()
	c.askRuns()
	c.askNodes()
	for route := range c.operations {
		if !c.answered[route] {
			t.Errorf("this test does not ask %s", route)
		}
	}
}

func (c *contract) askJobs() {
	c.ask("POST /v1/pipelines/p/jobs?id=good&wait=1m", `{"n":1}`, 200, `"state":"done".*"result":\{"n":1\}`)
	c.ask("POST /v1/pipelines/p/jobs?id=bad&wait=1m", `"bad"`, 200, `"state":"failed"`)
	c.ask("POST /v1/pipelines/p/jobs?id=slow", `"slow"`, 202, `"id":"slow"`)
	c.ask("POST /v1/pipelines/p/jobs", `{`, 400, `"type":"urn:weir:bad-request"`)
	c.ask("GET /v1/jobs/good", "", 200, `"steps":\[\{"role":"work","node":"n2"`)
	c.ask("GET /v1/jobs/none", "", 404, `"detail":"there is no job none.*"exit":2`)
	c.await("GET /v1/jobs?state=running", `"id":"slow"`)

	c.await("GET /v1/nodes/n2", `"name":"sleep"`) // what pypelinin's monitoring has
	c.ask("GET /v1/nodes/n2", "", 200, `"uptime_seconds":[1-9].*"cpu_busy_seconds":[1-9].*"memory_free_bytes":[1-9].*"disk_bytes":[1-9].*`+
		fmt.Sprintf(`"sent_bytes":[1-9].*"pid":%d,.*"started_ms":[1-9].*"rss_bytes":[1-9].*"jobs":\[\{"id":"slow"`, c.nodes[1].cmd.Process.Pid))

	c.ask("GET /api/pipelines", "", 200, `^\[\{"name":"p","phases":\["work"\]\}\]`) // carbontube's four
	c.ask("GET /api/queues", "", 200, `"job_type":"work","enqueued":0`)
	c.await("GET /api/workers/available", `"job_type":"work","success_count":1,"failed_count":1`)
	c.await("GET /api/jobs", `"running":{"work":[{"id":"slow"`)
	c.ask("GET /api/jobs", "", 200, `"success":\{"p":\[\{"id":"good".*"failed":\{"work":\[\{"id":"bad".*"mainstream":\[\{"id":"slow"`)

	c.ask("DELETE /v1/jobs/slow", "", 200, `"id":"slow"`)
	c.ask("POST /v1/jobs/bad/retry", "", 200, `"id":"bad"`)
	c.ask("GET /v1/logs?role=work", "", 200, `"node":"n2"`)
	letter := c.ask("GET /v1/dead", "", 200, `"id":"(\w+)"`)
	c.ask("GET /v1/dead/"+letter, "", 200, `"body":"ImJhZCI`)
	c.ask("POST /v1/dead/replay?id="+letter, "", 200, `"of":`)
	c.ask("DELETE /v1/dead?pipeline=p", "", 200, `"letters":`)
}

func (c *contract) askManyJobs() {
	const batch = "POST /v1/pipelines/p/jobs/batch"
	c.ask(batch, `{"jobs":[{"id":"a","doc":1e999,"delay":"1h","priority":3},{"id":"good","doc":2},{},{"id":"b","doc":null,"delay":"2h"}]}`, 200,
		`"id":"a".*"scheduled".*"priority":3.*"status":409.*"status":422.*"id":"b"`)
	c.ask(batch, `{"jobs":[{"doc":1,"dealy":"1h"}]}`, 422, `unknown field .*dealy`)
	c.ask(batch, `{"jobs":[`+strings.Repeat(`{"doc":1},`, api.BatchJobsMax)+`{"doc":1}]}`, 422, "the batch has 1025 jobs")
	next := c.ask("GET /v1/jobs?state=scheduled&limit=1", "", 200, `"id":"b".*"more":1,"next":"(.+?)"`)
	c.ask("GET /v1/jobs?state=scheduled&after="+next, "", 200, `^\{"jobs":\[\{"id":"a".*"more":0,"counts"`)
	c.ask("POST /v1/pipelines/p/jobs/cancel?state=done", "", 422, "choose scheduled")
	c.ask("POST /v1/pipelines/p/jobs/cancel?state=scheduled", "", 200, `"of":2,"changed":2,"done":true`)
	c.ask("POST /v1/pipelines/p/jobs/retry?state=done", "", 200, `"of":1,"changed":1,"done":true`)
}

func (c *contract) askProcessors() {
	p := newProcessor(c.t, "inc", "i1", done(inc))
	c.ask("POST /register", fmt.Sprintf(`{"name":"inc","id":"i1","url":%q}`, p.URL), 200, `"id":"i1"`)
	c.ask("POST /action?wait=1", `{"jobs":["inc"],"data":1}`, 200, `"result":2`)
	c.ask("POST /action", `{"jobs":["inc"],"data":1}`, 202, `"action_id"`)
	c.ask("POST /complete", `{"token":"n1.late","data":1}`, 200, `\{\}`)
	c.ask("GET /meta", "", 200, `"name":"inc"`)
	p.Close()
	c.ask("POST /action", `{"jobs":["inc"],"data":1}`, 202, `"action_id"`)
	c.ask("DELETE /v1/processors/inc/i1", "", 204, "")
	c.ask("GET /meta", "", 200, `"processors":\[\]`)
	c.await("GET /v1/why", "no processor inc answers")
	c.ask("GET /v1/events", "", 200, `(?s)"inc/i1","text":"is available".*"inc/i1","text":"is away"`)
}

func (c *contract) askPipelines() {
	f, err := spec.Parse("q.yaml", []byte(idle), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	revision, _ := json.Marshal(api.Revision{Pipeline: f.Pipeline})
	c.ask("POST /v1/pipelines/q/plan", string(revision), 200, `"next":1`)
	c.ask("PUT /v1/pipelines/q", string(revision), 200, `"next":1`)
	c.ask("DELETE /v1/pipelines/q", "", 200, `"name":"q"`)
	c.ask("POST /v1/pipelines/q/forget", `{"roles":["out"],"check":true}`, 200, `"said":\[\]`)
	c.ask("DELETE /v1/pipelines/q/answers?role=model", "", 200, `\{\}`)
	c.ask("POST /v1/pipelines/q/files/known", `{"hashes":["00"]}`, 200, `"hashes":\[\]`)
	c.ask("POST /v1/pipelines/q/files", "no bundle", 422, "node n1")
	c.ask("POST /v1/pipelines/p/records", strings.Repeat(strings.Repeat("x", 999)+"\n", 2000), 200, `"lines":2000`)
	c.ask("GET /v1/peek?from=clock&to=out", "", 200, `"body":`)
	c.ask("POST /v1/pipelines/p/pause", "", 204, "")
	c.await("GET /v1/why?pipeline=p", `"cause":"paused"`)
	paused := c.ask("GET /v1/events", "", 200, `id: (\d+)\ndata: .*"is paused"`)
	c.ask("POST /v1/pipelines/p/quiesce?wait=1m", "", 200, `"idle":true`)
	c.ask("POST /v1/pipelines/p/resume", "", 204, "")
	c.ask("POST /v1/pipelines/p/quiesce", "", 409, "is not paused")

	again, _ := http.NewRequestWithContext(c.t.Context(), http.MethodGet, c.url+"/v1/events", nil)
	again.Header.Set("Last-Event-ID", paused)
	resp, err := http.DefaultClient.Do(again)
	if err != nil {
		c.t.Fatal(err)
	}
	if events := c.check(resp, 200, `(?s).*"goes on"`); strings.Contains(events, "is paused") || strings.Contains(events, "joined") {
		c.t.Errorf("after event %s come %s", paused, events)
	}
	c.askThroughAProxy()
}

// askNodes ends with the node that is asked.
func (c *contract) askNodes() {
	c.ask("GET /livez", "", 200, "^ok")
	c.ask("GET /readyz", "", 200, "^ok")
	c.ask("GET /metrics", "", 200, "^# HELP")
	c.ask("GET /debug/pprof/", "", 200, "^profile")
	c.ask("GET /debug/pprof/goroutine?debug=1", "", 200, "^goroutine profile")
	c.ask("GET /v1/status", "", 200, `"quorum":true`)
	c.ask("POST /v1/tokens", `{"name":"other","can":"read"}`, 200, `"secret":"weir_`)
	c.ask("GET /v1/tokens", "", 200, `"name":"test"`)
	c.ask("DELETE /v1/tokens/other", "", 204, "")
	c.ask("GET /v1/cluster/backup", "", 200, `^{"weir_backup":1,`)
	c.ask("GET /v1/cluster/backup/omissions", "", 200, `^\[`)
	// These five are for a cluster that is not well. The scripts of the command line have them succeed.
	c.ask("POST /v1/cluster/restore", "{}", 422, "is not a file of weir cluster backup")
	c.ask("POST /v1/cluster", "", 409, "detail")
	c.ask("GET /v1/cluster/rotation", "", 200, "phase")
	c.ask("POST /v1/cluster/rotation", `{"secret":"x"}`, 422, "detail")
	c.ask("GET /v1/cluster/recovery", "", 409, "detail")
	c.ask("POST /v1/cluster/recovery?cluster=x", "", 409, "detail")
	c.ask("DELETE /v1/nodes/n2", "", 409, "detail")

	for route, op := range c.operations { // without a token nothing can be changed
		if !strings.HasPrefix(route, "GET ") || rightOf(op) != "-" {
			var resp *http.Response
			c.until(route+" says why it refuses", func(api.Status) bool { // there are more routes than refusals in a burst
				resp = c.send(regexp.MustCompile(`\{\w+\}`).ReplaceAllString(route, "p"), "", "")
				resp.Body.Close()
				return resp.StatusCode != http.StatusTooManyRequests
			})
			if resp.StatusCode != http.StatusUnauthorized {
				c.t.Errorf("%s without a token: %s", route, resp.Status)
			}
		}
	}

	gone := c.send("GET /v1/nodes/n3/end", "", c.token)
	c.ask("POST /v1/nodes/n3/drain", "", 200, `"node":"n3"`)
	c.check(gone, 200, "")
	last := c.send("GET /v1/status/end", "", c.token)
	c.ask("POST /v1/nodes/-/drain?force=true", "", 200, `"self":true`)
	c.check(last, 200, `"pipelines"`)
}

// rightOf returns what the token of an operation must permit; "-": it needs none.
func rightOf(op *openapi3.Operation) string {
	return cmp.Or(strings.Join((*op.Security)[0]["token"], ""), "-")
}

// compareDocs compares the end of docs/reference/api.md with the routes of the document. -update writes them there.
func (c *contract) compareDocs() {
	const head = "| route | does | token | parameters |\n|---|---|---|---|\n"
	path := filepath.Join(root, "docs", "reference", "api.md")
	page, err := os.ReadFile(path)
	if err != nil {
		c.t.Fatal(err)
	}
	want, _, _ := strings.Cut(string(page), head)
	want += head
	byPath := func(a, b string) int {
		return cmp.Or(cmp.Compare(strings.Fields(a)[1], strings.Fields(b)[1]), cmp.Compare(a, b))
	}
	for _, route := range slices.SortedFunc(maps.Keys(c.operations), byPath) {
		op := c.operations[route]
		var params []string
		for _, p := range op.Parameters {
			if p.Value.In != "path" {
				params = append(params, "`"+p.Value.Name+"`")
			}
		}
		if op.RequestBody != nil {
			params = append(params, "a body")
		}
		want += fmt.Sprintf("| `%s` | %s | %s | %s |\n", route, op.Summary, rightOf(op), strings.Join(params, ", "))
	}
	if *update {
		err = os.WriteFile(path, []byte(want), 0o600)
	} else if want != string(page) {
		c.t.Error("docs/reference/api.md has other routes than the document: go test -tags e2e ./internal/cli -run TestContract -update")
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// Without a quorum a node is ready, and says when to ask for a change again. A node without a cluster is not ready.
func TestReadyWithoutALeader(t *testing.T) {
	tier.In(t, tier.E2E)
	c := newContract(t)
	c.kill(c.nodes[1:]...)
	c.until("no quorum", func(st api.Status) bool { return !st.Quorum })
	c.ask("GET /readyz?verbose", "", 200, `\[\+\]cluster ok\n(?s:.*)\nok\n`)
	resp := c.send("POST /v1/pipelines/p/jobs", "1", c.token)
	if c.check(resp, 503, `"exit":75`); resp.Header.Get("Retry-After") == "" {
		t.Error("no Retry-After")
	}

	n := c.nodes[0]
	c.kill(n)
	n.name, n.seeds = "lonely", c.nodes[1:]
	n.start()
	c.until("an answer", func(api.Status) bool { return true })
	c.check(c.send("GET /livez", "", ""), 200, "ok")
	c.check(c.send("GET /readyz", "", ""), 503, "belongs to no cluster yet")
}
