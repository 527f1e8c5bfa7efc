package systemtest

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// meteredLines is the size of the input. A run that is stopped processes only a fraction of it.
const meteredLines = 150

// A slowService stands for an expensive API. It responds to each line with a new number, and counts its responses. The
// tests in this file use it to check that stopping a run never makes weir pay for a call twice. On a signal, weir halts
// such a slow role: it journals the responses that it has, and does not wait for the remaining records.
type slowService struct {
	*httptest.Server

	mu          sync.Mutex
	responses   map[string]int // keyed by path and line
	count       int
	fast        bool      // respond without delay
	defersFirst bool      // respond to the first line with 503, so that it waits while the others pass it
	limit       int       // hang after this many responses; 0 means no limit
	notBefore   time.Time // delay all responses until this time
}

func newSlowService(t *testing.T) *slowService {
	s := &slowService{responses: make(map[string]int)}
	s.Server = httptest.NewServer(s)
	t.Cleanup(s.Close)
	return s
}

func (s *slowService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var fast, deferred, hangs bool
	var notBefore time.Time
	var limit int
	s.withLock(func() {
		fast = s.fast
		notBefore = s.notBefore
		limit = s.limit // The limit may be lifted while the request of a killed client sleeps.
	})
	if !fast {
		time.Sleep(max(100*time.Millisecond, time.Until(notBefore)))
	}
	var resp []byte
	s.withLock(func() {
		deferred = s.defersFirst && bytes.Contains(body, []byte(`"id":1}`))
		hangs = limit > 0 && s.count >= limit
		for line := range bytes.Lines(body) {
			var doc struct{ ID int }
			if json.Unmarshal(line, &doc) == nil && !deferred && !hangs {
				s.count++
				s.responses[fmt.Sprint(r.URL.Path, " ", doc.ID)]++
				resp = fmt.Appendf(resp, "{\"id\":%d,%q:%d}\n", doc.ID, r.URL.Path[1:], s.count)
			}
		}
	})
	switch {
	case deferred:
		w.WriteHeader(http.StatusServiceUnavailable)
	case hangs:
		<-r.Context().Done()
	default:
		_, _ = w.Write(resp)
	}
}

func (s *slowService) withLock(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

func (s *slowService) responseCount() (n int) {
	s.withLock(func() { n = s.count })
	return n
}

// meteredPipelines has the graph and the roles of each test case, except for the sink "out".
var meteredPipelines = map[string]string{
	"jq": `in -> ask -> a -> out
  in: {tap: {file: in.jsonl}}
  ask: {jq: '{id}'}
  a: {http: '${URL}/a', output: merge, capacity: 3}`,
	"remember": `in -> ask -> a -> out
  in: {tap: {file: in.jsonl}, records: block}
  ask: {jq: '{id}', records: line}
  a: {http: '${URL}/a', capacity: 3, remember: true}`,
	"blocks": `in -> ask -> a -> out
  in: {tap: {file: in.jsonl}, records: block}
  ask: {jq: '{id}', records: line}
  a: {http: '${URL}/a', capacity: 3}`,
	"letters": `in -> gate -> a -> b -> out
  in: {tap: {file: in.jsonl}}
  gate: {jq: 'if RATE == 99 and .id > 1 then error("shut") end'}
  a: {http: '${URL}/a', output: merge, rate: RATE0/s}
  b: {http: '${URL}/b', output: merge, rate: RATE/s}`,
	"jobs": `in -> ask -> a -> b -> out
  in: {tap: jobs}
  ask: {jq: '{id}'}
  a: {http: '${URL}/a', output: merge}
  b: {http: '${URL}/b', output: merge, rate: RATE}`,
	"retry": `in -> a -> out
  in: {tap: {file: in.jsonl}}
  a: {http: '${URL}/a', output: merge, capacity: 3}`,
	"merge": `in -> a, b -> both -> out
  in: {tap: {file: in.jsonl}}
  a: {http: '${URL}/a', output: merge, rate: RATE0/s}
  b: {http: '${URL}/b', output: merge, rate: RATE/s}
  both: {merge: object}`,
	"chain": `in -> a -> b -> out
  in: {tap: {file: in.jsonl}}
  a: {http: '${URL}/a', output: merge, rate: RATE0/s}
  b: {http: '${URL}/b', output: merge, rate: RATE/s}`,
	"fields": `in -> a -> out
  in: {tap: {file: in.jsonl}, records: block}
  a: {http: '${URL}/a?id={json:id}'}`,
	"documents": `in -> a -> out
  in: {tap: {file: in.jsonl}, records: file}
  a: {http: '${URL}/a', output: merge}`,
	"batch": `in -> a -> out
  in: {tap: {file: in.jsonl}, records: block}
  a: {http: '${URL}/a', batch: {lines: 2}, capacity: 1}`,
}

// A meteredRun is a directory with a pipeline that calls a slowService.
type meteredRun struct {
	*slowService
	dir       string
	file      string // the pipeline file, with the placeholder RATE
	wantCalls int    // the responses that a complete run needs
}

func newMeteredRun(t *testing.T, name string) *meteredRun {
	r := &meteredRun{slowService: newSlowService(t), dir: t.TempDir(), wantCalls: meteredLines}
	r.defersFirst = name == "retry"
	graph, roles, _ := strings.Cut(meteredPipelines[name], "\n")
	sink := "{file: out.jsonl}"
	r.wantCalls *= strings.Count(roles, "http:")
	if name == "merge" {
		sink = "{sqlite: {file: out.db, table: t, columns: {id: json:id, a: json:a, b: json:b}, upsert: [id]}}"
	}
	var input []byte
	for id := range meteredLines {
		input = fmt.Appendf(input, "{\"id\":%d}\n", id+1)
	}
	r.write(t, "in.jsonl", string(input))
	r.file = fmt.Sprintf("pipeline: p\ngraph: %s\nroles:\n%s\n  out: {sink: %s}\n", graph, roles, sink)
	return r
}

func (r *meteredRun) write(t *testing.T, name, text string) {
	if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (r *meteredRun) start(t *testing.T, rate string, args ...string) (*exec.Cmd, *bytes.Buffer) {
	r.write(t, "p.yaml", strings.ReplaceAll(r.file, "RATE", rate))
	cmd, stderr := exec.Command("weir", args...), new(bytes.Buffer)
	cmd.Dir, cmd.Stderr = r.dir, stderr
	cmd.Env = append(os.Environ(), slowPathEnv, "URL="+r.URL, "HOME="+r.dir, secretEnv+"="+strings.Repeat("5a", 32))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // The process has usually exited already.
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("weir %s:\n%s", strings.Join(args, " "), stderr)
		}
	})
	return cmd, stderr
}

