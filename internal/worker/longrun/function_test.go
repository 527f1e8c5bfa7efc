package longrun

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/record/takeover"
	"weir/internal/tier"
	"weir/internal/worker/frame"
	"weir/internal/worker/pool"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// pythonPrelude gives a test's function mark, which adds a line to a file, and await_file.
const pythonPrelude = `import asyncio, os, time
def mark(name):
    with open(name, "a") as file: print(file=file)
def await_file(name):
    while not os.path.exists(name): time.sleep(0.01)
`

// startFunctionRole runs the function f of a Python or JavaScript source until the test ends.
func startFunctionRole(t *testing.T, cfg workerconfig.Config, source string) *gatedProgram {
	file, interpreter := "tasks.mjs", "node"
	if !strings.Contains(source, "export ") {
		file, interpreter, source = "tasks.py", "python3", pythonPrelude+source
	}
	tier.Need(t, interpreter)
	cfg.Dir, cfg.Exec, cfg.Node = t.TempDir(), []string{file}, "n1"
	if cfg.Function == nil {
		cfg.Function = &workerconfig.Function{Name: "f"}
	}
	if err := os.WriteFile(filepath.Join(cfg.Dir, file), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	h, ctx := startFrame(t, cfg)
	g := &gatedProgram{FrameHandler: h, t: t, ctx: ctx}
	t.Cleanup(g.release)
	return g
}

func (g *gatedProgram) marks(name string) int {
	text, _ := os.ReadFile(filepath.Join(g.Dir, name))
	return len(text)
}

func (g *gatedProgram) call(attempt int, bodies ...string) *workertest.Results {
	records := workertest.Records(bodies...)
	for i := range records {
		records[i].Attempt = attempt
	}
	return handleOrFail(g.t, g.ctx, g.FrameHandler, records)
}

func TestLoadingFunctionHoldsNoRecord(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{Procs: 2}, `
try: os.mkdir("first")
except FileExistsError: mark("second")
else: mark("slow"); time.sleep(600)
def f(n): return n`)
	first := g.submitAsync(g.ctx, "1")
	g.await("the first process loads", func() bool { return g.marks("slow") > 0 && g.LoadingTime() > 0 })
	second := g.submitAsync(g.ctx, "2")
	g.calls.Wait()
	if got := first.Summary() + second.Summary(); got != `"1""2"` || g.Calls().Made != 2 {
		t.Errorf("got %s in %d calls, want both results in 2", got, g.Calls().Made)
	}
	if err := g.Audit(g.ctx); err != nil || g.LoadingTime() > 0 {
		t.Errorf("the end of the run: got %v, and a process that has been loading for %v", err, g.LoadingTime())
	}
}

// rejectingResults has a record whose output cannot be emitted.
type rejectingResults struct {
	*workertest.Results
	rejected int
}

type rejectingEmitter struct{ stream.Emitter }

func (rejectingEmitter) Emit(context.Context, stream.Out) error { return stream.ErrNoEdge }

func (r rejectingResults) To(i int) stream.Emitter {
	if i == r.rejected {
		return rejectingEmitter{}
	}
	return r.Results.To(i)
}

// Quick calls respond together, but each record has its own result and one call.
func TestQuickCallsEndSeparately(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{Attempts: 3}, `
def f(n):
    if n % 100 == 0: raise ValueError
    return None if n % 70 == 0 else {"n": n}`)
	records := workertest.Records(workertest.Seq(5000)...)
	results := rejectingResults{workertest.NewResults(len(records)), 4444}
	if err := g.HandleRecords(g.ctx, records, results); err != nil {
		t.Fatal(err)
	}
	for i := range records {
		n := i + 1
		want, wantsNack := strconv.Quote(`{"n":`+strconv.Itoa(n)+`}`), n%100 == 0 || i == results.rejected
		if wantsNack || n%70 == 0 {
			want = ""
		}
		if got := workertest.Format(&results.Emitters[i]); got != want || (results.Nacks[i] != nil) != wantsNack {
			t.Fatalf("record %d: got %s and the error %v, want %s and a nack: %t", n, got, results.Nacks[i], want, wantsNack)
		}
	}
	if made := g.Calls().Made; made != uint64(len(records)) {
		t.Errorf("got %d calls, want %d", made, len(records))
	}
}

