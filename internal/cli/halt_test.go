package cli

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

	"weir/internal/exitcode"
	"weir/internal/tier"
)

// paidLines is the size of the input. A run that is stopped gets through a fraction of it.
const paidLines = 150

// slowService answers each line with another number, and counts how often it has answered each.
type slowService struct {
	*httptest.Server

	mu       sync.Mutex
	answered map[string]int // by path and line
	count    int
	quick    bool      // It answers at once.
	refuses  bool      // The first line must come again later.
	limit    int       // After so many answers it gives none; 0: no limit.
	from     time.Time // It gives none before this time.
}

func newSlowService(t *testing.T) *slowService {
	s := &slowService{answered: make(map[string]int)}
	s.Server = httptest.NewServer(s)
	t.Cleanup(s.Close)
	return s
}

func (s *slowService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var quick, refused, hangs bool
	var from time.Time
	var limit int
	s.with(func() {
		quick = s.quick
		from = s.from
		limit = s.limit // The limit may be lifted while a killed caller's request sleeps.
	})
	if !quick {
		time.Sleep(max(100*time.Millisecond, time.Until(from)))
	}
	var answer []byte
	s.with(func() {
		refused = s.refuses && bytes.Contains(body, []byte(`"id":1}`))
		hangs = limit > 0 && s.count >= limit
		for line := range bytes.Lines(body) {
			var doc struct{ ID int }
			if json.Unmarshal(line, &doc) == nil && !refused && !hangs {
				s.count++
				s.answered[fmt.Sprint(r.URL.Path, " ", doc.ID)]++
				answer = fmt.Appendf(answer, "{\"id\":%d,%q:%d}\n", doc.ID, r.URL.Path[1:], s.count)
			}
		}
	})
	switch {
	case refused:
		w.Header().Set("Retry-After", "60")
		w.WriteHeader(http.StatusTooManyRequests)
	case hangs:
		<-r.Context().Done()
	default:
		_, _ = w.Write(answer)
	}
}

func (s *slowService) with(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *slowService) answers() (n int) {
	s.with(func() { n = s.count })
	return n
}

// paidPipelines has the graph and the roles of each case, besides the sink out.
var paidPipelines = map[string]string{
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
  b: {http: '${URL}/b', output: merge, rate: RATE/s}`,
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

// paidRun is a directory with a pipeline that calls a slowService.
type paidRun struct {
	*slowService
	dir   string
	file  string // It lacks a number for RATE.
	calls int    // A complete run needs so many answers.
}

func newPaidRun(t *testing.T, name string) *paidRun {
	r := &paidRun{slowService: newSlowService(t), dir: t.TempDir(), calls: paidLines}
	r.refuses = name == "retry"
	graph, roles, _ := strings.Cut(paidPipelines[name], "\n")
	sink := "{file: out.jsonl}"
	r.calls *= strings.Count(roles, "http:")
	if name == "merge" {
		sink = "{sqlite: {file: out.db, table: t, columns: {id: json:id, a: json:a, b: json:b}, upsert: [id]}}"
	}
	var input []byte
	for id := range paidLines {
		input = fmt.Appendf(input, "{\"id\":%d}\n", id+1)
	}
	r.write(t, "in.jsonl", string(input))
	r.file = fmt.Sprintf("pipeline: p\ngraph: %s\nroles:\n%s\n  out: {sink: %s}\n", graph, roles, sink)
	return r
}

func (r *paidRun) write(t *testing.T, name, text string) {
	if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (r *paidRun) start(t *testing.T, rate string, args ...string) (*exec.Cmd, *bytes.Buffer) {
	r.write(t, "p.yaml", strings.ReplaceAll(r.file, "RATE", rate))
	cmd, said := exec.Command("weir", args...), new(bytes.Buffer)
	cmd.Dir, cmd.Stderr = r.dir, said
	cmd.Env = append(os.Environ(), slowPath, "URL="+r.URL, "HOME="+r.dir, secretEnv+"="+strings.Repeat("5a", 32))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }) // Mostly it has ended.
	return cmd, said
}

func (r *paidRun) awaitAnswers(t *testing.T, n int) {
	t.Helper()
	for deadline := time.Now().Add(patience / 4); r.answers() < n; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("got %d answers, want %d", r.answers(), n)
		}
	}
}

// awaitJournal waits until the write-ahead log of the journal has each answer after the earlier ones. The service numbers its answers.
func (r *paidRun) awaitJournal(t *testing.T, earlier int) {
	t.Helper()
	for number := earlier + 1; number <= r.answers(); number++ {
		answer := regexp.MustCompile(fmt.Sprintf(`"[ab]":%d\b`, number))
		hasAnswer := func(path string) bool {
			log, _ := os.ReadFile(path) // The store may have removed it.
			return answer.Match(log)
		}
		if !eventually(func() bool {
			logs, _ := filepath.Glob(filepath.Join(r.dir, "d", "answers", "*.log")) // The pattern is valid.
			return slices.ContainsFunc(logs, hasAnswer)
		}) {
			t.Fatalf("the journal lacks answer %d", number)
		}
	}
}

// drainWarning matches what a node logs if it waits for records instead of halting their role.
var drainWarning = regexp.MustCompile(`WARN msg="(still draining|(leave|given up) with records in flight|a pipeline fails)`)

// stop begins a run, and stops it in one of four ways.
func (r *paidRun) stop(t *testing.T, how string, args ...string) {
	const some = 10
	code := exitcode.Interrupted
	switch how {
	case "first-call": // The timeout comes long before any answer.
		r.with(func() { r.from = time.Now().Add(11 * time.Second) })
		args = append(args, "--timeout", "4s")
		code = exitcode.TimedOut
	case "timeout":
		args, code = append(args, "--timeout", "2s"), exitcode.TimedOut
	case "kill":
		r.with(func() { r.limit = some })
		code = -1
	}
	earlier := r.answers()
	cmd, said := r.start(t, "3", args...)
	switch how {
	case "interrupt":
		r.awaitAnswers(t, some)
		_ = cmd.Process.Signal(syscall.SIGINT)
	case "kill":
		r.awaitAnswers(t, some)
		r.awaitJournal(t, earlier)
		_ = cmd.Process.Kill()
	}
	_ = cmd.Wait()
	warned := drainWarning.MatchString(said.String())
	if how == "first-call" {
		warned = r.answers() == 0 // Otherwise it only says that it still drains.
	}
	if cmd.ProcessState.ExitCode() != code || r.answers() >= r.calls*3/4 || warned {
		t.Fatalf("got exit code %d after %d answers, want %d, soon and without a warning:\n%s", cmd.ProcessState.ExitCode(), r.answers(), code, said)
	}
}

// finish runs to the end, and checks that each line was answered and stored once.
func (r *paidRun) finish(t *testing.T, args ...string) {
	t.Helper()
	r.with(func() { r.quick, r.refuses, r.limit = true, false, 0 })
	r.succeed(t, "1000", args...)
	r.check(t)
}

func (r *paidRun) succeed(t *testing.T, rate string, args ...string) {
	t.Helper()
	cmd, said := r.start(t, rate, args...)
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v\n%s", err, said)
	}
}

