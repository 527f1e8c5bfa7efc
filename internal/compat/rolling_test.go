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

	"weir/consensus/state"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// releasesEnv is the environment variable that may name a directory with the binaries of the releases, such as
// weir-0.3.0. If it is unset, they are built from the git history.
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

// previousRelease is the only one from which a rolling upgrade works, and tooOldRelease is the one before it.
var previousRelease, tooOldRelease = releases[len(releases)-1], releases[len(releases)-2]

// TestRollingUpgrade upgrades three voters one at a time, as the manual describes, while lines are appended to the
// input. Meanwhile an edge is removed and added again, an old node is frozen for a while, and one node rolls back. The
// lines arrive in bursts that are large enough to trigger `compress: auto`.
func TestRollingUpgrade(t *testing.T) {
	tier.In(t, tier.Soak)
	old := releaseBinary(t, previousRelease)
	c := newCluster(t, old)
	stop := c.startLoad()
	c.waitForProgress()
	n1, n2, n3 := c.members[0], c.members[1], c.members[2]
	c.restart(n1, currentBinary)
	c.apply(n1, strings.NewReplacer(", spare", "", "  spare: {sink: discard}\n", "").Replace(rollingPipeline))
	c.freeze(n2)
	c.restart(n2, currentBinary)
	c.apply(n3, rollingCompressed) // using the old binary
	c.await("equal states on both releases", c.statesEqual)
	c.await("compressed batches", func() bool {
		return slices.ContainsFunc(c.statusOf(n1).Edges, func(e api.Edge) bool { return e.CompressionRatio > 1.1 })
	})
	c.restart(n3, currentBinary)
	c.restart(n2, old)
	c.checkAllLinesArrive(stop())
}

// TestMixedNodesStartTogether has three nodes of two releases form a cluster at the same moment. All are then killed, and
// start at the same moment with the other release. A rolling upgrade follows.
func TestMixedNodesStartTogether(t *testing.T) {
	tier.In(t, tier.Soak)
	old := releaseBinary(t, previousRelease)
	c := prepareCluster(t, old, rollingPipeline, rollingRoles...)
	c.flags = []string{"--expect", "3"}
	c.startTogether(old, currentBinary, old)
	stop := c.startLoad()
	c.waitForProgress()
	for _, m := range c.members {
		c.kill(m)
	}
	c.startTogether(currentBinary, old, currentBinary)
	c.waitForProgress()
	c.restart(c.members[1], currentBinary)
	c.checkAllLinesArrive(stop())
}

// TestUpgradeWithAllNodesStopped stops a cluster of each release, and starts its nodes together with the current one.
func TestUpgradeWithAllNodesStopped(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			c := newCluster(t, releaseBinary(t, release))
			stop := c.startLoad()
			c.waitForProgress()
			for _, m := range c.members { // the tap first, so that nothing is in flight
				c.stop(m.process)
			}
			c.startTogether(currentBinary, currentBinary, currentBinary)
			c.apply(c.members[0], rollingCompressed)
			c.checkAllLinesArrive(stop())
		})
	}
}

// TestTooOldNodeIsRejected has a node join a cluster whose release is two apart from its own, in both directions. Both
// sides log how to upgrade, and the cluster goes on without the node.
func TestTooOldNodeIsRejected(t *testing.T) {
	tier.In(t, tier.Soak)
	tooOld := releaseBinary(t, tooOldRelease)
	advice := fmt.Sprintf("runs a release before %s: upgrade all nodes to %[1]s first, or stop all nodes", previousRelease)
	for name, programs := range map[string]struct{ cluster, late string }{
		"an old node joins": {currentBinary, tooOld},
		"a new node joins":  {tooOld, currentBinary},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, programs.cluster)
			stop := c.startLoad()
			c.waitForProgress()
			late := &member{id: "late", addr: servertest.FreeAddr(), roles: []string{"work"}, program: programs.late}
			c.join(late)
			hasAdvice := func(m *member) bool { return strings.Contains(c.read(m.process.log), advice) }
			c.await("the advice on both sides", func() bool { return hasAdvice(late) && slices.ContainsFunc(c.members, hasAdvice) })
			c.waitForProgress()
			c.await("a cluster without the node", func() bool {
				return !slices.ContainsFunc(c.statusOf(c.members[0]).Nodes, func(n api.Node) bool { return n.ID == late.id && n.State == "alive" })
			})
			lines := stop()
			c.await("all lines", func() bool { return strings.Count(c.read("out.txt"), "\n") >= lines })
			checkEachLineOnce(t, c.read("out.txt"), lines, rollingLine)
		})
	}
}

