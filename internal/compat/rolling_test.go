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
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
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

// TestRollingUpgrade upgrades three voters one at a time, as the manual describes, while lines are appended to the
// input. Meanwhile an edge is removed and added again, and an old node is frozen for a while. The lines arrive in
// bursts that are large enough to trigger `compress: auto`. Upgraded nodes may therefore compress for each other, but
// must not do so for nodes before 0.3.0.
func TestRollingUpgrade(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			old := releaseBinary(t, release)
			c := newCluster(t, old)
			sameFeatures := slices.Contains(releases[2:], release)
			stop := c.startLoad()
			c.waitForProgress()
			n1, n2, n3 := c.members[0], c.members[1], c.members[2]
			c.restart(n1, currentBinary)
			c.apply(n1, strings.NewReplacer(", spare", "", "  spare: {sink: discard}\n", "").Replace(rollingPipeline))
			c.freeze(n2)
			c.restart(n2, currentBinary)
			c.awaitFinalLeader(n3, release)
			c.apply(n3, rollingPipeline) // using the old binary
			if sameFeatures {
				c.await("equal states on both releases", c.statesEqual)
			} else {
				c.checkCompressRejected(n1)
			}
			c.restart(n3, currentBinary)
			c.await("the new rules", c.statesEqual)
			c.apply(n1, rollingCompressed)
			c.await("compressed batches", func() bool {
				return slices.ContainsFunc(c.statusOf(n1).Edges, func(e api.Edge) bool { return e.CompressionRatio > 1.1 })
			})
			if sameFeatures {
				c.restart(n2, old) // A node can roll back.
			}
			lines := stop()
			c.await("the last line, and equal states under the new rules", func() bool {
				return strings.Contains(c.read("out.txt"), rollingLine(lines)) && c.epochsAgree() && c.statesEqual()
			})
			if !sameFeatures {
				c.checkOldNodeRejected(old)
			}
			for _, m := range c.members { // the tap first, so that nothing is in flight
				c.stop(m.process)
			}
			checkEachLineOnce(t, c.read("out.txt"), lines, rollingLine)
			t.Logf("%d lines", lines)
		})
	}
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
}

type member struct {
	id, addr string
	roles    []string
	program  string // the binary that it runs, which is also used to query it
	process  *process
}

func newCluster(t *testing.T, program string) *testCluster {
	return startCluster(t, program, rollingPipeline, []string{"in", "work"}, []string{"work"}, []string{"work", "out", "spare"})
}

// startCluster starts one node for each list of roles.
func startCluster(t *testing.T, program, pipeline string, nodes ...[]string) *testCluster {
	c := &testCluster{sandbox: newSandbox(t)}
	c.write("p.yaml", pipeline)
	c.write("in.txt", "")
	c.write("secret", c.run(program, "cluster", "secret"))
	for i, roles := range nodes {
		m := &member{id: fmt.Sprintf("n%d", i+1), addr: servertest.FreeAddr(), roles: roles, program: program}
		c.members = append(c.members, m)
		c.join(m)
	}
	c.await("all voters and the pipeline", func() bool { return c.seesAllVoters(c.members[0]) && len(c.statusOf(c.members[0]).Pipelines) == 1 })
	return c
}

// join starts a node. The first one bootstraps the cluster.
func (c *testCluster) join(m *member) {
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

// awaitFinalLeader waits until m follows a leader that will not hand over. On a busy machine, weir apply of release 0.7.0
// or earlier exits with code 75 during a handover. From release 0.6.0 on, a leader hands over to n2, the only node without a
// tap or a sink.
func (c *testCluster) awaitFinalLeader(m *member, release string) {
	c.await("a leader that stays", func() bool {
		leader := c.statusOf(m).Leader
		isOldLeader := func(other *member) bool { return other.id == leader && other.program != currentBinary }
		return leader == "n2" || slices.Contains(releases[:5], release) && slices.ContainsFunc(c.members, isOldLeader)
	})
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
	return st.Rules == state.RulesNow && len(st.Nodes) == len(c.members) &&
		!slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.StateHash == "" || n.StateHash != st.Nodes[0].StateHash })
}

// checkOldNodeRejected checks that a joining node with an older binary exits, and reports why.
func (c *testCluster) checkOldNodeRejected(program string) {
	p := c.start(program, "start", "--id", "late", "--listen", servertest.FreeAddr(), "--secret-file", "secret", "--join", c.members[0].addr)
	p.exitExpected = true
	c.await("the end of an old node that joins", p.hasExited)
	if p.cmd.ProcessState.Success() || !strings.Contains(c.read(p.log), "run a newer program") {
		c.t.Errorf("an old node that joins after the upgrade ends with %v", p.cmd.ProcessState)
	}
}

// checkCompressRejected checks that an upgraded node rejects the compress setting while an old node would drop it.
func (c *testCluster) checkCompressRejected(m *member) {
	c.write("next.yaml", rollingCompressed)
	out, err := exec.Command(m.program, "apply", c.path("next.yaml"), "--addr", "unix:"+c.socket(m)).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "upgrade all nodes first") {
		c.t.Errorf("apply of compress in a mixed cluster: %v: %s", err, out)
	}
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