// The first failure of a process waits for the outcome of another, unless that has lost its task.
func TestFailureDoesNotWaitForIdleLoader(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{Procs: 2}, "if os.environ['WEIR_SLOT'] == '1': time.sleep(600)\ndef f(n): raise ValueError")
	ctx, cancel := context.WithCancel(g.ctx)
	g.calls.Go(func() { _ = g.HandleRecords(ctx, workertest.KeyedRecord("1", 1), workertest.NewResults(1)) })
	g.await("slot 1 loads", func() bool { return g.LoadingTime() > 0 })
	cancel()
	g.calls.Wait()
	if b := handleOrFail(t, g.ctx, g.FrameHandler, workertest.KeyedRecord("2", 2)); b.Outcomes() != "f" {
		t.Errorf("got %s, want a failed attempt", b.Summary())
	}
}

// A process whose first record was withdrawn has loaded the files of that time too.
func TestUnusedProcessIsReplacedAfterEdit(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{},
		"is_old = not os.path.exists('release')\nmark('loading')\nawait_file('release')\ndef f(n): return is_old")
	ctx, cancel := context.WithCancel(g.ctx)
	g.submitAsync(ctx, "1")
	g.await("the process loads", func() bool { return g.marks("loading") > 0 })
	cancel()
	g.calls.Wait()
	g.Pool.MarkOutdated()
	next := g.submitAsync(g.ctx, "2")
	if g.release(); next.Summary() != `"false"` {
		t.Errorf("got %s, want the response of a new process", next.Summary())
	}
}

func TestLoadingFunctionReturnsRecords(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{}, "await_file('release')\ndef f(n): return n")
	ctx := takeover.WithCheck(g.ctx, func() bool { return true })
	for _, body := range []string{"1", "2"} {
		if err := g.HandleOne(ctx, workertest.Record(body), new(workertest.Emitter)); !errors.Is(err, takeover.ErrLoading) {
			t.Errorf("with other nodes: got %v, want the record returned", err)
		}
	}
	ctx, cancel := context.WithCancel(g.ctx)
	withdrawn := g.submitAsync(ctx, "3")
	cancel()
	if g.calls.Wait(); !errors.Is(withdrawn.Nacks[0], context.Canceled) {
		t.Errorf("a cancelled record: got %s", withdrawn.Summary())
	}
	last := g.submitAsync(g.ctx, "4")
	if g.release(); last.Summary() != `"4"` || g.Calls().Made != 1 {
		t.Errorf("without other nodes: got %s after %d calls", last.Summary(), g.Calls().Made)
	}
}

func TestFailureToLoadBlamesNoRecord(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		source, want string
		isRestarted  bool
	}{
		"a missing module":   {"import shop_missing", `(?s)Python 3\S+ \(/\S+\): Traceback.*No module named 'shop_missing'$`, false},
		"a missing variable": {"os.environ['SHOP_KEY']", `(?s)Python 3\S+ \(/\S+\): Traceback.*KeyError: 'SHOP_KEY'$`, true},
		"a crash":            {"os._exit(3)", `Python 3\S+ \(/\S+\): tasks.py:f: exit 3$`, true},
		"JavaScript":         {"throw new Error('no key'); export function f() {}", `(?s)Node.js \S+ \(/\S+\): Error: no key`, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := startFunctionRole(t, workerconfig.Config{}, tc.source)
			b, starts := g.call(1, "1"), 1
			for ; b.Outcomes() == "r"; starts++ {
				b = g.call(1, "1")
			}
			err := b.Nacks[0]
			want := regexp.MustCompile(`^cannot load tasks.\w+:f on node n1 with ` + tc.want)
			if !errors.As(err, new(*stream.ConfigError)) || !want.MatchString(err.Error()) || (starts > 1) != tc.isRestarted {
				t.Errorf("after %d starts: got %v, want a ConfigError that matches %v", starts, err, want)
			}
		})
	}
}