// checkAllLinesArrive waits for the last line and for equal states, stops the cluster, and checks the output.
func (c *testCluster) checkAllLinesArrive(lines int) {
	c.await("the last line, and equal states", func() bool {
		return strings.Contains(c.read("out.txt"), rollingLine(lines)) && c.epochsAgree() && c.statesEqual()
	})
	for _, m := range c.members { // the tap first, so that nothing is in flight
		c.stop(m.process)
	}
	checkEachLineOnce(c.t, c.read("out.txt"), lines, rollingLine)
	c.t.Logf("%d lines", lines)
}

func rollingLine(i int) string {
	return "line " + strconv.Itoa(i) + strings.Repeat(" of text", 16) + "\n"
}

// releaseBinary returns the path of a release's binary, and builds it if necessary.
func releaseBinary(t *testing.T, release string) string {
	if dir := os.Getenv(releasesEnv); dir != "" {
		program, err := filepath.Abs(filepath.Join(dir, "weir-"+release))
		must(t, err)
		return program
	}
	tier.Need(t, "git", "tar")
	dir := t.TempDir()
	sources, program := filepath.Join(dir, "sources.tar"), filepath.Join(dir, "weir-"+release)
	for _, args := range [][]string{
		{"git", "-C", filepath.Join("..", ".."), "archive", "-o", sources, releaseCommits[release]},
		{"tar", "-C", dir, "-xf", sources},
		// Without -trimpath, the build cache does not apply to sources in a new directory.
		{"go", "-C", dir, "build", "-buildvcs=false", "-trimpath", "-o", program, "./cmd/node"},
	} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("build %s from the history of git, or set %s: %s: %v\n%s", release, releasesEnv, args, err, out)
		}
	}
	return program
}

// testCluster is a cluster of up to three node processes with data directories.
type testCluster struct {
	*sandbox
	members []*member
	flags   []string // further flags of weir start
}

type member struct {
	id, addr   string
	roles      []string
	program    string // the binary that it runs, which is also used to query it
	process    *process
	bootstraps bool // it gets no --join, and so creates the cluster
}

var rollingRoles = [][]string{{"in", "work"}, {"work"}, {"work", "out", "spare"}}

func newCluster(t *testing.T, program string) *testCluster {
	return startCluster(t, program, rollingPipeline, rollingRoles...)
}

// prepareCluster returns a cluster with one member for each list of roles. None is started.
func prepareCluster(t *testing.T, program, pipeline string, nodes ...[]string) *testCluster {
	c := &testCluster{sandbox: newSandbox(t)}
	c.write("p.yaml", pipeline)
	c.write("in.txt", "")
	c.write("secret", c.run(program, "cluster", "secret"))
	for i, roles := range nodes {
		c.members = append(c.members, &member{id: fmt.Sprintf("n%d", i+1), addr: servertest.FreeAddr(), roles: roles})
	}
	return c
}

// startCluster starts one node for each list of roles.
func startCluster(t *testing.T, program, pipeline string, nodes ...[]string) *testCluster {
	c := prepareCluster(t, program, pipeline, nodes...)
	c.members[0].bootstraps = true
	c.startTogether(slices.Repeat([]string{program}, len(nodes))...)
	c.members[0].bootstraps = false
	return c
}

// startTogether starts all members at the same moment, each with its program, and waits until they are voters.
func (c *testCluster) startTogether(programs ...string) {
	for i, m := range c.members {
		m.program = programs[i]
		c.join(m)
	}
	c.await("all voters and the pipeline", func() bool { return c.seesAllVoters(c.members[0]) && len(c.statusOf(c.members[0]).Pipelines) == 1 })
}

