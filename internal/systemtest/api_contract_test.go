package systemtest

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

	"weir/internal/servertest"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node/api"
)

// A contractClient sends HTTP requests to a real node over TCP, and validates each response against the OpenAPI
// document that the node serves.
type contractClient struct {
	*testCluster
	url, token string
	doc        *openapi3.T
	routes     *http.ServeMux                 // maps a request to its route
	operations map[string]*openapi3.Operation // keyed by route
	covered    map[string]bool                // the routes that have been tested
}

// contractPipeline accepts jobs and lines. Its program fails on "bad" and hangs on "slow".
const contractPipeline = `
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

// newContractClient starts three nodes that run contractPipeline. The first one serves HTTP.
func newContractClient(t *testing.T) *contractClient {
	addr := servertest.FreeAddr()
	c := &contractClient{
		testCluster: newTestCluster(t, contractPipeline, "n1=accept answer clock", "n2=work out", "n3"), url: "http://" + addr,
		routes: http.NewServeMux(), operations: make(map[string]*openapi3.Operation), covered: make(map[string]bool),
	}
	c.nodes[0].flags = []string{"--http", addr}
	for _, n := range c.nodes {
		n.start()
	}
	c.awaitStatus("three voters, and records", func(st api.Status) bool { return hasLiveVoters(3)(st) && isDelivering(st) })
	c.token = c.nodes[0].runWeir("token", "create", "test", "--can", "admin")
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

func (c *contractClient) send(route, body, token string) *http.Response {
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

// expect sends a request with the admin token, and passes the response to checkResponse.
func (c *contractClient) expect(route, body string, status int, want string) string {
	c.t.Helper()
	return c.checkResponse(c.send(route, body, c.token), status, want)
}

// checkResponse checks the status of resp, and reads and validates its body until that matches the regular expression
// want. It returns the last submatch.
func (c *contractClient) checkResponse(resp *http.Response, status int, want string) string {
	c.t.Helper()
	defer resp.Body.Close()
	_, route := c.routes.Handler(resp.Request)
	c.covered[route] = true
	documented := c.operations[route].Responses.Status(resp.StatusCode)
	if resp.StatusCode >= http.StatusBadRequest {
		documented = c.operations[route].Responses.Default()
	}
	kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if resp.StatusCode != status || documented == nil || status != http.StatusNoContent && documented.Value.Content[kind] == nil {
		b, _ := io.ReadAll(resp.Body)
		c.t.Fatalf("%s: want %d, as the document has it: got %d with %s: %s", resp.Request.URL, status, resp.StatusCode, kind, b)
	}
	var all []byte
	for lines := bufio.NewReader(resp.Body); ; {
		line, err := lines.ReadBytes('\n')
		all = append(all, line...)
		if line, isEvent := bytes.CutPrefix(bytes.TrimSpace(line), []byte("data: ")); isEvent || len(line) > 0 && strings.HasSuffix(kind, "json") {
			var v any
			if err := cmp.Or(json.Unmarshal(line, &v), documented.Value.Content[kind].Schema.Value.VisitJSON(v)); err != nil {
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

// pollFor requests route until the response contains text.
func (c *contractClient) pollFor(route, text string) {
	c.t.Helper()
	c.awaitStatus(route+" has "+text, func(api.Status) bool { return strings.Contains(c.expect(route, "", 200, ".+"), text) })
}

// TestContract validates the OpenAPI document, and exercises each of its routes.
func TestContract(t *testing.T) {
	tier.In(t, tier.E2E)
	c := newContractClient(t)
	if err := c.doc.Validate(t.Context()); err != nil || !strings.HasPrefix(c.doc.OpenAPI, "3.1") {
		t.Errorf("OpenAPI %s: %v", c.doc.OpenAPI, err)
	}
	for route, op := range c.operations {
		if op.Security == nil || len(c.doc.Servers) == 0 {
			t.Fatalf("%s lacks its security or a server", route)
		}
	}
	c.checkRouteDocs()
	// A full backup comes first, because later checks leave a job in flight for good.
	c.expect("POST /v1/cluster/backup/full", "", 200, "^weir full backup 1")
	c.checkJobRoutes()
	c.checkBulkJobRoutes()
	c.checkProcessorRoutes()
	c.checkPipelineRoutes()
	c.checkScheduleRoutes()
	c.checkNodeRoutes()
	for route := range c.operations {
		if !c.covered[route] {
			t.Errorf("this test does not ask %s", route)
		}
	}
}

func (c *contractClient) checkJobRoutes() {
	c.expect("POST /v1/pipelines/p/jobs?id=good&wait=1m", `{"n":1}`, 200, `"state":"done".*"result":\{"n":1\}`)
	c.expect("POST /v1/pipelines/p/jobs?id=bad&wait=1m", `"bad"`, 200, `"state":"failed"`)
	c.expect("POST /v1/pipelines/p/jobs?id=slow", `"slow"`, 202, `"id":"slow"`)
	c.expect("POST /v1/pipelines/p/jobs", `{`, 400, `"type":"urn:weir:bad-request"`)
	c.expect("GET /v1/jobs/good", "", 200, `"steps":\[\{"role":"work","node":"n2"`)
	c.expect("GET /v1/jobs/none", "", 404, `"detail":"there is no job none.*"exit":2`)
	c.pollFor("GET /v1/jobs?state=running", `"id":"slow"`)

	c.pollFor("GET /v1/nodes/n2", `"name":"sleep"`) // the same data as in pypelinin's monitoring
	c.expect("GET /v1/nodes/n2", "", 200, `"uptime_seconds":[1-9].*"cpu_busy_seconds":[1-9].*"memory_free_bytes":[1-9].*"disk_bytes":[1-9].*`+
		fmt.Sprintf(`"sent_bytes":[1-9].*"pid":%d,.*"started_ms":[1-9].*"rss_bytes":[1-9].*"jobs":\[\{"id":"slow"`, c.nodes[1].cmd.Process.Pid))

	c.expect("GET /api/pipelines", "", 200, `^\[\{"name":"p","phases":\["work"\]\}\]`) // the four routes for compatibility with carbontube
	c.expect("GET /api/queues", "", 200, `"job_type":"work","enqueued":0`)
	c.pollFor("GET /api/workers/available", `"job_type":"work","success_count":1,"failed_count":1`)
	c.pollFor("GET /api/jobs", `"running":{"work":[{"id":"slow"`)
	c.expect("GET /api/jobs", "", 200, `"success":\{"p":\[\{"id":"good".*"failed":\{"work":\[\{"id":"bad".*"mainstream":\[\{"id":"slow"`)

	c.expect("DELETE /v1/jobs/slow", "", 200, `"id":"slow"`)
	c.expect("POST /v1/jobs/bad/retry", "", 200, `"id":"bad"`)
	c.expect("GET /v1/logs?role=work", "", 200, `"node":"n2"`)
	deadLetterID := c.expect("GET /v1/dead", "", 200, `"id":"(\w+)"`)
	c.expect("GET /v1/dead/"+deadLetterID, "", 200, `"body":"ImJhZCI`)
	c.expect("POST /v1/dead/replay?id="+deadLetterID, "", 200, `"of":`)
	c.expect("DELETE /v1/dead?pipeline=p", "", 200, `"letters":`)
}

func (c *contractClient) checkBulkJobRoutes() {
	const batch = "POST /v1/pipelines/p/jobs/batch"
	c.expect(batch, `{"jobs":[{"id":"a","doc":1e999,"delay":"1h","priority":3},{"id":"good","doc":2},{},{"id":"b","doc":null,"delay":"2h"}]}`, 200,
		`"id":"a".*"scheduled".*"priority":3.*"status":409.*"status":422.*"id":"b"`)
	c.expect(batch, `{"jobs":[{"doc":1,"dealy":"1h"}]}`, 422, `unknown field .*dealy`)
	c.expect(batch, `{"jobs":[`+strings.Repeat(`{"doc":1},`, api.BatchJobsMax)+`{"doc":1}]}`, 422, "the batch has 1025 jobs")
	next := c.expect("GET /v1/jobs?state=scheduled&limit=1", "", 200, `"id":"b".*"more":1,"next":"(.+?)"`)
	c.expect("GET /v1/jobs?state=scheduled&after="+next, "", 200, `^\{"jobs":\[\{"id":"a".*"more":0,"counts"`)
	c.expect("POST /v1/pipelines/p/jobs/cancel?state=done", "", 422, "choose scheduled")
	c.expect("POST /v1/pipelines/p/jobs/cancel?state=scheduled", "", 200, `"of":2,"changed":2,"done":true`)
	c.expect("POST /v1/pipelines/p/jobs/retry?state=done", "", 200, `"of":1,"changed":1,"done":true`)
}

func (c *contractClient) checkProcessorRoutes() {
	p := newFakeProcessor(c.t, "inc", "i1", respondWith(inc))
	c.expect("POST /register", fmt.Sprintf(`{"name":"inc","id":"i1","url":%q}`, p.URL), 200, `"id":"i1"`)
	c.expect("POST /action?wait=1", `{"jobs":["inc"],"data":1}`, 200, `"result":2`)
	c.expect("POST /action", `{"jobs":["inc"],"data":1}`, 202, `"action_id"`)
	c.expect("POST /complete", `{"token":"n1.late","data":1}`, 200, `\{\}`)
	c.expect("GET /meta", "", 200, `"name":"inc"`)
	p.Close()
	c.expect("POST /action", `{"jobs":["inc"],"data":1}`, 202, `"action_id"`)
	c.expect("DELETE /v1/processors/inc/i1", "", 204, "")
	c.expect("GET /meta", "", 200, `"processors":\[\]`)
	c.pollFor("GET /v1/why", "no processor inc responds")
	c.expect("GET /v1/events", "", 200, `(?s)"inc/i1","text":"is available".*"inc/i1","text":"is unavailable"`)
}

func (c *contractClient) checkPipelineRoutes() {
	f, err := specfile.Parse("q.yaml", []byte(unservedPipeline), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	revision, _ := json.Marshal(api.Revision{Pipeline: f.Pipeline})
	c.expect("POST /v1/pipelines/q/plan", string(revision), 200, `"next":1`)
	c.expect("POST /v1/pipelines/q/load", string(revision), 200, `"pipeline":"q"`)
	c.expect("PUT /v1/pipelines/q", string(revision), 200, `"next":1`)
	c.expect("POST /v1/pipelines/q/flush", "", 200, `"idle":true`)
	c.expect("POST /v1/pipelines/q/resume", "", 204, "")
	c.expect("DELETE /v1/pipelines/q", "", 200, `"name":"q"`)
	c.expect("POST /v1/pipelines/q/forget", `{"roles":["out"],"check":true}`, 200, `"said":\[\]`)
	c.expect("DELETE /v1/pipelines/q/answers?role=model", "", 200, `\{\}`)
	c.expect("POST /v1/pipelines/q/files/known", `{"hashes":["00"]}`, 200, `"hashes":\[\]`)
	c.expect("POST /v1/pipelines/q/files", "no bundle", 422, "node n1")
	c.expect("POST /v1/pipelines/p/records", strings.Repeat(strings.Repeat("x", 999)+"\n", 2000), 200, `"lines":2000`)
	c.expect("GET /v1/peek?from=clock&to=out", "", 200, `"body":`)
	c.expect("GET /v1/network", "", 200, `"paths":`)
	c.expect("POST /v1/pipelines/p/pause", "", 204, "")
	c.pollFor("GET /v1/why?pipeline=p", `"cause":"paused"`)
	paused := c.expect("GET /v1/events", "", 200, `id: (\d+)\ndata: .*"is paused"`)
	c.expect("POST /v1/pipelines/p/quiesce?wait=1m", "", 200, `"idle":true`)
	c.expect("POST /v1/pipelines/p/resume", "", 204, "")
	c.expect("POST /v1/pipelines/p/quiesce", "", 409, "is not paused")
	c.expect("POST /v1/pipelines/p/audit", "", 200, `^\{\}`)

	again, _ := http.NewRequestWithContext(c.t.Context(), http.MethodGet, c.url+"/v1/events", nil)
	again.Header.Set("Last-Event-ID", paused)
	resp, err := http.DefaultClient.Do(again)
	if err != nil {
		c.t.Fatal(err)
	}
	if events := c.checkResponse(resp, 200, `(?s).*"is resumed"`); strings.Contains(events, "is paused") || strings.Contains(events, "joined") {
		c.t.Errorf("after event %s come %s", paused, events)
	}
	c.checkThroughProxy()
}

// checkNodeRoutes must run last, since it drains the node that serves the requests.
func (c *contractClient) checkNodeRoutes() {
	c.expect("GET /livez", "", 200, "^ok")
	c.expect("GET /readyz", "", 200, "^ok")
	c.expect("GET /metrics", "", 200, "^# HELP")
	c.expect("GET /debug/pprof/", "", 200, "^profile")
	c.expect("GET /debug/pprof/goroutine?debug=1", "", 200, "^goroutine profile")
	c.expect("GET /v1/status", "", 200, `"quorum":true`)
	c.expect("POST /v1/tokens", `{"name":"other","can":"read"}`, 200, `"secret":"weir_`)
	c.expect("GET /v1/token", "", 200, `^\{"name":"test","can":"admin","created_ms":\d+\}`)
	c.checkResponse(c.send("GET /v1/token", "", ""), 401, "has no token")
	c.expect("GET /v1/tokens", "", 200, `"name":"test"`)
	c.expect("DELETE /v1/tokens/other", "", 204, "")
	c.expect("GET /v1/cluster/backup", "", 200, `^{"weir_backup":1,`)
	c.expect("GET /v1/cluster/backup/omissions", "", 200, `^\[`)
	// The next routes are meant for a cluster in need of repair, and mostly fail here. The scripts in testdata/script cover
	// their success.
	c.expect("POST /v1/cluster/restore/full", "{}", 422, "is truncated or damaged")
	c.expect("POST /v1/cluster/restore", "{}", 422, "is not a file of weir cluster backup")
	c.expect("POST /v1/cluster", "", 409, "detail")
	c.expect("GET /v1/cluster/rotation", "", 200, "phase")
	c.expect("POST /v1/cluster/rotation", `{"secret":"x"}`, 422, "detail")
	c.expect("GET /v1/cluster/recovery", "", 409, "detail")
	c.expect("POST /v1/cluster/recovery?cluster=x", "", 409, "detail")
	c.expect("DELETE /v1/nodes/n2", "", 409, "detail")

	for route, op := range c.operations { // Without a token, nothing can be changed.
		if !strings.HasPrefix(route, "GET ") || requiredRight(op) != "-" {
			var resp *http.Response
			c.awaitStatus(route+" says why it refuses", func(api.Status) bool { // Rejections are rate limited, and there are more routes than a burst allows.
				resp = c.send(regexp.MustCompile(`\{\w+\}`).ReplaceAllString(route, "p"), "", "")
				resp.Body.Close()
				return resp.StatusCode != http.StatusTooManyRequests
			})
			if resp.StatusCode != http.StatusUnauthorized {
				c.t.Errorf("%s without a token: %s", route, resp.Status)
			}
		}
	}

	nodeEnd := c.send("GET /v1/nodes/n3/end", "", c.token)
	c.expect("POST /v1/nodes/n3/drain", "", 200, `"node":"n3"`)
	c.checkResponse(nodeEnd, 200, "")
	last := c.send("GET /v1/status/end", "", c.token)
	c.expect("POST /v1/nodes/-/drain?force=true", "", 200, `"self":true`)
	c.checkResponse(last, 200, `"pipelines"`)
}

// requiredRight returns the right that a token needs for op, or "-" if op needs no token.
func requiredRight(op *openapi3.Operation) string {
	return cmp.Or(strings.Join((*op.Security)[0]["token"], ""), "-")
}

// checkRouteDocs compares the table at the end of docs/reference/api.md with the routes of the OpenAPI document
// that need no administrator. -update regenerates the table.
func (c *contractClient) checkRouteDocs() {
	const head = "| route | does | token |\n|---|---|---|\n"
	path := filepath.Join(repoRoot, "docs", "reference", "api.md")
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
		if op := c.operations[route]; requiredRight(op) != "admin" {
			want += fmt.Sprintf("| `%s` | %s | %s |\n", route, op.Summary, requiredRight(op))
		}
	}
	if *update {
		err = os.WriteFile(path, []byte(want), 0o600)
	} else if want != string(page) {
		c.t.Error("docs/reference/api.md has other routes than the document: go test -tags e2e ./internal/systemtest -run TestContract -update")
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// TestReadinessWithoutQuorum checks that a node without a quorum is still ready, and tells clients when to retry a
// change. A node that belongs to no cluster is not ready.
func TestReadinessWithoutQuorum(t *testing.T) {
	tier.In(t, tier.E2E)
	c := newContractClient(t)
	c.kill(c.nodes[1:]...)
	c.awaitStatus("no quorum", func(st api.Status) bool { return !st.Quorum })
	c.expect("GET /readyz?verbose", "", 200, `\[\+\]cluster ok\n(?s:.*)\nok\n`)
	resp := c.send("POST /v1/pipelines/p/jobs", "1", c.token)
	if c.checkResponse(resp, 503, `"exit":75`); resp.Header.Get("Retry-After") == "" {
		t.Error("no Retry-After")
	}

	n := c.nodes[0]
	c.kill(n)
	n.name, n.seeds = "lonely", c.nodes[1:]
	n.start()
	c.awaitStatus("an answer", func(api.Status) bool { return true })
	c.checkResponse(c.send("GET /livez", "", ""), 200, "ok")
	c.checkResponse(c.send("GET /readyz", "", ""), 503, "belongs to no cluster yet")
}