func (r *meteredRun) awaitResponses(t *testing.T, n int) {
	t.Helper()
	for deadline := time.Now().Add(clitest.WaitTimeout); r.responseCount() < n; time.Sleep(10 * time.Millisecond) { // poll interval
		if time.Now().After(deadline) {
			t.Fatalf("got %d answers, want %d", r.responseCount(), n)
		}
	}
}

// awaitJournal waits until the write-ahead log of the output journal has every response numbered above earlier.
func (r *meteredRun) awaitJournal(t *testing.T, earlier int) {
	t.Helper()
	for number := earlier + 1; number <= r.responseCount(); number++ {
		pattern := regexp.MustCompile(fmt.Sprintf(`"[ab]":%d\b`, number))
		hasResponse := func(path string) bool {
			log, _ := os.ReadFile(path) // The store may have deleted it.
			return pattern.Match(log)
		}
		if !clitest.Eventually(func() bool {
			logs, _ := filepath.Glob(filepath.Join(r.dir, "d", "answers", "*.log")) // The pattern is valid.
			return slices.ContainsFunc(logs, hasResponse)
		}) {
			t.Fatalf("the journal lacks answer %d", number)
		}
	}
}

// drainWarning matches what a node logs if it waits for records instead of halting their role.
var drainWarning = regexp.MustCompile(`WARN msg="(still draining|(leaving|drain abandoned) with records in flight|a pipeline fails)`)

// runAndStop starts a run and stops it early. how is "first-call", "timeout", "interrupt" or "kill".
func (r *meteredRun) runAndStop(t *testing.T, how string, args ...string) {
	const some = 10
	code := exitcode.Interrupted
	switch how {
	case "first-call": // The timeout expires long before the first response.
		r.withLock(func() { r.notBefore = time.Now().Add(15 * time.Second) })
		args = append(args, "--timeout", "8s") // The first call must have begun by then.
		code = exitcode.TimedOut
	case "timeout":
		args, code = append(args, "--timeout", "2s"), exitcode.TimedOut
	case "kill":
		r.withLock(func() { r.limit = some })
		code = -1
	}
	earlier := r.responseCount()
	cmd, output := r.start(t, "3", args...)
	switch how {
	case "interrupt":
		r.awaitResponses(t, some)
		_ = cmd.Process.Signal(syscall.SIGINT)
	case "kill":
		r.awaitResponses(t, some)
		r.awaitJournal(t, earlier)
		_ = cmd.Process.Kill()
	}
	_ = cmd.Wait()
	warned := drainWarning.MatchString(output.String())
	if how == "first-call" {
		warned = r.responseCount() == 0 // Otherwise the warning only says that the node is still draining.
	}
	if cmd.ProcessState.ExitCode() != code || r.responseCount() >= r.wantCalls*3/4 || warned {
		t.Fatalf("got exit code %d after %d answers, want %d, soon and without a warning:\n%s", cmd.ProcessState.ExitCode(), r.responseCount(), code, output)
	}
}