// join starts a node.
func (c *testCluster) join(m *member) {
	args := []string{
		"start", "--id", m.id, "--listen", m.addr, "--socket", c.socket(m), "--secret-file", "secret", "--data-dir", m.id, "--file", "p.yaml",
	}
	for _, role := range m.roles {
		args = append(args, "--role", role)
	}
	for _, other := range c.members {
		if other != m && !m.bootstraps {
			args = append(args, "--join", other.addr)
		}
	}
	m.process = c.start(m.program, append(args, c.flags...)...)
}

func (c *testCluster) socket(m *member) string { return filepath.Join(c.sockets, m.id+".sock") }

func (c *testCluster) statusOf(m *member) api.Status {
	return c.status(m.program, "--addr", "unix:"+c.socket(m))
}

// restart replaces a node's binary, and waits until lines flow again.
func (c *testCluster) restart(m *member, program string) {
	c.replace(m, program)
	c.waitForProgress()
}

// replace drains a node, and starts another binary with the same data directory.
func (c *testCluster) replace(m *member, program string) {
	m.process.exitExpected = true
	c.run(m.program, "drain", m.id, "--addr", "unix:"+c.socket(m))
	c.wait(m.process)
	m.program = program
	c.join(m)
	c.await("three voters with the new "+m.id, func() bool { return c.seesAllVoters(m) })
}

// apply changes the pipeline through m, and waits until all nodes run only the new version.
func (c *testCluster) apply(m *member, pipeline string) {
	version := c.statusOf(m).Pipelines[0].Version + 1
	c.write("next.yaml", pipeline)
	c.run(m.program, "apply", "next.yaml", "--addr", "unix:"+c.socket(m))
	c.await("the new version, and one epoch", func() bool {
		return c.epochsAgree() && !slices.ContainsFunc(c.members, func(m *member) bool {
			ps := c.statusOf(m).Pipelines
			return len(ps) != 1 || ps[0].Version != version || len(ps[0].Ending) > 0
		})
	})
	c.waitForProgress()
}

// freeze suspends a worker with SIGSTOP until its records have been redelivered to other nodes as suspects, and
// everything that had been read by then has arrived.
func (c *testCluster) freeze(m *member) {
	must(c.t, m.process.cmd.Process.Signal(syscall.SIGSTOP))
	c.waitForProgress()
	lines := strings.Count(c.read("in.txt"), "\n")
	c.await("the lines that "+m.id+" had", func() bool { return strings.Count(c.read("out.txt"), "\n") > lines })
	must(c.t, m.process.cmd.Process.Signal(syscall.SIGCONT))
	c.await("three voters with "+m.id+" again", func() bool { return c.seesAllVoters(c.members[0]) && c.epochsAgree() })
	c.waitForProgress()
}

// seesAllVoters reports whether m sees every member as a live voter.
func (c *testCluster) seesAllVoters(m *member) bool {
	st := c.statusOf(m)
	return st.Quorum && len(st.Nodes) == len(c.members) &&
		!slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.State != "alive" || !n.Voter })
}

// epochsAgree reports whether all nodes have their votes and the same epoch.
func (c *testCluster) epochsAgree() bool {
	epoch := c.statusOf(c.members[0]).Epoch
	return !slices.ContainsFunc(c.members, func(m *member) bool {
		st := c.statusOf(m)
		return st.Epoch != epoch || m.program == currentBinary && len(st.VotersThere) != len(c.members)
	})
}

// statesEqual reports whether the cluster uses the current feature version, and all nodes have the same cluster state.
func (c *testCluster) statesEqual() bool {
	st := c.statusOf(c.members[0])
	return st.FeatureVersion == state.BaselineFeatureVersion && len(st.Nodes) == len(c.members) &&
		!slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.StateHash == "" || n.StateHash != st.Nodes[0].StateHash })
}

// startLoad appends about 2,000 lines a second to the input. stop ends that, and returns the number of lines written.
func (c *testCluster) startLoad() (stop func() int) {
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

// waitForProgress waits until a line that has not been written yet arrives at the sink.
func (c *testCluster) waitForProgress() {
	line := rollingLine(strings.Count(c.read("in.txt"), "\n") + 2000)
	c.await("new lines at the sink", func() bool { return strings.Contains(c.read("out.txt"), line) })
}
