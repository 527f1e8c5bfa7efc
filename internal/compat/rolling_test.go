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
	"syscall"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
)

// releasesEnv may name a directory with the programs of the releases, as weir-0.3.0. Without it they are built.
const releasesEnv = "TEST_RELEASES"

const rollingPipeline = `pipeline: p
graph: in -> work -> out, spare
roles:
  spare: {sink: discard}
  in:   {tap: {file: in.txt, follow: true}}
  work: {exec: [cat], mode: line, nodes: 3}
  out:  {sink: {file: out.txt}}
`

const rollingCompressed = rollingPipeline + "edges: {in -> work: {compress: zstd}, work -> out: {compress: s2}}\n"

// TestRollingUpgrade upgrades three voters one after the other, as the manual says, while lines are written to the input.
// Meanwhile an edge is removed and added again, and an old node seems dead for a while. The lines come in bursts that are large
// enough for compress: auto, so upgraded nodes may compress for each other and must not for those before 0.3.0.
func TestRollingUpgrade(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			old := programOf(t, release)
			c := newCluster(t, old)
			sameRules := slices.Contains(releases[2:], release)
			stop := c.load()
			c.flows()
			n1, n2, n3 := c.members[0], c.members[1], c.members[2]
			c.restart(n1, current)
			c.apply(n1, strings.NewReplacer(", spare", "", "  spare: {sink: discard}\n", "").Replace(rollingPipeline))
			c.freeze(n2)
			c.restart(n2, current)
			c.apply(n3, rollingPipeline) // by the old program
			if sameRules {
				c.await("equal states on both releases", c.equal)
			} else {
				c.refusesCompress(n1)
			}
			c.restart(n3, current)
			c.await("the new rules", c.equal)
			c.apply(n1, rollingCompressed)
			c.await("compressed batches", func() bool {
				return slices.ContainsFunc(c.ask(n1).Edges, func(e api.Edge) bool { return e.CompressionRatio > 1.1 })
			})
			if sameRules {
				c.restart(n2, old) // A node can roll back.
			}
			lines := stop()
			c.await("the last line, and equal states under the new rules", func() bool {
				return strings.Contains(c.read("out.txt"), rollingLine(lines)) && c.agrees() && c.equal()
			})
			if !sameRules {
				c.refuses(old)
			}
			for _, m := range c.members { // the tap first, so that nothing is in flight
				c.stop(m.process)
			}
			eachOnce(t, c.read("out.txt"), lines, rollingLine)
			t.Logf("%d lines", lines)
		})
	}
}

func rollingLine(i int) string {
	return "line " + strconv.Itoa(i) + strings.Repeat(" of text", 16) + "\n"
}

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
		{"git", "-C", filepath.Join("..", ".."), "archive", "-o", sources, commits[release]},
		{"tar", "-C", dir, "-xf", sources},
		// Without -trimpath, the build cache has nothing for sources in a new directory.
		{"go", "-C", dir, "build", "-buildvcs=false", "-trimpath", "-o", program, "./cmd/node"},
	} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("build %s from the history of git, or set %s: %s: %v\n%s", release, releasesEnv, args, err, out)
		}
	}
	return program
}

// cluster is up to three nodes with data directories.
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
	return clusterOf(t, program, rollingPipeline, []string{"in", "work"}, []string{"work"}, []string{"work", "out", "spare"})
}

// clusterOf starts a node for each list of roles.
func clusterOf(t *testing.T, program, pipeline string, nodes ...[]string) *cluster {
	c := &cluster{site: newSite(t)}
	c.write("p.yaml", pipeline)
	c.write("in.txt", "")
	c.write("secret", c.run(program, "cluster", "secret"))
	for i, roles := range nodes {
		m := &member{id: fmt.Sprintf("n%d", i+1), addr: servertest.FreeAddr(), roles: roles, program: program}
		c.members = append(c.members, m)
		c.join(m)
	}
	c.await("all voters and the pipeline", func() bool { return c.complete(c.members[0]) && len(c.ask(c.members[0]).Pipelines) == 1 })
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

// restart replaces a node's program, and waits until lines flow again.
func (c *cluster) restart(m *member, program string) {
	c.replace(m, program)
	c.flows()
}

// replace drains a node, and starts another program with its data directory.
func (c *cluster) replace(m *member, program string) {
	m.process.leaving = true
	c.run(m.program, "drain", m.id, "--addr", "unix:"+c.socket(m))
	c.wait(m.process)
	m.program = program
	c.join(m)
	c.await("three voters with the new "+m.id, func() bool { return c.complete(m) })
}

// apply changes the pipeline at a node, and waits until all nodes run the new version and nothing else.
func (c *cluster) apply(m *member, pipeline string) {
	version := c.ask(m).Pipelines[0].Version + 1
	c.write("next.yaml", pipeline)
	c.run(m.program, "apply", "next.yaml", "--addr", "unix:"+c.socket(m))
	c.await("the new version, and one epoch", func() bool {
		return c.agrees() && !slices.ContainsFunc(c.members, func(m *member) bool {
			ps := c.ask(m).Pipelines
			return len(ps) != 1 || ps[0].Version != version || len(ps[0].Ending) > 0
		})
	})
	c.flows()
}

// freeze stops a worker until its records have gone to other nodes as suspects, and all that was read by then has arrived.
func (c *cluster) freeze(m *member) {
	must(c.t, m.process.cmd.Process.Signal(syscall.SIGSTOP))
	c.flows()
	lines := strings.Count(c.read("in.txt"), "\n")
	c.await("the lines that "+m.id+" had", func() bool { return strings.Count(c.read("out.txt"), "\n") > lines })
	must(c.t, m.process.cmd.Process.Signal(syscall.SIGCONT))
	c.await("three voters with "+m.id+" again", func() bool { return c.complete(c.members[0]) && c.agrees() })
	c.flows()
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
		return st.Epoch != epoch || m.program == current && len(st.VotersThere) != len(c.members)
	})
}

// equal reports whether the cluster uses the current rules, and all nodes have the same State.
func (c *cluster) equal() bool {
	st := c.ask(c.members[0])
	return st.Rules == consensus.RulesNow && len(st.Nodes) == len(c.members) &&
		!slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.StateHash == "" || n.StateHash != st.Nodes[0].StateHash })
}

// refuses checks that a node of an older program ends by itself, and says why.
func (c *cluster) refuses(program string) {
	p := c.start(program, "start", "--id", "late", "--listen", servertest.FreeAddr(), "--secret-file", "secret", "--join", c.members[0].addr)
	p.leaving = true
	c.await("the end of an old node that joins", p.ended)
	if p.cmd.ProcessState.Success() || !strings.Contains(c.read(p.log), "run a newer program") {
		c.t.Errorf("an old node that joins after the upgrade ends with %v", p.cmd.ProcessState)
	}
}

// refusesCompress checks that an upgraded node does not store compress while an old one would drop it.
func (c *cluster) refusesCompress(m *member) {
	c.write("next.yaml", rollingCompressed)
	out, err := exec.Command(m.program, "apply", c.path("next.yaml"), "--addr", "unix:"+c.socket(m)).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "upgrade all nodes first") {
		c.t.Errorf("apply of compress in a mixed cluster: %v: %s", err, out)
	}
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
		for tick := time.Tick(250 * time.Millisecond); ctx.Err() == nil; <-tick {
			var text []byte
			for range 500 {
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
