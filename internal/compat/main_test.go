// Package compat tests backward compatibility: the current program must work with whatever was written for, or by, an
// earlier release.
package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"weir/internal/cli"
	"weir/internal/tier"
	"weir/node/api"
)

// releases lists the published releases, oldest first.
var releases = []string{
	"0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0", "0.11.0", "0.12.0",
	"0.13.0",
}

// releaseCommits maps each release to the git commit that it was built from.
var releaseCommits = map[string]string{
	"0.1.0": "e7801f5", "0.2.0": "f705d50", "0.3.0": "9a24762", "0.4.0": "1ff89cc8", "0.5.0": "1298d723", "0.6.0": "0b25ed5a",
	"0.7.0": "617e29fd", "0.8.0": "ef5af1d2", "0.9.0": "3a0dfad4", "0.10.0": "88e0b42c", "0.11.0": "e7c9397f",
	"0.12.0": "c926058e", "0.13.0": "5b32e431f",
}

// inThisTier returns the candidates whose stored data the running tier opens. The gate takes the oldest release and the
// last one, e2e takes the others, and soak all. A test that calls it must run in both the gate and e2e.
func inThisTier(candidates []string) []string {
	return slices.DeleteFunc(slices.Clone(candidates), func(release string) bool {
		isForGate := release == releases[0] || release == releases[len(releases)-1]
		return tier.Running != tier.Soak && isForGate == (tier.Running == tier.E2E)
	})
}

// currentBinary is the weir binary built from this tree. TestMain puts it on the PATH.
const currentBinary = "weir"

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){currentBinary: cli.Main})
}

// sandbox is a directory in which a test runs nodes and commands, isolated from all other nodes.
type sandbox struct {
	t       *testing.T
	dir     string
	sockets string   // directory for the nodes' Unix sockets
	env     []string // extra environment variables for commands
	nodes   []*process
}

func newSandbox(t *testing.T) *sandbox {
	sockets, err := os.MkdirTemp("", "weir-run") // socket paths must be short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(sockets) })
	return &sandbox{t: t, dir: t.TempDir(), sockets: sockets}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *sandbox) path(name string) string { return filepath.Join(s.dir, name) }

func (s *sandbox) write(name, text string) {
	s.t.Helper()
	must(s.t, os.WriteFile(s.path(name), []byte(text), 0o600))
}

// read returns the contents of a file, or "" if it does not exist.
func (s *sandbox) read(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(s.path(name))
	if !os.IsNotExist(err) {
		must(s.t, err)
	}
	return string(text)
}

func (s *sandbox) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = s.dir
	cmd.Env = append(cmd.Environ(), "XDG_RUNTIME_DIR="+s.sockets)
	cmd.Env = append(cmd.Env, s.env...)
	return cmd
}

// run runs a command that must succeed, and returns its stdout.
func (s *sandbox) run(program string, args ...string) string {
	s.t.Helper()
	var stderr strings.Builder
	cmd := s.command(program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// status returns a node's status, or the zero value if no node responds. It fails the test if a pipeline has failed.
func (s *sandbox) status(program string, args ...string) (st api.Status) {
	s.t.Helper()
	if out, _ := s.command(program, append([]string{"status", "--json"}, args...)...).Output(); len(out) > 0 {
		must(s.t, json.Unmarshal(out, &st))
	}
	for _, p := range st.Pipelines {
		if p.State == "failed" {
			s.t.Fatalf("pipeline %s has failed: %s", p.Name, p.Reason)
		}
	}
	return st
}

// await polls until cond is true. It fails the test if a node exits unexpectedly, or shortly before the go test
// timeout, which would leave the nodes running.
func (s *sandbox) await(what string, cond func() bool) {
	s.t.Helper()
	for !cond() {
		for _, p := range s.nodes {
			if !p.exitExpected && p.hasExited() {
				s.t.Fatalf("waiting for %s: %s ended: %v", what, p.cmd, p.cmd.ProcessState)
			}
		}
		if end, ok := s.t.Deadline(); ok && time.Until(end) < 10*time.Second {
			s.t.Fatalf("waited in vain for %s", what)
		}
		time.Sleep(100 * time.Millisecond) // poll interval
	}
}

// process is a running weir start or weir up.
type process struct {
	cmd          *exec.Cmd
	log          string // the file that receives its output
	done         chan struct{}
	exitExpected bool
}

// start starts a process that is killed at the end of the test. If the test fails, the process's output is logged.
func (s *sandbox) start(program string, args ...string) *process {
	s.t.Helper()
	name := fmt.Sprintf("process-%d.log", len(s.nodes))
	log, err := os.Create(s.path(name))
	must(s.t, err)
	defer log.Close()
	p := &process{cmd: s.command(program, args...), log: name, done: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = log, log
	must(s.t, p.cmd.Start())
	go func() {
		defer close(p.done)
		_ = p.cmd.Wait() // the result is in ProcessState
	}()
	s.t.Cleanup(func() {
		_ = p.cmd.Process.Kill() // it may have exited already
		<-p.done
		if s.t.Failed() {
			s.t.Logf("%s:\n%s", p.cmd, s.read(name))
		}
	})
	s.nodes = append(s.nodes, p)
	return p
}

func (p *process) hasExited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// wait waits until a process has exited, and checks that its exit code is 0.
func (s *sandbox) wait(p *process) {
	s.t.Helper()
	p.exitExpected = true
	s.await("the end of "+p.cmd.String(), p.hasExited)
	if !p.cmd.ProcessState.Success() {
		s.t.Fatalf("%s: %v", p.cmd, p.cmd.ProcessState)
	}
}

// stop makes a node drain and leave.
func (s *sandbox) stop(p *process) {
	s.t.Helper()
	must(s.t, p.cmd.Process.Signal(os.Interrupt))
	s.wait(p)
}

// checkEachLineOnce checks that text consists of line(1) to line(n), each exactly once, in any order.
func checkEachLineOnce(t *testing.T, text string, n int, line func(int) string) {
	t.Helper()
	count := make(map[string]int)
	for l := range strings.Lines(text) {
		count[l]++
	}
	var lost, twice []int
	for i := 1; i <= n; i++ {
		switch c := count[line(i)]; {
		case c == 0:
			lost = append(lost, i)
		case c > 1:
			twice = append(twice, i)
		}
		delete(count, line(i))
	}
	if len(lost)+len(twice)+len(count) > 0 {
		t.Errorf("of %d lines, %d are lost %v and %d are there twice %v; %d others are there",
			n, len(lost), lost[:min(len(lost), 10)], len(twice), twice[:min(len(twice), 10)], len(count))
	}
}
