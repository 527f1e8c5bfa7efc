package systemtest

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/node/api"
)

// A testCluster is the fixture of most end-to-end tests: a set of real "weir start" processes on this machine, each
// with its own data directory. The test starts, kills and restarts the nodes individually, and polls their status.
type testCluster struct {
	t           *testing.T
	dir         string
	socketDir   string // has a short path, as Unix sockets require
	secret      string
	env         []string // additional environment variables for the nodes
	nodes       []*testNode
	waitTimeout time.Duration // for awaitStatus
}

// A testNode is one node of a testCluster. It keeps its name, roles and data directory across restarts of its process.
type testNode struct {
	cluster *testCluster
	name    string
	roles   string      // separated by spaces; may be empty
	seeds   []*testNode // the nodes to join; if empty, this node creates the cluster
	addr    string
	flags   []string // additional flags for "weir start"
	stdin   io.Reader
	cmd     *exec.Cmd // nil while the node is not running
}

// newTestCluster writes the pipeline file and defines the nodes, without starting them. Each of nodeSpecs is "name" or
// "name=roles". The first node creates the cluster. The test is run in parallel with others, since it mostly waits.
func newTestCluster(t *testing.T, pipeline string, nodeSpecs ...string) *testCluster {
	needTools(t, pipeline)
	parallelWithNodes(t, len(nodeSpecs))
	tc := &testCluster{t: t, waitTimeout: clitest.WaitTimeout, dir: t.TempDir(), socketDir: clitest.ShortTempDir(t), secret: fmt.Sprintf("%064x", rand.Uint64())}
	tc.writeFile("weir.yaml", pipeline)
	for _, nodeSpec := range nodeSpecs {
		name, role, _ := strings.Cut(nodeSpec, "=")
		tc.nodes = append(tc.nodes, &testNode{cluster: tc, name: name, roles: role})
	}
	for _, n := range tc.nodes[1:] {
		n.seeds = tc.nodes[:2]
	}
	tc.assignPorts()
	t.Cleanup(func() { tc.kill(tc.nodes...) })
	return tc
}

func (tc *testCluster) path(name string) string { return filepath.Join(tc.dir, name) }

func (tc *testCluster) writeFile(name, text string) {
	tc.t.Helper()
	if err := os.WriteFile(tc.path(name), []byte(text), 0o600); err != nil {
		tc.t.Fatal(err)
	}
}

// assignPorts gives each node a port that is currently free.
func (tc *testCluster) assignPorts() {
	for _, n := range tc.nodes {
		n.addr = servertest.FreeAddr()
	}
}

func (n *testNode) socket() string { return filepath.Join(n.cluster.socketDir, n.name) }

// start starts the node's process.
func (n *testNode) start() {
	h := n.cluster
	args := []string{"start", "--id", n.name, "--file", h.path("weir.yaml"), "--data-dir", h.path(n.name),
		"--listen", n.addr, "--socket", n.socket()}
	for role := range strings.FieldsSeq(n.roles) {
		args = append(args, "--role", role)
	}
	for _, seed := range n.seeds {
		args = append(args, "--join", seed.addr)
	}
	n.cmd = exec.Command("weir", append(args, n.flags...)...)
	log, err := os.OpenFile(h.path(n.name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		h.t.Fatal(err)
	}
	defer log.Close() // The child has its own descriptor.
	n.cmd.Dir, n.cmd.Stderr = h.dir, log
	n.cmd.Stdin = n.stdin
	n.cmd.Env = slices.Concat(os.Environ(), h.env, []string{secretEnv + "=" + h.secret})
	if err := n.cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
}

// stopGracefully sends SIGTERM to the node and waits for it to drain and exit.
func (n *testNode) stopGracefully() {
	t := n.cluster.t
	t.Helper()
	if err := n.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := n.cmd.Wait(); err != nil {
		t.Errorf("%s ended with %v\n%s", n.name, err, n.logTail())
	}
	n.cmd = nil
}

// logTail returns the end of what the node's processes have written to stderr.
func (n *testNode) logTail() string {
	b, _ := os.ReadFile(n.cluster.path(n.name + ".log")) // A node that never started has no log.
	return string(b[max(0, len(b)-3000):])
}

// kill sends SIGKILL to all the nodes first, and then waits for them.
func (tc *testCluster) kill(nodes ...*testNode) {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *testNode) bool { return n.cmd == nil })
	for _, n := range nodes {
		_ = n.cmd.Process.Kill() // The process may have exited already.
	}
	for _, n := range nodes {
		_ = n.cmd.Wait() // fails, since the process was killed
		n.cmd = nil
	}
}