func (r *paidRun) check(t *testing.T) {
	t.Helper()
	r.with(func() {
		if r.count != r.calls || len(r.answered) != r.calls {
			t.Errorf("got %d answers to %d lines, want one to each of %d", r.count, len(r.answered), r.calls)
		}
	})
	if rows := r.rows(); rows != paidLines {
		t.Errorf("got %d rows, want %d", rows, paidLines)
	}
}

func TestStopRepeatsNoCall(t *testing.T) {
	tier.In(t, tier.E2E)
	runtimeDir(t)
	var cases sync.WaitGroup // They mostly sleep, so more run at once than there are cores.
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
				r := newPaidRun(t, words[1])
				args := []string{words[0], "p.yaml", "--data-dir", "d"}
				if words[0] == "join" {
					addr := loopbackAddr(t)
					r.start(t, "3", "start", "--listen", addr, "--allow-exec")
					args = []string{"run", "p.yaml", "--data-dir", "d", "--join", addr}
				}
				if words[1] == "letters" {
					r.succeed(t, "99", args...)
					args = append(args, "--replay-dead")
				}
				r.stop(t, words[2], args...)
				r.finish(t, args...)
			})
		})
	}
}

// loopbackAddr returns a UDP address that is free.
func loopbackAddr(t *testing.T) string {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	return conn.LocalAddr().String()
}

// A halt leaves records in flight only if a sink has results beyond the checkpoint. Then the remedy works.
func TestEditAfterHalt(t *testing.T) {
	tier.In(t, tier.E2E)
	runtimeDir(t)
	for name, refuses := range map[string]bool{"in order": false, "one line waits": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newPaidRun(t, "retry")
			r.refuses = refuses
			args := []string{"run", "p.yaml", "--data-dir", "d"}
			r.stop(t, "interrupt", args...)
			earlier := r.file
			edited := strings.Replace(earlier, "in -> a", "in -> ask -> a", 1) + "  ask: {jq: '{id}', records: line}\n"
			r.file = edited
			if refuses {
				cmd, said := r.start(t, "1", args...)
				_ = cmd.Wait()
				if cmd.ProcessState.ExitCode() != exitcode.Config || !strings.Contains(said.String(), "run the earlier file until it ends") {
					t.Fatalf("got exit code %d, want a refusal:\n%s", cmd.ProcessState.ExitCode(), said)
				}
				r.file = earlier
				r.finish(t, args...)
				r.file = edited
			}
			r.finish(t, args...)
		})
	}
}

