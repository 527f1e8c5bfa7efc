package systemtest

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

// slowWorkers has functions, and a program for each mode. All of them sleep for each line, and use no CPU.
const slowWorkers = `import json, sys, time

def single(doc):
    time.sleep(0.03)
    return doc

def batch(docs):
    return [single(doc) for doc in docs]

if __name__ == "__main__":
    for line in sys.stdin:
        if sys.argv[1] == "frame":
            print(json.dumps({"id": single(json.loads(line))["id"], "body": "1", "done": True}), flush=True)
        elif sys.argv[1] == "batch":
            print(*batch([input() for _ in range(int(line))]), sep="\n", flush=True)
        else:
            print(single(line), end="", flush=True)
`

// TestWhyNamesEachKindOfWorker checks that "weir why" names a slow worker and shows it as busy, on one node and on three. The
// cause may depend on the machine's load, so it is not checked.
func TestWhyNamesEachKindOfWorker(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3", "node")
	parallelUnlessMeasuring(t)
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)                                              // After an error, nobody reads the response.
		time.Sleep(time.Duration(len(bytes.Fields(body))) * 30 * time.Millisecond) // the planted bottleneck
		_, _ = w.Write(body)
	}))
	t.Cleanup(endpoint.Close)
	const inBatches = ", batch: {lines: 4}"
	for name, work := range map[string]string{
		"each":             "sh: 'sleep 0.2; cat', mode: each, procs: 2",
		"line":             "exec: [python3, slow.py, line], mode: line, procs: 2",
		"line batches":     "exec: [python3, slow.py, batch], mode: line, procs: 2" + inBatches,
		"frame":            "exec: [python3, slow.py, frame], mode: frame, procs: 2",
		"frame batches":    "exec: [python3, slow.py, frame], mode: frame, procs: 2" + inBatches,
		"function":         "function: 'slow.py:single', procs: 2",
		"function batches": "function: 'slow.py:batch', procs: 2" + inBatches,
		"threads":          "function: 'slow.py:single', procs: 1, threads: 2",
		"async":            "function: slow.mjs, procs: 1, capacity: 8",
		"endpoint":         "http: '" + endpoint.URL + "', capacity: 2",
		"endpoint batches": "http: '" + endpoint.URL + "', capacity: 2" + inBatches,
	} {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprint(name, " on ", nodes), func(t *testing.T) {
				file := "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: in.jsonl}, records: line}\n" +
					"  work: {" + work + "}\n  out: {sink: discard}\n"
				tc := newTestCluster(t, file, []string{"n1=in work out", "n2=work", "n3=work"}[:nodes]...)
				tc.writeFile("in.jsonl", strings.Repeat("1\n", 200_000))
				tc.writeFile("slow.py", slowWorkers)
				tc.writeFile("slow.mjs", "export default async (doc) => new Promise((resolve) => setTimeout(resolve, 200, doc));\n")
				for _, n := range tc.nodes {
					n.start()
				}
				tc.awaitStatus("output from each node", func(st api.Status) bool {
					working := 0
					for _, r := range st.Roles {
						if r.Role == "work" && r.RecordsTotal > 0 {
							working++
						}
					}
					return working == nodes
				})
				inARow := 0 // A single correct result could be luck.
				tc.awaitStatus("a busy role work, three times in a row", func(api.Status) bool {
					report, text, err := tc.nodes[0].why(t.Context())
					t.Log(text, err)
					if inARow++; !strings.HasPrefix(text, "p: work limits it") || report.Roles[0].Busy < 0.5 {
						inARow = 0
					}
					return inARow == 3
				})
			})
		}
	}
}
