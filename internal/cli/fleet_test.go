package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/internal/tier"
	"weir/node/api"
)

// The fleet is tested with fake nodes: processes that keep the contract of `weir start` or break
// it in one chosen way.

const fakePipeline = `
pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {file: /dev/null}}
  work: {exec: [cat], nodes: 2}
  out:  {sink: {discard: true}}
`

// newFakeFleet prepares a run whose nodes do as told.
func newFakeFleet(t *testing.T, killAfter time.Duration, do fakes) (*fakeFleet, *bytes.Buffer) {
	t.Helper()
	runtime.LockOSThread() // as main: see child.start
	t.Cleanup(runtime.UnlockOSThread)
	do.Dir = t.TempDir()
	env, err := json.Marshal(do)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(fakeEnv, string(env))
	runtimeDir(t)
	m := mark(t)
	t.Cleanup(func() {
		if left := marked(m); len(left) > 0 {
			t.Errorf("left running: %s", left)
		}
	})
	f, err := pipefile.Parse("p.yaml", []byte(fakePipeline), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	exe, err := exec.LookPath("weir") // the test binary: see TestMain
	if err != nil {
		t.Fatal(err)
	}
	stderr := new(bytes.Buffer)
	fleet := &fakeFleet{verb: newRunVerb(nil), file: f}
	v := fleet.verb
	v.File, v.Voters, v.KillAfter, v.JSON = "p.yaml", 3, killAfter, true
	v.stdout, v.con = &fleet.stdout, terminal.NewConsole(stderr)
	fleet.Config = v.fleet(exe)
	return fleet, stderr
}

// fakeFleet is a run of up.
type fakeFleet struct {
	supervisor.Config
	verb   *runVerb
	file   *pipefile.File
	stdout bytes.Buffer
}

// run returns the figures and the error of the run.
func (f *fakeFleet) run(t *testing.T, signals chan os.Signal) (figs session.RunStats, _ error) {
	err := f.verb.inProcesses(t.Context(), f.file, run.LocalProcesses{Config: f.Config, Signals: signals})
	if err := json.Unmarshal(f.stdout.Bytes(), &figs); err != nil {
		t.Fatalf("figures %q: %v", &f.stdout, err)
	}
	return figs, err
}

func TestFleetEnds(t *testing.T) {
	tier.In(t, tier.E2E)
	tests := []struct {
		name   string
		do     fakes
		code   int
		err    string // a regular expression
		stderr string // another
	}{
		{"finished", fakes{EndAt: 3}, exitcode.OK, ``, `^$`},
		{"a pipeline that fails", fakes{EndAt: 2, Fail: &api.Pipeline{Reason: "grep: exit 2: bad", ExitCode: 65}},
			65, `^grep: exit 2: bad$`, `^$`},
		{"a failure without a code", fakes{EndAt: 2, Fail: &api.Pipeline{Reason: "why"}}, exitcode.Failed, `^why$`, `^$`},
		{"the reader has gone", fakes{EndAt: 2, Fail: &api.Pipeline{Reason: "broken pipe", ExitCode: exitcode.BrokenPipe}},
			exitcode.BrokenPipe, `^exit$`, `^$`},
		{"a program that is not there", fakes{Nodes: map[string]string{"work-2": "refuse"}},
			exitcode.Config, `^run nosuch: no program of that name on PATH$`, `^$`},
		{"a first node that refuses", fakes{Nodes: map[string]string{"in-1": "refuse"}}, exitcode.Config, `^run nosuch`, `^$`},
		{"a first node without a hello", fakes{Nodes: map[string]string{"in-1": "mute"}},
			2, `^role in has no node left: in-1 ended: exit status 2: panic: a bug$`, `in-1    \| panic: a bug\n`},
		{"the only node of a role dies", fakes{Nodes: map[string]string{"out-1": "die"}},
			74, `^node out-1: disk full: /x$`, `^$`},
		{"the only node of a role is drained", fakes{Nodes: map[string]string{"out-1": "leave"}},
			exitcode.Failed, `^role out has no node left: out-1 was drained$`, `^out-1   \| a log line\n$`},
		{"one of two nodes dies", fakes{EndAt: 6, Nodes: map[string]string{"work-2": "die"}},
			exitcode.OK, ``, `(?m)^weir: node work-2 ended: exit status 74: disk full: /x; the run goes on without it$`},
		{"a voter dies", fakes{EndAt: 6, Nodes: map[string]string{"voter-1": "die"}},
			exitcode.OK, ``, `(?m)^weir: node voter-1 ended: exit status 74: disk full: /x; the run goes on without it$`},
		{"both nodes of a role die", fakes{Nodes: map[string]string{"work-1": "die", "work-2": "die"}},
			74, `^node work-[12]: disk full: /x$`, `the run goes on without it`},
		{"a node that talks", fakes{EndAt: 6, Nodes: map[string]string{"work-1": "chatter"}},
			exitcode.OK, ``, `^work-1  \| one\nwork-1  \| two\nwork-1  \| x+\nwork-1  \| last\n$`},
		{"a node that will not end", fakes{EndAt: 2, Nodes: map[string]string{"work-1": "deaf"}},
			exitcode.OK, ``, `some nodes did not end in time and were killed`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f, stderr := newFakeFleet(t, 0, tt.do)
			if slices.Contains(slices.Collect(maps.Values(tt.do.Nodes)), "deaf") {
				f.Grace = 100 * time.Millisecond
			}
			_, err := f.run(t, nil)
			err = withCode(err)
			code, text := exitcode.OK, ""
			var coded *exitcode.Error
			if errors.As(err, &coded) {
				code, text = coded.Code, coded.Error()
			}
			if code != tt.code || !regexp.MustCompile(tt.err).MatchString(text) || (tt.err == "" && text != "") {
				t.Errorf("run ended with %d, %q; want %d, %q", code, text, tt.code, tt.err)
			}
			if !regexp.MustCompile(tt.stderr).Match(stderr.Bytes()) {
				t.Errorf("stderr:\n%s\nwant %q", stderr, tt.stderr)
			}
			if strings.Contains(stderr.String(), "starts again") {
				t.Errorf("a node was started twice:\n%s", stderr)
			}
		})
	}
}

