package systemtest

import (
	"crypto/rand"
	"errors"
	"math"
	"net"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// The testscript files in testdata/script use the command line as a user does, with real nodes in real processes. A
// script that is in none of these lists runs in the e2e tier.
var (
	// smokeScripts and slowSmokeScripts run in the default tier. They are cheap, and also pass with the build tag portable.
	// All but sdk_client need only a POSIX shell and its utilities.
	smokeScripts     = []string{"start", "orchestrator", "sim", "sdk_client"}
	slowSmokeScripts = []string{"run", "dead", "up", "datadir", "jobs_state", "pipe", "batches"}
	// gateScripts run in the gate tier. They cover important paths that no other test of that tier reaches, according to
	// "make coverage".
	gateScripts = []string{
		"bench", "edit-from-start-once", "edit-remedies-flight", "edit-start", "edit-totals", "files_large", "http", "join", "judge", "lake",
		"files_table", "idempotent", "remember", "run_dry", "slow_lines", "test", "csv_columns", "quiet", "function",
	}
)

func scriptFiles(names []string) (files []string) {
	for _, name := range names {
		files = append(files, filepath.Join("testdata", "script", name+".txtar"))
	}
	return files
}

// TestSmoke runs one script for each main use case.
func TestSmoke(t *testing.T) { runSmokeScripts(t, smokeScripts) }

func TestSlowSmoke(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	parallelUnlessMeasuring(t)
	runSmokeScripts(t, slowSmokeScripts)
}

func runSmokeScripts(t *testing.T, names []string) {
	// The only time limit is that of "go test". A script that hangs times out shortly before it, and reports where.
	runScripts(t, testscript.Params{Files: scriptFiles(names)}, func() time.Duration {
		if end, ok := t.Deadline(); ok {
			return time.Until(end) / 10 * 8
		}
		return math.MaxInt64
	})
}

// TestGateScripts runs gateScripts.
func TestGateScripts(t *testing.T) {
	tier.In(t, tier.Gate)
	parallelUnlessMeasuring(t)
	runScripts(t, testscript.Params{Files: scriptFiles(gateScripts)}, func() time.Duration { return clitest.WaitTimeout })
}

// TestScripts runs all remaining scripts.
func TestScripts(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	files, err := filepath.Glob(filepath.Join("testdata", "script", "*.txtar"))
	if err != nil || len(files) == 0 {
		t.Fatalf("found no scripts: %v", err)
	}
	listed := scriptFiles(slices.Concat(smokeScripts, slowSmokeScripts, gateScripts))
	files = slices.DeleteFunc(files, func(file string) bool { return slices.Contains(listed, file) })
	runScripts(t, testscript.Params{Files: files}, func() time.Duration { return clitest.WaitTimeout })
}

// runScripts runs the scripts in p. timeout returns how long a script may wait for a condition. No process that a
// script has started may outlive it.
func runScripts(t *testing.T, p testscript.Params, timeout func() time.Duration) {
	p.UpdateScripts, p.RequireExplicitExec = *update, true
	repo, err := filepath.Abs(repoRoot)
	if err != nil {
		t.Fatal(err)
	}
	p.Setup = func(env *testscript.Env) error {
		test := env.T().(testing.TB)
		script, err := os.ReadFile(scriptFiles([]string{path.Base(test.Name())})[0])
		if err != nil {
			return err
		}
		tier.ReserveNodes(test, nodesInScript(string(script)))
		tag := rand.Text()
		env.Setenv(clitest.ProcessTagEnv, tag)
		env.Setenv("REPO", repo)
		env.Setenv("XDG_RUNTIME_DIR", filepath.Join(env.WorkDir, "run"))
		env.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE")) // Otherwise each command takes an extra second under -race.
		env.Values[testKey{}] = env.T()
		env.Defer(func() {
			if err := clitest.AwaitTaggedExit(tag, timeout()/4); err != nil { // Wait only briefly, so that a leaked program cannot exit by itself.
				env.T().Log(err)
				env.T().FailNow()
			}
		})
		return os.Mkdir(filepath.Join(env.WorkDir, "run"), 0o700)
	}
	p.Cmds = map[string]func(*testscript.TestScript, bool, []string){
		"dead-socket": cmdDeadSocket,
		"exits":       cmdExits,
		"lock":        cmdLock,
		"need":        cmdNeed,
		"port":        cmdPort,
		"until":       func(ts *testscript.TestScript, neg bool, args []string) { cmdUntil(ts, neg, args, timeout()) },
	}
	testscript.Run(t, p)
}

// testKey is the key under which a script's values hold its test.
type testKey struct{}

// cmdNeed implements "need PROGRAM...", which ends the script if a program is not installed, as tier.Need does.
func cmdNeed(ts *testscript.TestScript, _ bool, args []string) {
	tier.Need(ts.Value(testKey{}).(testing.TB), args...)
}

// cmdDeadSocket implements "dead-socket PATH", which creates a stale Unix socket, as a node that was killed some time
// ago leaves behind.
func cmdDeadSocket(ts *testscript.TestScript, _ bool, args []string) {
	path := ts.MkAbs(args[0])
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	ts.Check(err)
	l.SetUnlinkOnClose(false)
	ts.Check(l.Close())
	old := time.Now().Add(-time.Minute)
	ts.Check(os.Chtimes(path, old, old))
}

// cmdPort implements "port NAME [used]", which sets the variable NAME to a TCP port on 127.0.0.1. The port is free or,
// with "used", occupied until the script ends.
func cmdPort(ts *testscript.TestScript, _ bool, args []string) {
	addr := servertest.FreeAddr()
	if len(args) > 1 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		ts.Check(err)
		ts.Defer(func() { l.Close() })
		addr = l.Addr().String()
	}
	_, number, err := net.SplitHostPort(addr)
	ts.Check(err)
	ts.Setenv(args[0], number)
}

// cmdExits implements "exits CODE PROGRAM ARG...", which runs a program that must exit with CODE.
func cmdExits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE PROGRAM ARG...")
	}
	code := 0
	var ee *exec.ExitError
	if err := ts.Exec(args[1], args[2:]...); errors.As(err, &ee) {
		code = ee.ExitCode()
	} else if err != nil {
		ts.Fatalf("%v", err)
	}
	if strconv.Itoa(code) != args[0] {
		ts.Fatalf("exit code %d, want %s", code, args[0])
	}
}

// cmdLock implements "lock FILE", which holds the lock that a file sink takes until the script ends.
func cmdLock(ts *testscript.TestScript, _ bool, args []string) {
	f, err := os.Create(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Check(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB))
	ts.Defer(func() { f.Close() })
}

// cmdUntil implements "until REGEXP PROGRAM ARG...", which reruns a program until its stdout matches.
func cmdUntil(ts *testscript.TestScript, neg bool, args []string, timeout time.Duration) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until REGEXP PROGRAM ARG...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	startedAt := time.Now()
	for ts.Exec(args[1], args[2:]...) != nil || !want.MatchString(ts.ReadFile("stdout")) {
		if time.Since(startedAt) > timeout {
			ts.Fatalf("%q did not come", args[0])
		}
		time.Sleep(min(50*time.Millisecond+time.Since(startedAt)/4, 300*time.Millisecond)) // Back off, since each poll starts a process.
	}
}
