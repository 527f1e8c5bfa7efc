package systemtest

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/base/platform"
	"weir/internal/cli/clitest"
	"weir/internal/run/supervisor"
	"weir/internal/servertest"
	"weir/node/api"
)

// This file runs the processes of a fault scenario of TestSituations, and logs each step as a line of shell, so that a
// failure can be reproduced by hand.

// Pseudo exit codes for a process that a signal has terminated.
const (
	exitSignalled = -1
	exitKilled    = -9
)

// A weirProcess is one invocation of weir.
type weirProcess struct {
	cmd       *exec.Cmd
	tag       string // identifies the process and its descendants; see clitest.TaggedProcesses
	startedAt time.Time
	exited    chan struct{}
	code      int // set by waitForRun
}

func (p *weirProcess) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

func (s *faultScenario) sh(format string, args ...any) {
	s.t.Helper()
	s.logStep(format, args...)
	cmd := exec.Command("sh", "-ec", fmt.Sprintf(format, args...))
	cmd.Dir = s.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v: %s", cmd, err, out)
	}
}

// startRun starts a run. A stdin tap gets the first stdinLines lines, followed by EOF only if that is the entire input.
func (s *faultScenario) startRun(stdinLines int, flags ...string) *weirProcess {
	args := []string{map[string]string{"run": "run", "up": "up --voters 1", "join": "run --join " + s.cluster.addr}[s.runMode], "weir.yaml"}
	if s.dataDir {
		args = append(args, "--data-dir data")
	}
	if s.addsTotals() || s.addsToRows() {
		args = append(args, "--resume")
	}
	args = append(args, flags...)
	if s.sink.Stdout {
		args = append(args, ">>out.txt")
	}
	partial := s.tap.Stdin && stdinLines < s.lines
	if s.tap.Stdin && !partial {
		args = append(args, "<in.txt")
	}
	line := strings.Join(args, " ")
	p := &weirProcess{cmd: exec.Command("sh", "-c", `exec "$0" 2>said `+line, s.binary), tag: rand.Text(), startedAt: time.Now(), exited: make(chan struct{})}
	p.cmd.Dir = s.dir
	p.cmd.Env = slices.Concat(os.Environ(), s.env, []string{clitest.ProcessTagEnv + "=" + p.tag, "XDG_RUNTIME_DIR=" + s.socketDir, "TMPDIR=" + s.socketDir})
	if s.runMode == "join" {
		p.cmd.Env = append(p.cmd.Env, s.cluster.secret)
	}
	if partial {
		s.logStep("{ head -n %d in.txt; sleep 5; } |", stdinLines)
		stdin, err := p.cmd.StdinPipe()
		s.must(err)
		go stdin.Write(joinTextLines(inputLines(0, stdinLines))) // Wait closes the pipe.
	}
	s.logStep("%s %s &", s.binary, line)
	s.must(p.cmd.Start())
	s.runAndCheckRSS++
	go func() {
		_ = p.cmd.Wait() // waitForRun reads the exit code.
		close(p.exited)
	}()
	s.t.Cleanup(func() {
		if !p.hasExited() {
			supervisor.KillDescendants(p.cmd.Process.Pid)
			_ = p.cmd.Process.Kill() // The process may have exited already.
			<-p.exited
		}
	})
	return p
}

func (s *faultScenario) signal(p *weirProcess, sig syscall.Signal) {
	s.logStep("kill -%d $!", sig)
	_ = p.cmd.Process.Signal(sig) // The process may have exited already.
}

// awaitOrExit waits until ok returns true or the run exits.
func (s *faultScenario) awaitOrExit(p *weirProcess, what string, ok func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(s.waitTimeout); !p.hasExited() && !ok(); time.Sleep(20 * time.Millisecond) { // poll interval
		if time.Now().After(deadline) {
			s.t.Fatalf("waited in vain for %s: %v\n%s", what, s.allowed.compare(s.storedLines(), s.expectedLines()), s.readStderr())
		}
	}
}

func (s *faultScenario) readStderr() string {
	text, _ := os.ReadFile(s.path("said")) // After an early kill, the file may not exist.
	return string(text)
}

// waitForRun waits until all processes of a run have exited, and returns its stderr.
func (s *faultScenario) waitForRun(p *weirProcess) string {
	s.t.Helper()
	s.awaitOrExit(p, "the end of the run", func() bool { return false })
	p.code = p.cmd.ProcessState.ExitCode()
	if p.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL {
		p.code = exitKilled
		s.must(clitest.AwaitTaggedExit(p.tag, s.waitTimeout))
	}
	s.logStep("wait $! # %s", p.cmd.ProcessState)
	output := s.readStderr()
	for _, line := range notableFaultOutput.FindAllString(output, 6) {
		s.logStep("#   %.400s", line)
	}
	return output
}

var notableFaultOutput = regexp.MustCompile(`(?m)^(weir|panic|  read|  wrote).*`)

func (s *faultScenario) fileExists(name string) bool {
	_, err := os.Stat(s.path(name))
	return err == nil
}

// countFiles counts the files and directories in the scenario's directory.
func (s *faultScenario) countFiles() (n int) {
	_ = filepath.WalkDir(s.dir, func(string, fs.DirEntry, error) error { // WalkDir returns only the callback's errors.
		n++
		return nil
	})
	return n
}

// An execCluster is a cluster of two nodes with --allow-exec, which all runs with --join share.
type execCluster struct {
	addr   string
	secret string // in the form NAME=VALUE
}

// startExecCluster starts an execCluster. pathEnv is slowPathEnv or fastPathEnv.
func startExecCluster(t *testing.T, binary, pathEnv string) execCluster {
	c := execCluster{addr: servertest.FreeAddr(), secret: fmt.Sprintf("%s=%x", secretEnv, sha256.Sum256([]byte(rand.Text())))}
	dir := clitest.ShortTempDir(t)
	for id, flags := range map[string][]string{"a": {"--listen", c.addr}, "b": {"--listen", servertest.FreeAddr(), "--join", c.addr}} {
		cmd := exec.Command(binary, append([]string{"start", "--allow-exec", "--voters", "1", "--id", id, "--socket", filepath.Join(dir, id)}, flags...)...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), c.secret, pathEnv, "XDG_CACHE_HOME="+dir, "TMPDIR="+dir)
		if err := platform.Start(cmd, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill() // If it has already died, the runs have failed.
			_ = platform.Wait(cmd)
		})
	}
	if !clitest.Eventually(func() bool {
		st, err := api.Get(t.Context(), "unix:"+filepath.Join(dir, "a"))
		return err == nil && st.Quorum && len(st.Nodes) == 2 && allAlive(st)
	}) {
		t.Fatal("the cluster for --join does not start")
	}
	return c
}
