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
	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/internal/tier"
	"weir/node/api"
)

// This file tests how "weir up" supervises its child processes. The children are fake nodes, which either follow the
// protocol of "weir start" or violate it in one scripted way.

const fakePipeline = `
pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {file: /dev/null}}
  work: {exec: [cat], nodes: 2}
  out:  {sink: {discard: true}}
`

// newFakeUpRun prepares a run whose nodes behave as script specifies. It also returns the run's stderr.
func newFakeUpRun(t *testing.T, killAfter time.Duration, script fakeNodeConfig) (*fakeUpRun, *bytes.Buffer) {
	t.Helper()
	runtime.LockOSThread() // as MainWith does, for the children's Pdeathsig
	t.Cleanup(runtime.UnlockOSThread)
	script.Dir = t.TempDir()
	env, err := json.Marshal(script)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(fakeNodesEnv, string(env))
	clitest.SetRuntimeDir(t)
	tag := clitest.TagProcesses(t)
	t.Cleanup(func() {
		if left := clitest.TaggedProcesses(tag); len(left) > 0 {
			t.Errorf("left running: %s", left)
		}
	})
	f, err := pipefile.Parse("p.yaml", []byte(fakePipeline), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	exe, err := exec.LookPath("weir") // the test binary; see TestMain
	if err != nil {
		t.Fatal(err)
	}
	stderr := new(bytes.Buffer)
	up := &fakeUpRun{runner: newPipelineRunner(nil), file: f}
	r := up.runner
	r.File, r.Voters, r.KillAfter, r.JSON = "p.yaml", 3, killAfter, true
	r.stdout, r.con = &up.stdout, terminal.NewConsole(stderr)
	r.notices.out = r.con
	up.Config = r.supervisorConfig(exe)
	return up, stderr
}

// A fakeUpRun runs the logic of "weir up" inside the test process, with fake nodes as its children.
type fakeUpRun struct {
	supervisor.Config
	runner *pipelineRunner
	file   *pipefile.File
	stdout bytes.Buffer
}

// run runs the pipeline and returns its statistics and its error.
func (f *fakeUpRun) run(t *testing.T, signals chan os.Signal) (stats session.RunStats, _ error) {
	err := f.runner.runInProcesses(t.Context(), f.file, run.LocalProcesses{Config: f.Config, Signals: signals})
	if err := json.Unmarshal(f.stdout.Bytes(), &stats); err != nil {
		t.Fatalf("figures %q: %v", &f.stdout, err)
	}
	return stats, err
}

func TestSupervisorReportsOutcome(t *testing.T) {
	tier.In(t, tier.E2E)
	tests := []struct {
		name   string
		script fakeNodeConfig
		code   int
		err    string // a regular expression
		stderr string // a regular expression
	}{
		{"finished", fakeNodeConfig{EndAt: 3}, exitcode.OK, ``, `^$`},
		{"a pipeline that fails", fakeNodeConfig{EndAt: 2, Fail: &api.Pipeline{Reason: "grep: exit 2: bad", ExitCode: 65}},
			65, `^grep: exit 2: bad; with --data-dir DIR, weir keeps its progress`, `^$`},
		{"a failure without a code", fakeNodeConfig{EndAt: 2, Fail: &api.Pipeline{Reason: "why"}}, exitcode.Failed, `^why$`, `^$`},
		{"the reader has gone", fakeNodeConfig{EndAt: 2, Fail: &api.Pipeline{Reason: "broken pipe", ExitCode: exitcode.BrokenPipe}},
			exitcode.BrokenPipe, `^exit$`, `^$`},
		{"a program that is not there", fakeNodeConfig{Nodes: map[string]string{"work-2": "refuse"}},
			exitcode.Config, `^run nosuch: no program of that name on PATH$`, `^$`},
		{"a first node that refuses", fakeNodeConfig{Nodes: map[string]string{"in-1": "refuse"}}, exitcode.Config, `^run nosuch`, `^$`},
		{"a first node without a hello", fakeNodeConfig{Nodes: map[string]string{"in-1": "mute"}},
			2, `^role in has no node left: in-1 ended: exit status 2: panic: a bug$`, `in-1    \| panic: a bug\n`},
		{"the only node of a role dies", fakeNodeConfig{Nodes: map[string]string{"out-1": "die"}},
			74, `^node out-1: disk full: /x$`, `^$`},
		{"the only node of a role is drained", fakeNodeConfig{Nodes: map[string]string{"out-1": "leave"}},
			exitcode.Failed, `^role out has no node left: out-1 was drained$`, `^out-1   \| a log line\n$`},
		{"one of two nodes dies", fakeNodeConfig{EndAt: 6, Nodes: map[string]string{"work-2": "die"}},
			exitcode.OK, ``, `(?m)^weir: node work-2 ended: exit status 74: disk full: /x; the run continues without it$`},
		{"a voter dies", fakeNodeConfig{EndAt: 6, Nodes: map[string]string{"voter-1": "die"}},
			exitcode.OK, ``, `(?m)^weir: node voter-1 ended: exit status 74: disk full: /x; the run continues without it$`},
		{"both nodes of a role die", fakeNodeConfig{Nodes: map[string]string{"work-1": "die", "work-2": "die"}},
			74, `^node work-[12]: disk full: /x$`, `the run continues without it`},
		{"a node that talks", fakeNodeConfig{EndAt: 6, Nodes: map[string]string{"work-1": "chatter"}},
			exitcode.OK, ``, `^work-1  \| one\nwork-1  \| two\nwork-1  \| x+\nwork-1  \| last\n$`},
		{"a node that ends slowly", fakeNodeConfig{EndAt: 2, Nodes: map[string]string{"work-1": "slow"}}, exitcode.OK, ``, `^$`},
		{"a node that will not end", fakeNodeConfig{EndAt: 2, Nodes: map[string]string{"work-1": "deaf"}},
			exitcode.Failed, `^the killed nodes may not have saved their progress`, `some nodes did not exit in time and were killed`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f, stderr := newFakeUpRun(t, 0, tt.script)
			if slices.Contains(slices.Collect(maps.Values(tt.script.Nodes)), "deaf") {
				f.Grace = 100 * time.Millisecond
			}
			_, err := f.run(t, nil)
			err = attachExitCode(err)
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

func TestSupervisorKillsOrchestrator(t *testing.T) {
	tier.In(t, tier.E2E)
	f, stderr := newFakeUpRun(t, time.Millisecond, fakeNodeConfig{EndAt: 15})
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

func TestSupervisorHandlesInterrupts(t *testing.T) {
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
			f, stderr := newFakeUpRun(t, 0, fakeNodeConfig{Nodes: map[string]string{"in-1": tt.tap}})
			signals := make(chan os.Signal)
			go func() { // run returns only after it has received the signals.
				clitest.WaitForFile(t, filepath.Join(fakeNodeDir(t), "out-1")) // the last node to start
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
			if !strings.Contains(stderr.String(), "interrupt again to stop immediately") {
				t.Errorf("stderr:\n%s", stderr)
			}
		})
	}
}

func fakeNodeDir(t *testing.T) string {
	var cfg fakeNodeConfig
	if err := json.Unmarshal([]byte(os.Getenv(fakeNodesEnv)), &cfg); err != nil {
		t.Error(err)
	}
	return cfg.Dir
}

// TestFakeNodesDieWithParent kills a real "weir up" process, and checks that the kernel then terminates its nodes.
func TestFakeNodesDieWithParent(t *testing.T) {
	tier.In(t, tier.E2E)
	newFakeUpRun(t, 0, fakeNodeConfig{})
	tag := os.Getenv(clitest.ProcessTagEnv)
	path := filepath.Join(t.TempDir(), "p.yaml")
	if err := os.WriteFile(path, []byte(fakePipeline), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("weir", "up", path)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"in-1", "work-1", "work-2", "out-1", "voter-1"} { // Once its file exists, a node handles the parent-death signal.
		clitest.WaitForFile(t, filepath.Join(fakeNodeDir(t), node))
	}
	if n := len(clitest.TaggedProcesses(tag)); n != 6 {
		t.Errorf("%d processes, want the parent and 5 nodes: %q", n, clitest.TaggedProcesses(tag))
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // fails, since the process was killed
	if err := clitest.AwaitTaggedExit(tag, clitest.WaitTimeout); err != nil {
		t.Error(err)
	}
}
