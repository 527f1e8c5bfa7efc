package cli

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
	"weir/internal/run/supervisor"
	"weir/node/api"
	"weir/node/servertest"
)

// This file runs the processes of a situation, and notes each step as a line of shell.

// These stand for the exit code of a process that a signal has ended.
const (
	exitSignalled = -1
	exitKilled    = -9
)

// A weirProcess is one run.
type weirProcess struct {
	cmd   *exec.Cmd
	mark  string // of all its processes
	began time.Time
	ended chan struct{}
	code  int // set by wait
}

func (p *weirProcess) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

func (s *situation) sh(format string, args ...any) {
	s.t.Helper()
	s.note(format, args...)
	cmd := exec.Command("sh", "-ec", fmt.Sprintf(format, args...))
	cmd.Dir = s.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v: %s", cmd, err, out)
	}
}

// start starts a run. A tap of stdin gets so many lines, and the end of its input only if these are all.
func (s *situation) start(stdinLines int, flags ...string) *weirProcess {
	words := []string{map[string]string{"run": "run", "up": "up --voters 1", "join": "run --join " + s.cluster.addr}[s.way], "weir.yaml"}
	if s.dataDir {
		words = append(words, "--data-dir data")
	}
	words = append(words, flags...)
	if s.sink.Stdout {
		words = append(words, ">>out.txt")
	}
	partial := s.tap.Stdin && stdinLines < s.lines
	if s.tap.Stdin && !partial {
		words = append(words, "<in.txt")
	}
	line := strings.Join(words, " ")
	p := &weirProcess{cmd: exec.Command("sh", "-c", `exec "$0" 2>said `+line, s.binary), mark: rand.Text(), began: time.Now(), ended: make(chan struct{})}
	p.cmd.Dir = s.dir
	p.cmd.Env = slices.Concat(os.Environ(), s.env, []string{markEnv + "=" + p.mark, "XDG_RUNTIME_DIR=" + s.sockets, "TMPDIR=" + s.sockets})
	if s.way == "join" {
		p.cmd.Env = append(p.cmd.Env, s.cluster.secret)
	}
	if partial {
		s.note("{ head -n %d in.txt; sleep 5; } |", stdinLines)
		stdin, err := p.cmd.StdinPipe()
		s.must(err)
		go stdin.Write(textOf(inputLines(0, stdinLines))) // Wait closes the pipe.
	}
	s.note("%s %s &", s.binary, line)
	s.must(p.cmd.Start())
	s.runs++
	go func() {
		_ = p.cmd.Wait() // wait reads the exit code.
		close(p.ended)
	}()
	s.t.Cleanup(func() {
		if !p.hasEnded() {
			supervisor.KillDescendants(p.cmd.Process.Pid)
			_ = p.cmd.Process.Kill() // It may have ended meanwhile.
			<-p.ended
		}
	})
	return p
}

func (s *situation) signal(p *weirProcess, sig syscall.Signal) {
	s.note("kill -%d $!", sig)
	_ = p.cmd.Process.Signal(sig) // It may have ended by itself.
}

// whileRuns waits for a state, or for the end of the run.
func (s *situation) whileRuns(p *weirProcess, what string, ok func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(s.patience); !p.hasEnded() && !ok(); time.Sleep(20 * time.Millisecond) { // between two looks
		if time.Now().After(deadline) {
			s.t.Fatalf("waited in vain for %s: %v\n%s", what, s.allowed.compare(s.stored(), s.wanted()), s.said())
		}
	}
}

func (s *situation) said() string {
	text, _ := os.ReadFile(s.path("said")) // An early kill may come before the file.
	return string(text)
}

// wait returns what a run has said, once all its processes have ended.
func (s *situation) wait(p *weirProcess) string {
	s.t.Helper()
	s.whileRuns(p, "the end of the run", func() bool { return false })
	p.code = p.cmd.ProcessState.ExitCode()
	if p.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL {
		p.code = exitKilled
		s.must(awaitNone(p.mark, s.patience))
	}
	s.note("wait $! # %s", p.cmd.ProcessState)
	said := s.said()
	for _, line := range worthNoting.FindAllString(said, 6) {
		s.note("#   %.400s", line)
	}
	return said
}

var worthNoting = regexp.MustCompile(`(?m)^(weir|panic|  read|  wrote).*`)

func (s *situation) has(name string) bool {
	_, err := os.Stat(s.path(name))
	return err == nil
}

// countFiles counts the files and directories of the situation.
func (s *situation) countFiles() (n int) {
	_ = filepath.WalkDir(s.dir, func(string, fs.DirEntry, error) error { // It returns only the errors of this function.
		n++
		return nil
	})
	return n
}

// An execCluster is two nodes that all runs with --join share.
type execCluster struct {
	addr   string
	secret string // as a variable
}

// startExecCluster starts a cluster whose roles take slowPath or quickPath.
func startExecCluster(t *testing.T, binary, path string) execCluster {
	c := execCluster{addr: servertest.FreeAddr(), secret: fmt.Sprintf("%s=%x", secretEnv, sha256.Sum256([]byte(rand.Text())))}
	dir := shortDir(t)
	for id, flags := range map[string][]string{"a": {"--listen", c.addr}, "b": {"--listen", servertest.FreeAddr(), "--join", c.addr}} {
		cmd := exec.Command(binary, append([]string{"start", "--allow-exec", "--voters", "1", "--id", id, "--socket", filepath.Join(dir, id)}, flags...)...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), c.secret, path, "XDG_CACHE_HOME="+dir, "TMPDIR="+dir)
		if err := platform.Start(cmd, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill() // If it has died, runs have failed.
			_ = platform.Wait(cmd)
		})
	}
	if !eventually(func() bool {
		st, err := api.Get(t.Context(), "unix:"+filepath.Join(dir, "a"))
		return err == nil && st.Quorum && len(st.Nodes) == 2 && allAlive(st)
	}) {
		t.Fatal("the cluster for --join does not start")
	}
	return c
}
