package systemtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
)

const whatIfPipeline = `
pipeline: compared
graph: in -> work -> out
roles:
  in:   {tap: %s, records: line}
  work: {exec: [perl, -ne, '$| = 1; select(undef, undef, undef, 0.01); print'], mode: line, procs: 2}
  out:  {sink: %s}
`

// whatIfRow is a part of one failure in the output of --what-if --json.
type whatIfRow struct {
	Failure        string
	Killed         []string
	PauseSeconds   *float64 `json:"pause_seconds"`
	Lost, Repeated uint64
}

// TestWhatIfMatchesRealProcesses injects some of the failures of --what-if into real processes, and compares their cost
// with the simulated one.
func TestWhatIfMatchesRealProcesses(t *testing.T) {
	tier.In(t, tier.Figures)
	const follow, file, posts = "{file: in.txt, follow: true}", "{file: out.txt}", "{http: 'URL'}"
	tables := make(map[string][]whatIfRow)
	for _, c := range []struct{ name, tap, sink, failure string }{
		{"file tap", follow, file, "a dies for 5s"},
		{"file sink", follow, file, "b dies for 5s"},
		{"worker", follow, file, "c dies for good"},
		{"stdin tap", "stdin", posts, "a dies for 5s"},
		{"http sink", "stdin", posts, "b dies for 5s"},
		{"stall", "stdin", posts, "sink out stalls for 5s"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := new(whatIfCluster)
			server := httptest.NewServer(w)
			t.Cleanup(server.Close)
			w.testCluster = newTestCluster(t, fmt.Sprintf(whatIfPipeline, c.tap, strings.Replace(c.sink, "URL", server.URL, 1)), "a=in", "b=work out", "c=work")
			if tables[c.tap] == nil {
				tables[c.tap] = w.simulate()
			}
			row := tables[c.tap][slices.IndexFunc(tables[c.tap], func(r whatIfRow) bool { return r.Failure == c.failure })]
			if row.PauseSeconds == nil {
				t.Fatalf("the simulated pipeline stops: %+v", row)
			}
			w.startNodes(c.tap == "stdin")
			w.injectFailure(row)
			lost, repeated, pause := w.measureCost()
			t.Logf("simulated: %d lost, %d repeated, %.1f s; real: %d lost, %d repeated, %.1f s", row.Lost, row.Repeated, *row.PauseSeconds, lost, repeated, pause)
			if (lost > 0) != (row.Lost > 0) || (repeated > 0) != (row.Repeated > 0) {
				t.Error("the answers on loss or duplicates differ")
			}
			tier.AtMost(t, "the factor between the pauses", max(pause, *row.PauseSeconds)/min(pause, *row.PauseSeconds), 2)
		})
	}
}

// A whatIfCluster feeds numbers to real nodes, and records when each one arrives in out.txt or over HTTP.
type whatIfCluster struct {
	*testCluster
	input     *os.File
	fed       int
	readBytes int // how much of out.txt has been read
	stalled   sync.RWMutex

	mu      sync.Mutex
	arrived map[int][]time.Time
}

func (w *whatIfCluster) simulate() []whatIfRow {
	w.writeFile("nodes.txt", "node a roles in\nnode b roles work out\nnode c roles work\nrole work takes 10ms capacity 2\ndisks\nrate 100\n")
	start := time.Now()
	out, err := exec.Command("weir", "sim", w.path("weir.yaml"), "--what-if", "--scenario", w.path("nodes.txt"), "--json").CombinedOutput()
	tier.AtMost(w.t, "--what-if on three nodes", time.Since(start), 20*time.Second)
	out = bytes.TrimSpace(out)
	var sum struct{ Failures []whatIfRow }
	if err != nil || json.Unmarshal(out[bytes.LastIndexByte(out, '\n')+1:], &sum) != nil {
		w.t.Fatalf("%v\n%s", err, out)
	}
	return sum.Failures
}

func (w *whatIfCluster) startNodes(stdin bool) {
	var err error
	if stdin {
		w.nodes[0].stdin, w.input, err = os.Pipe()
	} else {
		w.input, err = os.Create(w.path("in.txt"))
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { w.input.Close() })
	w.arrived = make(map[int][]time.Time)
	for _, n := range w.nodes {
		n.start()
	}
	w.awaitStatus("three voters", hasLiveVoters(3))
}

// injectFailure causes the failure of row just after a burst of input, so that it hits records in flight.
func (w *whatIfCluster) injectFailure(row whatIfRow) {
	w.feed(3*time.Second, 1)
	w.feed(100*time.Millisecond, 50)
	if len(row.Killed) == 0 {
		w.stalled.Lock()
		w.feed(5*time.Second, 1)
		w.stalled.Unlock()
	} else {
		victim := w.node(row.Killed[0])
		w.kill(victim)
		w.feed(5*time.Second, 1)
		if !strings.HasSuffix(row.Failure, "for good") {
			victim.start()
		}
	}
	w.feed(3*time.Second, 1)
	w.waitFor("the last line", func() bool {
		w.feed(100*time.Millisecond, 0)
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.arrived[w.fed-1] != nil
	})
	w.feed(3*time.Second, 0) // The last line may have overtaken others.
}

// feed writes the given number of lines every 10 ms for duration, and records new lines in out.txt.
func (w *whatIfCluster) feed(duration time.Duration, lines int) {
	for start := time.Now(); time.Since(start) < duration; time.Sleep(10 * time.Millisecond) {
		for range lines {
			fmt.Fprintln(w.input, w.fed)
			w.fed++
		}
		text, _ := os.ReadFile(w.path("out.txt")) // With an HTTP sink there is no such file.
		if end := bytes.LastIndexByte(text, '\n') + 1; end != w.readBytes {
			w.recordArrivals(text[min(w.readBytes, end):end])
			w.readBytes = end
		}
	}
}

// ServeHTTP stores lines and responds slightly later, as a database does.
func (w *whatIfCluster) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	text, _ := io.ReadAll(r.Body) // An aborted request is retried.
	w.stalled.RLock()
	w.recordArrivals(text)
	w.stalled.RUnlock()
	time.Sleep(5 * time.Millisecond)
}

func (w *whatIfCluster) recordArrivals(text []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for word := range strings.FieldsSeq(string(text)) {
		n, err := strconv.Atoi(word)
		if err != nil {
			w.t.Error(err)
		}
		w.arrived[n] = append(w.arrived[n], time.Now())
	}
}

// measureCost counts the lost and repeated lines, and finds the longest wait for the oldest outstanding line.
func (w *whatIfCluster) measureCost() (lost, repeated int, pauseSeconds float64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	reached := w.arrived[0][0]
	for n := range w.fed {
		times := w.arrived[n]
		if times == nil {
			lost++
			continue
		}
		repeated += len(times) - 1
		if times[0].After(reached) {
			pauseSeconds = max(pauseSeconds, times[0].Sub(reached).Seconds())
			reached = times[0]
		}
	}
	if w.readBytes > 0 { // A file sink may have rolled back lines that were already recorded.
		stored, duplicates := countDistinctLines(w.t, w.path("out.txt"))
		return w.fed - stored, duplicates, pauseSeconds
	}
	return lost, repeated, pauseSeconds
}
