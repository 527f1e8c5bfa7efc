// Package compat tests that what was written against a release, or by one, works with the current program.
package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"weir/internal/cli"
	"weir/node/api"
)

// releases are those that users have, the oldest first.
var releases = []string{"0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"}

// commits are the sources of the releases.
var commits = map[string]string{"0.1.0": "e7801f5", "0.2.0": "f705d50", "0.3.0": "9a24762", "0.4.0": "1ff89cc8", "0.5.0": "1298d723"}

// current is the program of this tree: TestMain puts it on the PATH.
const current = "weir"

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){current: cli.Main})
}

// site is a directory in which a test runs nodes and commands. They see no other nodes.
type site struct {
	t       *testing.T
	dir     string
	sockets string
	env     []string // more variables for its commands
	nodes   []*process
}

func newSite(t *testing.T) *site {
	sockets, err := os.MkdirTemp("", "weir-run") // short, as the paths of sockets must be
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(sockets) })
	return &site{t: t, dir: t.TempDir(), sockets: sockets}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) write(name, text string) {
	s.t.Helper()
	must(s.t, os.WriteFile(s.path(name), []byte(text), 0o600))
}

// read returns the text of a file, or "" if there is none.
func (s *site) read(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(s.path(name))
	if !os.IsNotExist(err) {
		must(s.t, err)
	}
	return string(text)
}

func (s *site) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = s.dir
	cmd.Env = append(cmd.Environ(), "XDG_RUNTIME_DIR="+s.sockets)
	cmd.Env = append(cmd.Env, s.env...)
	return cmd
}

// run runs a command that must succeed, and returns its stdout.
func (s *site) run(program string, args ...string) string {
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

// status asks a node. It is empty if none answers, and the test ends if a pipeline has failed.
func (s *site) status(program string, args ...string) (st api.Status) {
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

// await waits for a state. It gives up when a node has ended by itself, or shortly before go test does, which would leave the
// nodes running.
func (s *site) await(what string, there func() bool) {
	s.t.Helper()
	for !there() {
		for _, p := range s.nodes {
			if !p.leaving && p.ended() {
				s.t.Fatalf("waiting for %s: %s ended: %v", what, p.cmd, p.cmd.ProcessState)
			}
		}
		if end, ok := s.t.Deadline(); ok && time.Until(end) < 10*time.Second {
			s.t.Fatalf("waited in vain for %s", what)
		}
		time.Sleep(100 * time.Millisecond) // between two looks
	}
}

// process is weir start or weir up.
type process struct {
	cmd     *exec.Cmd
	log     string // the file that has what it prints
	done    chan struct{}
	leaving bool // the test expects its end
}

// start starts a process that ends with the test at the latest. A test that fails shows what it printed.
func (s *site) start(program string, args ...string) *process {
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
		_ = p.cmd.Wait() // ProcessState has the result
	}()
	s.t.Cleanup(func() {
		_ = p.cmd.Process.Kill() // it may have ended
		<-p.done
		if s.t.Failed() {
			s.t.Logf("%s:\n%s", p.cmd, s.read(name))
		}
	})
	s.nodes = append(s.nodes, p)
	return p
}

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// wait waits until a process has ended, which it must do with exit code 0.
func (s *site) wait(p *process) {
	s.t.Helper()
	p.leaving = true
	s.await("the end of "+p.cmd.String(), p.ended)
	if !p.cmd.ProcessState.Success() {
		s.t.Fatalf("%s: %v", p.cmd, p.cmd.ProcessState)
	}
}

// stop has a node finish what is in flight and leave.
func (s *site) stop(p *process) {
	s.t.Helper()
	must(s.t, p.cmd.Process.Signal(os.Interrupt))
	s.wait(p)
}

// eachOnce checks that a text has line(1) to line(n) once each, in any order, and nothing else.
func eachOnce(t *testing.T, text string, n int, line func(int) string) {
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