// finish runs the pipeline to completion, and checks that each line was sent to the service and stored exactly once.
func (r *meteredRun) finish(t *testing.T, args ...string) {
	t.Helper()
	r.withLock(func() { r.fast, r.defersFirst, r.limit = true, false, 0 })
	r.mustRun(t, "1000", args...)
	r.checkExactlyOnce(t)
}

func (r *meteredRun) mustRun(t *testing.T, rate string, args ...string) {
	t.Helper()
	cmd, output := r.start(t, rate, args...)
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}

func (r *meteredRun) checkExactlyOnce(t *testing.T) {
	t.Helper()
	r.withLock(func() {
		if r.count != r.wantCalls || len(r.responses) != r.wantCalls {
			t.Errorf("got %d answers to %d lines, want one to each of %d", r.count, len(r.responses), r.wantCalls)
		}
		for call, count := range r.responses {
			if count > 1 {
				t.Errorf("got %d responses to %s, want 1", count, call)
			}
		}
	})
	if rows := r.countRows(); rows != meteredLines {
		t.Errorf("got %d rows, want %d", rows, meteredLines)
	}
}

func TestStoppedRunRepeatsNoCall(t *testing.T) {
	tier.In(t, tier.E2E)
	clitest.SetRuntimeDir(t)
	var cases sync.WaitGroup // The cases mostly sleep, so more run concurrently than there are cores.
	defer cases.Wait()
	slots := make(chan struct{}, 8)
	for _, c := range []string{
		"run jq first-call", "up jq first-call",
		"run jq interrupt", "run jq timeout", "run jq kill",
		"run retry interrupt", "run retry timeout", "run retry kill",
		"run merge interrupt", "run merge timeout", "run merge kill",
		"run fields interrupt", "run fields kill", "run documents interrupt", "run batch interrupt", "run batch kill",
		"run chain interrupt", "up jq interrupt", "up merge timeout", "join jq interrupt", "join merge interrupt",
		"run letters interrupt", "run letters kill", "up letters interrupt",
	} {
		slots <- struct{}{}
		cases.Go(func() {
			defer func() { <-slots }()
			t.Run(c, func(t *testing.T) {
				words := strings.Fields(c)
				tier.ReserveNodes(t, map[string]int{"run": 1, "join": 2, "up": nodesOfUp}[words[0]])
				r := newMeteredRun(t, words[1])
				args := []string{words[0], "p.yaml", "--data-dir", "d"}
				if words[0] == "join" {
					addr := loopbackAddr(t)
					r.start(t, "3", "start", "--listen", addr, "--allow-exec")
					args = []string{"run", "p.yaml", "--data-dir", "d", "--join", addr}
				}
				if words[1] == "letters" {
					r.mustRun(t, "99", append(args, fmt.Sprint("--max-dead=", meteredLines))...)
					args = append(args, "--replay-dead")
				}
				r.runAndStop(t, words[2], args...)
				r.finish(t, args...)
			})
		})
	}
}

// loopbackAddr returns a free UDP address.
func loopbackAddr(t *testing.T) string {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	return conn.LocalAddr().String()
}

// TestEditAfterHalt edits a pipeline after a halt. The halt leaves records in flight, which blocks the edit, only if a
// sink has results beyond the checkpoint. In that case, the remedy that weir suggests must work.
func TestEditAfterHalt(t *testing.T) {
	tier.In(t, tier.E2E)
	clitest.SetRuntimeDir(t)
	for name, throttles := range map[string]bool{"in order": false, "one line waits": true} {
		t.Run(name, func(t *testing.T) {
			parallelWithNodes(t, 2)
			r := newMeteredRun(t, "retry")
			r.defersFirst = throttles
			args := []string{"run", "p.yaml", "--data-dir", "d", "--resume"}
			r.runAndStop(t, "interrupt", args...)
			earlier := r.file
			edited := strings.Replace(earlier, "in -> a", "in -> ask -> a", 1) + "  ask: {jq: '{id}', records: line}\n"
			r.file = edited
			if throttles {
				cmd, output := r.start(t, "1", args...)
				_ = cmd.Wait()
				if cmd.ProcessState.ExitCode() != exitcode.Config || !strings.Contains(output.String(), "run the earlier file until it ends") {
					t.Fatalf("got exit code %d, want a refusal:\n%s", cmd.ProcessState.ExitCode(), output)
				}
				r.file = earlier
				r.finish(t, args...)
				r.file = edited
			}
			r.finish(t, args...)
		})
	}
}