// A standing node gives the records that it has not begun to another one, or leaves them for its next start.
func TestLeaveRepeatsNoCall(t *testing.T) {
	tier.In(t, tier.E2E)
	runtimeDir(t)
	for _, leaver := range []string{"worker", "only"} {
		t.Run(leaver, func(t *testing.T) {
			t.Parallel()
			r, addr := newPaidRun(t, "jq"), loopbackAddr(t)
			first := []string{"start", "--id", leaver + "1", "--file", "p.yaml", "--listen", addr, "--data-dir", "d",
				"--role", "in", "--role", "ask", "--role", "out"}
			worker := []string{"start", "--file", "p.yaml", "--listen", "127.0.0.1:0", "--join", addr, "--role", "a"}
			next := append(first, "--role", "a")
			if leaver == "worker" {
				r.start(t, "1", first...)
				next = worker
			}
			cmd, said := r.start(t, "1", next...)
			r.awaitAnswers(t, 10)
			_ = cmd.Process.Signal(syscall.SIGTERM)
			if err := cmd.Wait(); err != nil || r.answers() > r.calls/2 || drainWarning.MatchString(said.String()) {
				t.Fatalf("got %v after %d answers, want a quick end without a warning:\n%s", err, r.answers(), said)
			}
			r.with(func() { r.quick = true })
			r.start(t, "1", next...)
			r.awaitRows()
			r.check(t)
		})
	}
}

// The block that Ctrl-C has left in flight has more lines than the limit.
func TestLimitAfterHalt(t *testing.T) {
	tier.In(t, tier.Gate)
	runtimeDir(t)
	for name, first := range map[string][]string{"blocks": nil, "remember": {"--limit", "140"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newPaidRun(t, name)
			args := []string{"run", "p.yaml", "--data-dir", "d"}
			r.stop(t, "interrupt", slices.Concat(args, first)...)
			r.with(func() { r.quick = true })
			for _, limit := range []int{20, 1} {
				want := r.answers() + limit
				r.succeed(t, "1", append(args, "--limit", fmt.Sprint(limit))...)
				if r.answers() != want || r.rows() != want {
					t.Fatalf("--limit %d: got %d answers and %d rows, want %d", limit, r.answers(), r.rows(), want)
				}
			}
			r.finish(t, append(args, "--limit", "1000")...)
		})
	}
}

// Open jobs stay in the log, and the next run goes on with the answers that they have.
func TestHaltWithJobs(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := runtimeDir(t)
	r := newPaidRun(t, "jobs")
	args := []string{"run", "p.yaml", "--data-dir", "d"}
	cmd, said := r.start(t, "1", args...)
	socket := fmt.Sprintf("unix:%s/weir/p-%d.sock", dir, cmd.Process.Pid)
	for deadline := time.Now().Add(patience / 4); ; time.Sleep(10 * time.Millisecond) {
		out, err := exec.Command("weir", "submit", "p", "-f", filepath.Join(r.dir, "in.jsonl"), "--addr", socket).CombinedOutput()
		if err == nil {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	r.awaitAnswers(t, 4)
	_ = cmd.Process.Signal(syscall.SIGINT)
	_ = cmd.Wait()
	if 2*r.rows() == r.answers() || drainWarning.MatchString(said.String()) {
		t.Fatalf("got %d rows of %d answers, want jobs that wait for role b, and no warning:\n%s", r.rows(), r.answers(), said)
	}
	r.with(func() { r.quick = true })
	r.start(t, "1000", args...)
	r.awaitRows()
	r.check(t)
}

// awaitRows waits for the last row, but not for ever.
func (r *paidRun) awaitRows() {
	for deadline := time.Now().Add(patience / 4); r.rows() < paidLines && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
}

// rows counts the complete rows of the sink.
func (r *paidRun) rows() (n int) {
	if strings.Contains(r.file, "sqlite") {
		db, _ := sql.Open("sqlite", filepath.Join(r.dir, "out.db")) // Any error gives no rows.
		defer db.Close()
		_ = db.QueryRow("select count(*) from t where a is not null and b is not null").Scan(&n)
		return n
	}
	out, _ := os.ReadFile(filepath.Join(r.dir, "out.jsonl")) // It may not be there yet.
	return bytes.Count(out, []byte("\n"))
}
