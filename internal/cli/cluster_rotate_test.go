package cli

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

const rotated = `
pipeline: rotated
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [cat], mode: line}
  out:  {sink: {file: out.txt}}
`

// TestRotate changes the secret while records flow, in the tier figures at more than 20,000 a second. A node that cannot store the new
// secret holds the rotation in its middle, where the command and the leader are killed.
func TestRotate(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	rate := tier.Size(500, 25_000)
	h := newHand(t, fmt.Sprintf(rotated, counter(rate)), "v1", "v2", "v3", "in=in", "w=work", "out=out", "away")
	old, worker, away := h.secret, h.place("w"), h.place("away")
	h.writeFile("shared", old+"\n")
	for _, n := range h.nodes[:3] { // the voters keep the old secret in their environment
		n.start()
	}
	h.until("the first three voters", votes(3))
	h.secret = ""
	for _, n := range h.nodes[3:6] {
		n.flags = []string{"--secret-file", "shared"}
		n.start()
	}
	h.secret = old
	h.until("three voters", func(st api.Status) bool { return spareVoters(st) && len(st.Nodes) == 6 })
	away.start()
	before := h.until("all nodes", func(st api.Status) bool { return spareVoters(st) && len(st.Nodes) == 7 && len(st.Pipelines) == 1 })
	h.kill(away)
	h.flowing()
	began, written, obstacle := time.Now(), h.written(), h.path("w/secrets.json.new")
	if err := os.Mkdir(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	first := h.rotate("--new-secret-file", "new")
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	h.waitFor("the middle of the rotation", func() bool {
		out, _ := h.rotate("--status").Output() // it is asked again
		return bytes.Contains(out, []byte("node w: store the secret in the data dir"))
	})
	_ = first.Process.Kill() // Wait tells if it had ended
	if first.Wait() == nil {
		t.Error("the command did not wait for the end")
	}
	leader := h.place(h.until("a leader", votes(3)).Leader) // away does not answer
	h.kill(leader)
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	if out, err := h.rotate("--new-secret-file", "new", "--timeout", "5m").CombinedOutput(); err != nil {
		h.giveUp(fmt.Sprintf("the second command: %v: %s", err, out))
	}
	if tier.Running == tier.Figures {
		tier.AtLeast(t, "records/s during the rotation", int(float64(h.written()-written)/time.Since(began).Seconds()), 20_000)
	}
	h.until("another name", func(st api.Status) bool { return st.Cluster != before.Cluster })
	h.flowing()
	h.finish(endCounter(t, h.dir))

	fresh, _ := os.ReadFile(h.path("new")) // a missing file fails below
	if shared, _ := os.ReadFile(h.path("shared")); len(fresh) != 65 || !bytes.Equal(shared, fresh) {
		t.Fatalf("the nodes' file has %q, and the command's %q", shared, fresh)
	}
	away.start()
	away.says("weir: weir cluster rotate has changed the cluster's secret, and this node has the old one: start it again with the new secret")
	if _ = away.cmd.Wait(); away.cmd.ProcessState.ExitCode() != 78 {
		t.Errorf("with the old secret: %v", away.cmd.ProcessState)
	}
	leader.start() // it had stored the new secret
	h.secret = strings.TrimSpace(string(fresh))
	away.start()
	h.kill(worker)
	h.secret = ""
	worker.start()
	h.until("all nodes again", func(st api.Status) bool { return votes(3)(st) && allAnswered(st) && len(st.Nodes) == 7 && allAlive(st) })
	h.nowhere(strings.TrimSpace(string(fresh)))
}

// rotate returns weir cluster rotate for the node of the tap.
func (h *hand) rotate(args ...string) *exec.Cmd {
	cmd := exec.Command("weir", append([]string{"cluster", "rotate", "--addr", "unix:" + h.place("in").socket()}, args...)...)
	cmd.Dir = h.dir
	return cmd
}

// written counts the lines that the sink has so far.
func (h *hand) written() int {
	text, err := os.ReadFile(h.path("out.txt"))
	if err != nil {
		h.t.Fatal(err)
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

// nowhere checks that a secret is neither in the Raft log of a node nor in what it has said.
func (h *hand) nowhere(secret string) {
	raw, _ := hex.DecodeString(secret) // the nodes have accepted it
	for _, n := range h.nodes {
		for _, name := range []string{n.name + ".log", n.name + "/log"} {
			b, err := os.ReadFile(h.path(name))
			for _, form := range []string{secret, string(raw), base64.StdEncoding.EncodeToString(raw)} {
				if err != nil || bytes.Contains(b, []byte(form)) {
					h.t.Errorf("%s has the secret, or %v", name, err)
				}
			}
		}
	}
}

func TestSecretNeverTravelsInTheClear(t *testing.T) {
	for addr, want := range map[string]bool{
		"": false, "unix:/x": false, "https://a:1": false, "localhost:1": false, "http://127.0.0.1:1": false, "[::1]:1": false,
		"a:1": true, "http://10.0.0.1:1": true,
	} {
		if inTheClear(addr) != want {
			t.Errorf("%q: want %v", addr, want)
		}
	}
}
