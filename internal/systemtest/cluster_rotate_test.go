package systemtest

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

const rotationPipeline = `
pipeline: rotated
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [cat], mode: line}
  out:  {sink: {file: out.txt}}
`

// TestSecretRotationSurvivesKills rotates the cluster's secret while records flow, at more than 20,000 per second in
// the figures tier. A node that cannot store the new secret stalls the rotation halfway. At that point the test kills
// both the command and the leader, and then runs the command again.
func TestSecretRotationSurvivesKills(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	rate := tier.Size(500, 25_000)
	tc := newTestCluster(t, fmt.Sprintf(rotationPipeline, counterRole(rate)), "v1", "v2", "v3", "in=in", "w=work", "out=out", "away")
	old, worker, away := tc.secret, tc.node("w"), tc.node("away")
	tc.writeFile("shared", old+"\n")
	for _, n := range tc.nodes[:3] { // The voters have the old secret in their environment.
		n.start()
	}
	tc.awaitStatus("the first three voters", hasLiveVoters(3))
	tc.secret = ""
	for _, n := range tc.nodes[3:6] {
		n.flags = []string{"--secret-file", "shared"}
		n.start()
	}
	tc.secret = old
	tc.awaitStatus("three voters", func(st api.Status) bool { return hasExpendableVoters(st) && len(st.Nodes) == 6 })
	away.start()
	before := tc.awaitStatus("all nodes", func(st api.Status) bool {
		return hasExpendableVoters(st) && len(st.Nodes) == 7 && len(st.Pipelines) == 1
	})
	tc.kill(away)
	tc.awaitOutput()
	began, written, obstacle := time.Now(), tc.countOutputLines(), tc.path("w/secrets.json.new")
	if err := os.Mkdir(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	first := tc.rotateCommand("--new-secret-file", "new")
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	tc.waitFor("the middle of the rotation", func() bool {
		out, _ := tc.rotateCommand("--status").Output() // On error, the next poll retries.
		return bytes.Contains(out, []byte("node w: store the secret in the data directory"))
	})
	_ = first.Process.Kill() // Wait reports whether it had already exited.
	if first.Wait() == nil {
		t.Error("the command did not wait for the end")
	}
	leader := tc.node(tc.awaitStatus("a leader", hasLiveVoters(3)).Leader) // The node "away" is down.
	tc.kill(leader)
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	if out, err := tc.rotateCommand("--new-secret-file", "new", "--timeout", "5m").CombinedOutput(); err != nil {
		tc.failWithLogs(fmt.Sprintf("the second command: %v: %s", err, out))
	}
	if tier.Running == tier.Figures {
		tier.AtLeast(t, "records/s during the rotation", int(float64(tc.countOutputLines()-written)/time.Since(began).Seconds()), 20_000)
	}
	tc.awaitStatus("another name", func(st api.Status) bool { return st.Cluster != before.Cluster })
	tc.awaitOutput()
	tc.finishAndCheck(stopCounter(t, tc.dir))

	fresh, _ := os.ReadFile(tc.path("new")) // A missing file fails the check below.
	if shared, _ := os.ReadFile(tc.path("shared")); len(fresh) != 65 || !bytes.Equal(shared, fresh) {
		t.Fatalf("the nodes' file has %q, and the command's %q", shared, fresh)
	}
	away.start()
	away.awaitLog("weir: weir cluster rotate has changed the cluster's secret, and this node has the old one: start it again with the new secret")
	if _ = away.cmd.Wait(); away.cmd.ProcessState.ExitCode() != 78 {
		t.Errorf("with the old secret: %v", away.cmd.ProcessState)
	}
	leader.start() // The old leader had already stored the new secret.
	tc.secret = strings.TrimSpace(string(fresh))
	away.start()
	tc.kill(worker)
	tc.secret = ""
	worker.start()
	tc.awaitStatus("all nodes again", func(st api.Status) bool {
		return hasLiveVoters(3)(st) && allNodesReported(st) && len(st.Nodes) == 7 && allAlive(st)
	})
	tc.checkSecretNotLeaked(strings.TrimSpace(string(fresh)))
}

// rotateCommand returns a "weir cluster rotate" command that addresses the tap's node.
func (tc *testCluster) rotateCommand(args ...string) *exec.Cmd {
	cmd := exec.Command("weir", append([]string{"cluster", "rotate", "--addr", "unix:" + tc.node("in").socket()}, args...)...)
	cmd.Dir = tc.dir
	return cmd
}

// countOutputLines returns how many lines the sink has written so far.
func (tc *testCluster) countOutputLines() int {
	text, err := os.ReadFile(tc.path("out.txt"))
	if err != nil {
		tc.t.Fatal(err)
	}
	return bytes.Count(text, []byte("\n"))
}

func allAlive(st api.Status) bool {
	for _, n := range st.Nodes {
		if n.State != "alive" {
			return false
		}
	}
	return true
}

// checkSecretNotLeaked checks that secret appears neither in any node's Raft log nor in its stderr.
func (tc *testCluster) checkSecretNotLeaked(secret string) {
	raw, _ := hex.DecodeString(secret) // The nodes have accepted it, so it is valid hex.
	for _, n := range tc.nodes {
		for _, name := range []string{n.name + ".log", n.name + "/log"} {
			b, err := os.ReadFile(tc.path(name))
			for _, form := range []string{secret, string(raw), base64.StdEncoding.EncodeToString(raw)} {
				if err != nil || bytes.Contains(b, []byte(form)) {
					tc.t.Errorf("%s has the secret, or %v", name, err)
				}
			}
		}
	}
}
