package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
)

// releasesEnv may name a directory with the programs of the releases, as weir-COMMIT. Without it they are built.
const releasesEnv = "TEST_RELEASES"

const rollingPipeline = `pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt, follow: true}}
  work: {exec: [cat], mode: line, nodes: 3}
  out:  {sink: {file: out.txt}}
`

// TestRollingUpgrade upgrades three voters one after the other, as docs/operate.md says, while lines are written to the input.
func TestRollingUpgrade(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			c := newCluster(t, programOf(t, release))
			stop := c.load()
			c.flows()
			for _, m := range c.members {
				c.upgrade(m)
				c.flows() // after the first two nodes, this is the place for what a mixed cluster must do besides
			}
			lines := stop()
			c.await("the last line, three votes and one epoch", func() bool {
				return strings.Contains(c.read("out.txt"), rollingLine(lines)) && c.agrees()
			})
			for _, m := range c.members { // the tap first, so that nothing is in flight
				c.stop(m.process)
			}
			eachOnce(t, c.read("out.txt"), lines, rollingLine)
			t.Logf("%d lines", lines)
		})
	}
}

func rollingLine(i int) string { return "line " + strconv.Itoa(i) + "\n" }

// programOf returns the program of a release.
func programOf(t *testing.T, release string) string {
	if dir := os.Getenv(releasesEnv); dir != "" {
		program, err := filepath.Abs(filepath.Join(dir, "weir-"+release))
		must(t, err)
		return program
	}
	tier.Need(t, "git", "tar")
	dir := t.TempDir()
	sources, program := filepath.Join(dir, "sources.tar"), filepath.Join(dir, "weir-"+release)
	for _, args := range [][]string{
		{"git", "-C", filepath.Join("..", ".."), "archive", "-o", sources, release},
		{"tar", "-C", dir, "-xf", sources},
		{"go", "-C", dir, "build", "-buildvcs=false", "-o", program, "./cmd/node"},
	} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("build %s from the history of git, or set %s: %s: %v\n%s", release, releasesEnv, args, err, out)
		}
	}
	return program
}

// cluster is three nodes with data directories.
type cluster struct {
	*site
	members []*member
}

type member struct {
	id, addr string
	roles    []string
	program  string // that it runs, and with which it is asked
	process  *process
}

func newCluster(t *testing.T, program string) *cluster {
	c := &cluster{site: newSite(t)}
	c.write("p.yaml", rollingPipeline)
	c.write("in.txt", "")
	c.write("secret", c.run(program, "cluster", "secret"))
	for i, roles := range [][]string{{"in", "work"}, {"work"}, {"work", "out"}} {
		m := &member{id: fmt.Sprintf("n%d", i+1), addr: servertest.FreeAddr(), roles: roles, program: program}
		c.members = append(c.members, m)
		c.join(m)
	}
	c.await("three voters", func() bool { return c.complete(c.members[0]) })
	return c
}

// join starts a node. The first one makes the cluster.
func (c *cluster) join(m *member) {
	args := []string{
		"start", "--id", m.id, "--listen", m.addr, "--socket", c.socket(m), "--secret-file", "secret", "--data-dir", m.id, "--file", "p.yaml",
	}
	for _, role := range m.roles {
		args = append(args, "--role", role)
	}
	for _, other := range c.members {
		if other != m {
			args = append(args, "--join", other.addr)
		}
	}
	m.process = c.start(m.program, args...)
}

func (c *cluster) socket(m *member) string { return filepath.Join(c.sockets, m.id+".sock") }

func (c *cluster) ask(m *member) api.Status {
	return c.status(m.program, "--addr", "unix:"+c.socket(m))
}

// upgrade drains a node, and starts the current program with its data directory.
func (c *cluster) upgrade(m *member) {
	m.process.leaving = true
	c.run(m.program, "drain", m.id, "--addr", "unix:"+c.socket(m))
	c.wait(m.process)
	m.program = current
	c.join(m)
	c.await("three voters with the new "+m.id, func() bool { return c.complete(m) })
}

// complete reports whether a node sees that all are alive and vote.
func (c *cluster) complete(m *member) bool {
	st := c.ask(m)
	return st.Quorum && len(st.Nodes) == len(c.members) &&
		!slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.State != "alive" || !n.Voter })
}

// agrees reports whether all nodes have their votes, and the same epoch.
func (c *cluster) agrees() bool {
	epoch := c.ask(c.members[0]).Epoch
	return !slices.ContainsFunc(c.members, func(m *member) bool {
		st := c.ask(m)
		return st.Epoch != epoch || len(st.VotersThere) != len(c.members)
	})
}

// load appends some 2,000 lines a second to the input. stop ends that, and returns their number.
func (c *cluster) load() (stop func() int) {
	f, err := os.OpenFile(c.path("in.txt"), os.O_WRONLY|os.O_APPEND, 0)
	must(c.t, err)
	ctx, cancel := context.WithCancel(c.t.Context())
	var writer sync.WaitGroup
	lines := 0
	writer.Go(func() {
		defer f.Close()
		for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
			var text []byte
			for range 20 {
				lines++
				text = append(text, rollingLine(lines)...)
			}
			if _, err := f.Write(text); err != nil {
				c.t.Error(err)
				return
			}
		}
	})
	c.t.Cleanup(writer.Wait)
	return func() int {
		cancel()
		writer.Wait()
		return lines
	}
}

// flows waits until a line has arrived that is not yet written.
func (c *cluster) flows() {
	line := rollingLine(strings.Count(c.read("in.txt"), "\n") + 2000)
	c.await("new lines at the sink", func() bool { return strings.Contains(c.read("out.txt"), line) })
}