// TestDrainedNodeRepeatsNoCall checks that a long-running node that is drained passes the records that it has not
// started to another node, or leaves them for its next start.
func TestDrainedNodeRepeatsNoCall(t *testing.T) {
	tier.In(t, tier.E2E)
	clitest.SetRuntimeDir(t)
	for _, leaver := range []string{"worker", "only"} {
		t.Run(leaver, func(t *testing.T) {
			parallelWithNodes(t, 2)
			r, addr := newMeteredRun(t, "jq"), loopbackAddr(t)
			first := []string{"start", "--id", leaver + "1", "--file", "p.yaml", "--listen", addr, "--data-dir", "d",
				"--role", "in", "--role", "ask", "--role", "out"}
			worker := []string{"start", "--file", "p.yaml", "--listen", "127.0.0.1:0", "--join", addr, "--role", "a"}
			next := append(first, "--role", "a")
			if leaver == "worker" {
				r.start(t, "1", first...)
				next = worker
			}
			cmd, output := r.start(t, "1", next...)
			r.awaitResponses(t, 10)
			_ = cmd.Process.Signal(syscall.SIGTERM)
			if err := cmd.Wait(); err != nil || r.responseCount() > r.wantCalls/2 || drainWarning.MatchString(output.String()) {
				t.Fatalf("got %v after %d answers, want a quick end without a warning:\n%s", err, r.responseCount(), output)
			}
			r.withLock(func() { r.fast = true })
			r.start(t, "1", next...)
			r.awaitRows()
			r.checkExactlyOnce(t)
		})
	}
}

// TestLimitAfterHalt resumes with a --limit that is smaller than the block that Ctrl-C has left in flight.
func TestLimitAfterHalt(t *testing.T) {
	tier.In(t, tier.Gate)
	clitest.SetRuntimeDir(t)
	for name, first := range map[string][]string{"blocks": nil, "remember": {"--limit", "140"}} {
		t.Run(name, func(t *testing.T) {
			parallelWithNodes(t, 2)
			r := newMeteredRun(t, name)
			args := []string{"run", "p.yaml", "--data-dir", "d"}
			r.runAndStop(t, "interrupt", slices.Concat(args, first)...)
			r.withLock(func() { r.fast = true })
			for _, limit := range []int{20, 1} {
				want := r.responseCount() + limit
				r.mustRun(t, "1", append(args, "--limit", fmt.Sprint(limit))...)
				if r.responseCount() != want || r.countRows() != want {
					t.Fatalf("--limit %d: got %d answers and %d rows, want %d", limit, r.responseCount(), r.countRows(), want)
				}
			}
			r.finish(t, append(args, "--limit", "1000")...)
		})
	}
}

// TestHaltWithJobs checks that unfinished jobs stay in the Raft log, and that the next run reuses their responses.
func TestHaltWithJobs(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := clitest.SetRuntimeDir(t)
	r := newMeteredRun(t, "jobs")
	args := []string{"run", "p.yaml", "--data-dir", "d"}
	// At this rate, role b makes only its first call. After three responses, another job is therefore waiting for it.
	cmd, output := r.start(t, "1/h", args...)
	socket := fmt.Sprintf("unix:%s/weir/p-%d.sock", dir, cmd.Process.Pid)
	for deadline := time.Now().Add(clitest.WaitTimeout); ; time.Sleep(10 * time.Millisecond) { // poll interval
		out, err := exec.Command("weir", "submit", "p", "-f", filepath.Join(r.dir, "in.jsonl"), "--addr", socket).CombinedOutput()
		if err == nil {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	r.awaitResponses(t, 3)
	_ = cmd.Process.Signal(syscall.SIGINT)
	_ = cmd.Wait()
	if 2*r.countRows() == r.responseCount() || drainWarning.MatchString(output.String()) {
		t.Fatalf("got %d rows of %d answers, want jobs that wait for role b, and no warning:\n%s", r.countRows(), r.responseCount(), output)
	}
	r.withLock(func() { r.fast = true })
	r.start(t, "1000/s", args...)
	r.awaitRows()
	r.checkExactlyOnce(t)
}

// awaitRows waits for the sink's last row. It returns silently after a timeout.
func (r *meteredRun) awaitRows() {
	for deadline := time.Now().Add(clitest.WaitTimeout); r.countRows() < meteredLines && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
}

// countRows counts the complete rows in the sink.
func (r *meteredRun) countRows() (n int) {
	if strings.Contains(r.file, "sqlite") {
		db, _ := sql.Open("sqlite", filepath.Join(r.dir, "out.db")) // Any error yields no rows.
		defer db.Close()
		_ = db.QueryRow("select count(*) from t where a is not null and b is not null").Scan(&n)
		return n
	}
	out, _ := os.ReadFile(filepath.Join(r.dir, "out.jsonl")) // The file may not exist yet.
	return bytes.Count(out, []byte("\n"))
}