// node returns the node with the given name.
func (tc *testCluster) node(name string) *testNode {
	i := slices.IndexFunc(tc.nodes, func(n *testNode) bool { return n.name == name })
	if i < 0 {
		tc.t.Fatalf("there is no node %s", name)
	}
	return tc.nodes[i]
}

// awaitStatus polls the running nodes in turn, and returns the first status for which ok is true.
func (tc *testCluster) awaitStatus(what string, ok func(api.Status) bool) api.Status {
	tc.t.Helper()
	var last api.Status
	for deadline := time.Now().Add(tc.waitTimeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) { // poll interval
		for _, n := range tc.nodes {
			if n.cmd == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
			st, err := api.Get(ctx, "unix:"+n.socket())
			cancel()
			if err == nil {
				last = st
				if ok(st) {
					return st
				}
			}
		}
	}
	tc.failWithLogs(fmt.Sprintf("%s\n%+v", what, last))
	return last
}

// waitFor waits for a condition that does not depend on a status.
func (tc *testCluster) waitFor(what string, ok func() bool) {
	tc.t.Helper()
	if !clitest.Eventually(ok) {
		tc.failWithLogs(what)
	}
}

// failWithLogs prints the nodes' logs and fails the test, because the wait for what has timed out.
func (tc *testCluster) failWithLogs(what string) {
	tc.t.Helper()
	for _, n := range tc.nodes {
		tc.t.Logf("%s: …%s", n.name, n.logTail())
	}
	tc.t.Fatalf("waited in vain for: %s", what)
}

// awaitLog waits until text appears in the node's log.
func (n *testNode) awaitLog(text string) {
	n.cluster.t.Helper()
	n.cluster.waitFor(n.name+" says "+text, func() bool { return strings.Contains(n.logTail(), text) })
}

// awaitOutput waits until the sink's file has grown.
func (tc *testCluster) awaitOutput() {
	tc.t.Helper()
	size := func() int64 {
		info, err := os.Stat(tc.path("out.txt"))
		if err != nil {
			return 0
		}
		return info.Size()
	}
	before := size()
	tc.waitFor("lines at the sink", func() bool { return size() > before })
}

// awaitExactlyOnce waits for the run to finish, and checks that each of n lines has arrived exactly once.
func (tc *testCluster) finishAndCheck(n int) api.Status {
	tc.t.Helper()
	st := tc.awaitStatus("the end of the run", isFinished)
	lines, duplicates := countDistinctLines(tc.t, tc.path("out.txt"))
	tc.t.Logf("%d of %d lines arrived, %d more than once", lines, n, duplicates)
	// A line may name the worker that processed it, so a retry can differ. Only the first result may be stored.
	if lines != n || duplicates > 0 {
		tc.t.Errorf("%d of %d lines arrived, %d more than once", lines, n, duplicates)
	}
	return st
}

func isFinished(st api.Status) bool {
	return len(st.Pipelines) == 1 && st.Pipelines[0].State == "finished"
}

// hasLiveVoters returns a predicate that is true if the cluster has a leader and exactly n voters, all of them alive.
func hasLiveVoters(n int) func(api.Status) bool {
	return func(st api.Status) bool {
		alive := 0
		for _, node := range st.Nodes {
			if node.Voter && node.State == "alive" {
				alive++
			}
		}
		return st.Quorum && st.Leader != "" && len(st.Voters) == n && alive == n
	}
}

// startVotersFirst starts the first three nodes, waits until they are the voters, and then starts the rest. Otherwise
// whichever nodes joined first would keep the votes.
func (tc *testCluster) startVotersFirst(nodes []*testNode) {
	tc.t.Helper()
	for i, n := range nodes {
		if i == 3 {
			tc.awaitStatus("the first three voters", hasLiveVoters(3))
		}
		n.start()
	}
}

// hasExpendableVoters reports whether there are three live voters, none of which is the only node of its role.
func hasExpendableVoters(st api.Status) bool {
	for _, n := range st.Nodes {
		same := func(o api.Node) bool { return o.ID != n.ID && slices.Equal(o.Roles, n.Roles) }
		if n.Voter && len(n.Roles) > 0 && !slices.ContainsFunc(st.Nodes, same) {
			return false
		}
	}
	return hasLiveVoters(3)(st) && allNodesReported(st)
}