func TestFailedRetriesKeepTheProcess(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{}, "mark('loads')\ndef f(n):\n    if n: time.sleep(0.2); raise ValueError(n)")
	g.call(1, "0")
	for attempt := 2; attempt <= 3; attempt++ {
		if got := g.call(attempt, workertest.Seq(8)...).Outcomes(); got != "ffffffff" {
			t.Fatalf("attempt %d: got %s", attempt, got)
		}
	}
	if got := g.marks("loads"); got != 1 {
		t.Errorf("the module was loaded %d times, want once", got)
	}
}

// Slot 1 breaks so late that only retries are left, which do not make it suspect.
func TestLastAttemptAvoidsFailingProcess(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{Procs: 2}, "def f(n):\n    assert n == 0 or os.environ['WEIR_SLOT'] == '0'")
	for _, records := range [][]stream.Record{workertest.KeyedRecord("0", 1), workertest.KeyedRecord("0", 2), workertest.KeyedRecord("1", 1)} {
		handleOrFail(t, g.ctx, g.FrameHandler, records)
	}
	if got := g.call(stream.AttemptsDefault, workertest.Seq(20)...).Outcomes(); strings.Trim(got, "s") != "" {
		t.Errorf("got %s, want only successes", got)
	}
}

func TestOverdueAsyncCall(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const python = "mark('loads')\nlock = None\nasync def f(n):\n    global lock\n    lock = lock or asyncio.Lock()\n    "
	for name, tc := range map[string]struct {
		cfg          workerconfig.Config
		source, want string
		loads        int
	}{
		"is cancelled":     {workerconfig.Config{}, python + "await asyncio.sleep(600 if n == 1 else 0)", "was cancelled", 1},
		"holds a lock":     {workerconfig.Config{}, python + "async with lock: await asyncio.sleep(600 if n == 1 else 0)", "was cancelled", 1},
		"has side effects": {workerconfig.Config{NonIdempotent: true}, python + "await asyncio.sleep(600 if n == 1 else 0)", "was killed", 2},
		"blocks its loop":  {workerconfig.Config{Capacity: 1}, python + "time.sleep(600 if n == 1 else 0)", "was killed", 2},
		"in JavaScript": {workerconfig.Config{}, `import fs from "node:fs"; fs.appendFileSync("loads", "\n");
			export async function f(n) { if (n === 1) await new Promise(() => {}); }`, "was cancelled", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc.cfg.Deadline = 2 * time.Second
			g := startFunctionRole(t, tc.cfg, tc.source)
			b := g.call(1, "1", "2", "3")
			if b.Outcomes() != "fss" || !strings.Contains(b.Summary(), tc.want) {
				t.Errorf("got %s: %s; want only the first to fail, with %q", b.Outcomes(), b.Summary(), tc.want)
			}
			if got := g.marks("loads"); got != tc.loads {
				t.Errorf("the module was loaded %d times, want %d", got, tc.loads)
			}
		})
	}
}

// JavaScript cannot cancel the first call, which keeps the lock. Only a new process helps.
func TestProcessWhoseCallsKeepHangingIsReplaced(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{Deadline: 400 * time.Millisecond}, `let lock = Promise.resolve();
		export const f = (n) => (lock = lock.then(() => (n === 0 ? new Promise(() => {}) : n)));`)
	for n := 0; g.call(1, strconv.Itoa(n)).Outcomes() != "s"; n++ {
	}
}

