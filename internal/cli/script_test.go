package cli

import (
	"crypto/rand"
	"errors"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"weir/internal/tier"
	"weir/node/servertest"
)

// The scripts of testdata/script use the command line as a user does, and real nodes as real processes. A script that neither list names
// runs in the e2e tier.
var (
	// smokeScripts run in the default tier. They are cheap, need only a POSIX shell and its utilities, and pass with the build tag portable too.
	// With -short, only the first three run.
	smokeScripts = []string{"start", "orchestrator", "sim", "run", "dead", "up", "datadir", "jobs_state", "pipe", "batches"}
	// gateScripts run in the gate tier. They cover main paths that no other test of the gate reaches, as make coverage shows.
	gateScripts = []string{
		"bench", "edit-from-start-once", "edit-remedies-flight", "edit-start", "edit-totals", "http", "join", "judge", "lake", "merge_replay",
		"remember", "run_dry", "slow_lines", "test", "verbs",
	}
)

func scriptFiles(names []string) (files []string) {
	for _, name := range names {
		files = append(files, filepath.Join("testdata", "script", name+".txtar"))
	}
	return files
}

// TestSmoke runs a script of each main scenario.
func TestSmoke(t *testing.T) {
	names := smokeScripts
	if testing.Short() {
		names = names[:3]
	}
	// The only limit is that of go test. A script that hangs gives up before it, and reports where.
	runScripts(t, testscript.Params{Files: scriptFiles(names)}, func() time.Duration {
		if end, ok := t.Deadline(); ok {
			return time.Until(end) / 10 * 8
		}
		return math.MaxInt64
	})
}

// TestGateScripts runs a script for each of the other main paths.
func TestGateScripts(t *testing.T) {
	tier.In(t, tier.Gate)
	sideBySide(t)
	runScripts(t, testscript.Params{Files: scriptFiles(gateScripts)}, func() time.Duration { return patience })
}

// TestScripts runs all other scripts.
func TestScripts(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	files, err := filepath.Glob(filepath.Join("testdata", "script", "*.txtar"))
	if err != nil || len(files) == 0 {
		t.Fatalf("found no scripts: %v", err)
	}
	listed := scriptFiles(slices.Concat(smokeScripts, gateScripts))
	files = slices.DeleteFunc(files, func(file string) bool { return slices.Contains(listed, file) })
	runScripts(t, testscript.Params{Files: files}, func() time.Duration { return patience })
}

// runScripts runs scripts that wait so long for a state. After each script nothing that it started may still run.
func runScripts(t *testing.T, p testscript.Params, within func() time.Duration) {
	p.UpdateScripts, p.RequireExplicitExec = *update, true
	p.Setup = func(env *testscript.Env) error {
		m := rand.Text()
		env.Setenv(markEnv, m)
		env.Setenv("XDG_RUNTIME_DIR", filepath.Join(env.WorkDir, "run"))
		env.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE")) // or each command takes a second more
		env.Values[testKey{}] = env.T()
		env.Defer(func() {
			if err := awaitNone(m, within()/4); err != nil { // a program that was left behind must not have time to end by itself
				env.T().Log(err)
				env.T().FailNow()
			}
		})
		return os.Mkdir(filepath.Join(env.WorkDir, "run"), 0o700)
	}
	p.Cmds = map[string]func(*testscript.TestScript, bool, []string){
		"dead-socket": deadSocket,
		"exits":       exits,
		"lock":        lock,
		"need":        need,
		"port":        port,
		"until":       func(ts *testscript.TestScript, neg bool, args []string) { until(ts, neg, args, within()) },
	}
	testscript.Run(t, p)
}

// testKey finds the test of a script among its values.
type testKey struct{}

// need PROGRAM... ends a script for which a program is not installed, as tier.Need does.
func need(ts *testscript.TestScript, _ bool, args []string) {
	tier.Need(ts.Value(testKey{}).(testing.TB), args...)
}

// deadSocket PATH leaves a Unix socket there as a node does that was killed some time ago.
func deadSocket(ts *testscript.TestScript, _ bool, args []string) {
	path := ts.MkAbs(args[0])
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	ts.Check(err)
	l.SetUnlinkOnClose(false)
	ts.Check(l.Close())
	old := time.Now().Add(-time.Minute)
	ts.Check(os.Chtimes(path, old, old))
}

// port NAME [used] sets a variable to a TCP port of 127.0.0.1: one that is free, or one that is in use until the
// script ends.
func port(ts *testscript.TestScript, _ bool, args []string) {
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

// exits CODE PROGRAM ARG... runs a program that must exit with a code.
func exits(ts *testscript.TestScript, neg bool, args []string) {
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

// lock FILE holds the lock that a sink takes, until the script ends.
func lock(ts *testscript.TestScript, _ bool, args []string) {
	f, err := os.Create(ts.MkAbs(args[0]))
	ts.Check(err)
	ts.Check(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB))
	ts.Defer(func() { f.Close() })
}

// until REGEXP PROGRAM ARG... runs a program again and again until its stdout matches.
func until(ts *testscript.TestScript, neg bool, args []string, within time.Duration) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until REGEXP PROGRAM ARG...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	began := time.Now()
	for ts.Exec(args[1], args[2:]...) != nil || !want.MatchString(ts.ReadFile("stdout")) {
		if time.Since(began) > within {
			ts.Fatalf("%q did not come", args[0])
		}
		time.Sleep(min(50*time.Millisecond+time.Since(began)/4, 300*time.Millisecond)) // between two looks, each of which starts a process
	}
}