func TestFleetKillsTheOrchestrator(t *testing.T) {
	tier.In(t, tier.E2E)
	f, stderr := newFakeFleet(t, time.Millisecond, fakes{EndAt: 15})
	figs, err := f.run(t, nil)
	if err != nil {
		t.Fatalf("run: %v\n%s", err, stderr)
	}
	if !strings.Contains(stderr.String(), "killed work-1,") || figs.LeaderGapMS == nil || *figs.LeaderGapMS < 0 || figs.LeaderChanges != 2 {
		t.Errorf("gap %v ms, %d changes; want work-1 killed, some, 2\n%s", figs.LeaderGapMS, figs.LeaderChanges, stderr)
	}
	if figs.State != "finished" || figs.HeldBytesMax != 3<<20 || figs.Nodes != 5 {
		t.Errorf("figures %+v", figs)
	}
}

func TestFleetInterrupted(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, tt := range []struct {
		name    string
		tap     string
		signals int
	}{
		{"once: the tap ends, then the rest", "", 1},
		{"twice: nobody is waited for", "deaf", 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f, stderr := newFakeFleet(t, 0, fakes{Nodes: map[string]string{"in-1": tt.tap}})
			signals := make(chan os.Signal)
			go func() { // ends when run has taken them; run ends only then
				waitForFile(t, filepath.Join(fakesDir(t), "out-1")) // the last to start
				for range tt.signals {
					signals <- syscall.SIGINT
				}
			}()
			figs, err := f.run(t, signals)
			if !errors.Is(err, exitcode.ErrInterrupted) || figs.State != "interrupted" {
				t.Errorf("run: %v", err)
			}
			if sure := tt.signals == 1; figs.AtLeast == sure {
				t.Errorf("counts are a lower bound: %t, want %t", figs.AtLeast, !sure)
			}
			if !strings.Contains(stderr.String(), "interrupt again to stop at once") {
				t.Errorf("stderr:\n%s", stderr)
			}
		})
	}
}

func fakesDir(t *testing.T) string {
	var cfg fakes
	if err := json.Unmarshal([]byte(os.Getenv(fakeEnv)), &cfg); err != nil {
		t.Error(err)
	}
	return cfg.Dir
}

// waitForFile returns when the file is there.
func waitForFile(t *testing.T, path string) {
	t.Helper()
	if !eventually(func() bool { _, err := os.Stat(path); return err == nil }) {
		t.Errorf("%s is not there", path) // also from a goroutine of a test's own
	}
}

// TestFleetDiesWithItsParent kills -9 a whole `weir up`: the kernel ends its nodes.
func TestFleetDiesWithItsParent(t *testing.T) {
	tier.In(t, tier.E2E)
	newFakeFleet(t, 0, fakes{})
	m := os.Getenv(markEnv)
	path := filepath.Join(t.TempDir(), "p.yaml")
	if err := os.WriteFile(path, []byte(fakePipeline), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("weir", "up", path)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"in-1", "work-1", "work-2", "out-1", "voter-1"} { // they hear of the end from then on
		waitForFile(t, filepath.Join(fakesDir(t), node))
	}
	if n := len(marked(m)); n != 6 {
		t.Errorf("%d processes, want the parent and 5 nodes: %q", n, marked(m))
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // killed
	if err := awaitNone(m, patience); err != nil {
		t.Error(err)
	}
}