func TestFailingCloseFailsTheAudit(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		body, want string
		deadline   time.Duration
	}{
		"succeeds": {"pass", "", 0},
		"raises":   {"raise OSError('no bucket')", "OSError: no bucket", 0},
		"crashes":  {"os._exit(3)", "exit 3", 0},
		"hangs":    {"time.sleep(600)", "did not finish within 2s", 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := startFunctionRole(t, workerconfig.Config{Deadline: tc.deadline}, "def f(n): pass\ndef close(): "+tc.body)
			g.call(1, "1")
			for range 2 { // The failure lasts, because the request may be repeated.
				err := g.Audit(g.ctx)
				if errors.Is(err, frame.ErrCloseFailed) != (tc.want != "") || !strings.Contains(workertest.ErrText(err), tc.want) {
					t.Errorf("got %v, want %q", err, tc.want)
				}
			}
		})
	}
}

func TestThreadsMakeConcurrentCalls(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, isNonIdempotent := range []bool{false, true} {
		cfg := workerconfig.Config{Function: &workerconfig.Function{Name: "f", Threads: 4}, NonIdempotent: isNonIdempotent}
		g := startFunctionRole(t, cfg, "def f(n):\n    mark(f'began-{n}'); await_file('release')")
		ctx, cancel := context.WithCancel(g.ctx)
		b := g.submitAsync(ctx, workertest.Seq(9)...)
		g.await("each thread has a call", func() bool { return g.began() == 4 })
		g.await("the node wants no more records", func() bool { return !g.Hungry() })
		cancel()
		if g.release(); g.began() != 4 || !strings.HasPrefix(b.Outcomes(), "ssss") {
			t.Errorf("%d calls began, with the outcomes %s; want the others withdrawn", g.began(), b.Outcomes())
		}
	}
}

// The second call outlasts the deadline of the first by its heartbeats, and still finishes.
func TestOverdueThreadLetsOthersFinish(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{Function: &workerconfig.Function{Name: "f", Threads: 2}, Deadline: 2 * time.Second}, `mark('loads')
def f(n, context):
    mark(f'began-{n}')
    if n == 1: time.sleep(600)
    for _ in range(40 if n == 2 else 0): time.sleep(0.1); context.heartbeat()`)
	if b := g.call(1, "1", "2", "3"); b.Outcomes() != "fss" || g.marks("loads") != 2 || g.marks("began-2") != 1 {
		t.Errorf("got %s, %d loads and %d calls for the second record; want fss, 2 and 1", b.Outcomes(), g.marks("loads"), g.marks("began-2"))
	}
}

func TestLoadMakesNoCall(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{}, "mark('loads')\ndef f(n): mark('calls')")
	if err := errors.Join(g.Pool.Load(g.ctx), g.Pool.Load(g.ctx)); err != nil || g.marks("loads") != 1 || g.marks("calls") != 0 {
		t.Errorf("got %v after %d loads and %d calls, want one load", err, g.marks("loads"), g.marks("calls"))
	}
	broken := startFunctionRole(t, workerconfig.Config{}, "import shop_missing")
	if err := broken.Pool.Load(broken.ctx); !errors.Is(err, pool.ErrCannotLoad) {
		t.Errorf("got %v, want a failure to load", err)
	}
}

// Slow calls among quick ones reach one pipe together. Each waits for the others, so all must get a process of their own.
func TestWaitingRecordsAreGivenBack(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	g := startFunctionRole(t, workerconfig.Config{Procs: 3}, `
def f(n):
    mark("calls")
    if n in (2000, 2001, 2002):
        mark("slow")
        while os.path.getsize("slow") < 3: time.sleep(0.01)
    return {"n": n}`)
	bodies := make([]string, 3000)
	for i := range bodies {
		bodies[i] = strconv.Itoa(i)
	}
	b := g.call(1, bodies...)
	for i := range bodies {
		if outs := b.Emitters[i].Outs; len(outs) != 1 || string(outs[0].Body) != `{"n":`+bodies[i]+`}` || b.Nacks[i] != nil {
			t.Fatalf("record %d got %v and the error %v, want its own result", i, outs, b.Nacks[i])
		}
	}
	if made, counted := g.marks("calls"), g.Calls().Made; made != len(bodies) || counted != uint64(len(bodies)) {
		t.Errorf("got %d calls, counted as %d, want %d", made, counted, len(bodies))
	}
}
