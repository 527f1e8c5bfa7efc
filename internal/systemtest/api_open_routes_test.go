package systemtest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// openRouteRequests has a request for each route that needs no token. Those without a key are not in the OpenAPI document.
var openRouteRequests = map[string][]string{
	"/api/jobs":              {"/api/jobs"},
	"/api/pipelines":         {"/api/pipelines"},
	"/api/queues":            {"/api/queues"},
	"/api/workers/available": {"/api/workers/available"},
	"/livez":                 {"/livez"},
	"/meta":                  {"/meta"},
	"/metrics":               {"/metrics?nodes=all"},
	"/readyz":                {"/readyz?verbose=true"},
	"/v1/cluster/recovery":   {"/v1/cluster/recovery"},
	"/v1/cluster/rotation":   {"/v1/cluster/rotation"},
	"/v1/events":             {"/v1/events?follow=false"},
	"/v1/jobs":               {"/v1/jobs?evicted=true"},
	"/v1/network":            {"/v1/network"},
	"/v1/nodes/{node}":       {"/v1/nodes/n1"},
	"/v1/status":             {"/v1/status"},
	"/v1/token":              {"/v1/token"},
	"/v1/why":                {"/v1/why"},
	"":                       {"/", "/openapi.json", "/page/graph/p"},
}

const plantedText = "sk-planted"

func TestOpenRoutesQuoteNothing(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, tt := range []struct {
		name, work string
		text       string   // what only a token may read
		quoting    []string // the routes that show the text to a client that may read it
		public     string   // what the status says without a token
	}{
		{"retry", `{sh: 'cat >&2; exit 75'}`, plantedText, []string{"/v1/status", "/v1/why"}, "role work on n1 tries again"},
		{"failure", `{sh: 'read -r l; echo "{\"sk-planted\":1}"; exec sleep 600', mode: frame}`, plantedText,
			[]string{"/v1/status", "/v1/why", "/v1/events?follow=false"}, "role work has failed with exit code"},
		{"start", `{exec: [cat], order: source, needs: [gpu]}`, "which this node does not have",
			[]string{"/v1/status", "/readyz"}, "no node serves role work"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tc := newTestCluster(t, `
pipeline: p
graph: lines -> work -> out; accept -> reject -> answer
roles:
  lines:  {tap: {file: in.txt, follow: true}}
  work:   `+tt.work+`
  out:    {sink: discard}
  accept: {tap: jobs}
  reject: {sh: 'cat >&2; exit 65'}
  answer: {sink: result}
`, "n1=lines work out accept reject answer")
			tc.writeFile("in.txt", plantedText+"\n")
			node, addr := tc.nodes[0], servertest.FreeAddr()
			node.flags = []string{"--http", addr}
			node.start()
			tc.awaitStatus("the pipeline", func(st api.Status) bool { return len(st.Pipelines) > 0 })
			client := &contractClient{testCluster: tc, url: "http://" + addr}
			get := func(path, token string) string {
				resp := client.send("GET "+path, "", token)
				defer resp.Body.Close()
				body, err := io.ReadAll(resp.Body)
				if err != nil || resp.StatusCode == http.StatusNotFound {
					t.Fatalf("%s: %s, %v", path, resp.Status, err)
				}
				return string(body)
			}
			readToken := node.runWeir("token", "create", "reader", "--can", "read")
			if tt.name == "retry" {
				node.request("POST", "/v1/pipelines/p/jobs?id=bad&wait=1m", `"`+plantedText+`"`)
				processor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					fmt.Fprintf(w, `{"name": "inc", "id": "i1", "usage": %q}`, plantedText)
				}))
				defer processor.Close()
				node.request("POST", "/register", map[string]any{"name": "inc", "id": "i1", "url": processor.URL})
				tt.quoting = append(tt.quoting, "/v1/jobs/bad", "/meta")
			}
			for _, path := range tt.quoting {
				tc.waitFor(path+" quotes the text", func() bool { return strings.Contains(get(path, readToken), tt.text) })
			}
			tc.waitFor(tt.public, func() bool { return strings.Contains(get("/v1/status", ""), tt.public) })

			checkOpenRoutesAreListed(t, get("/openapi.json", ""))
			for _, paths := range openRouteRequests {
				for _, path := range paths {
					if body := get(path, ""); strings.Contains(body, tt.text) {
						t.Errorf("%s without a token: %s", path, body)
					}
				}
			}
		})
	}
}

// checkOpenRoutesAreListed fails if the OpenAPI document has an open route that openRouteRequests lacks.
func checkOpenRoutesAreListed(t *testing.T, document string) {
	doc, err := openapi3.NewLoader().LoadFromData([]byte(document))
	if err != nil {
		t.Fatal(err)
	}
	for path, item := range doc.Paths.Map() {
		if item.Get != nil && requiredRight(item.Get) == "-" && openRouteRequests[path] == nil {
			t.Errorf("%s needs no token: add it to openRouteRequests, and plant a text that it could show", path)
		}
	}
}
