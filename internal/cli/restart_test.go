package cli

import (
	"bytes"
	"context"
	"flag"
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

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
)

// leaderKills is how often TestLeaderKilledAgainAndAgain kills.
var leaderKills = flag.Int("leader-kills", tier.Size(1, 20), "how often the leader is killed")

// hand is nodes that are started by hand, each with a data dir.
type hand struct {
	t        *testing.T
	dir      string
	sockets  string // the directory of the nodes' sockets: its path is short
	secret   string
	env      []string // of the nodes, besides the test's own
	nodes    []*started
	patience time.Duration // of until
}

// started is a place for a node: its name, what it serves, and its process.
type started struct {
	hand  *hand
	name  string
	role  string     // or several, with spaces; "" = none
	seeds []*started // to join; none: it makes the cluster
	addr  string
	flags []string // besides the usual ones
	stdin io.Reader
	cmd   *exec.Cmd // nil: nobody there
}

// newHand writes the pipeline's file and makes places for nodes, "name" or "name=role"; the first
// makes the cluster. Tests with such nodes run side by side, since most of their time they wait.
func newHand(t *testing.T, pipeline string, places ...string) *hand {
	needTools(t, pipeline)
	sideBySide(t)
	h := &hand{t: t, patience: patience, dir: t.TempDir(), sockets: shortDir(t), secret: fmt.Sprintf("%064x", rand.Uint64())}
	h.writeFile("weir.yaml", pipeline)
	for _, place := range places {
		name, role, _ := strings.Cut(place, "=")
		h.nodes = append(h.nodes, &started{hand: h, name: name, role: role})
	}
	for _, n := range h.nodes[1:] {
		n.seeds = h.nodes[:2]
	}
	h.newPorts()
	t.Cleanup(func() { h.kill(h.nodes...) })
	return h
}

func (h *hand) path(name string) string { return filepath.Join(h.dir, name) }

func (h *hand) writeFile(name, text string) {
	h.t.Helper()
	if err := os.WriteFile(h.path(name), []byte(text), 0o600); err != nil {
		h.t.Fatal(err)
	}
}

// newPorts gives each place a port that is free now.
func (h *hand) newPorts() {
	for _, n := range h.nodes {
		n.addr = servertest.FreeAddr()
	}
}

func (n *started) socket() string { return filepath.Join(n.hand.sockets, n.name) }

// start starts the node of a place.
func (n *started) start() {
	h := n.hand
	args := []string{"start", "--id", n.name, "--file", h.path("weir.yaml"), "--data-dir", h.path(n.name),
		"--listen", n.addr, "--socket", n.socket()}
	for role := range strings.FieldsSeq(n.role) {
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
	defer log.Close() // the process has its own
	n.cmd.Dir, n.cmd.Stderr = h.dir, log
	n.cmd.Stdin = n.stdin
	n.cmd.Env = slices.Concat(os.Environ(), h.env, []string{secretEnv + "=" + h.secret})
	if err := n.cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
}

// leave has the node of a place leave in good order, and waits for its end.
func (n *started) leave() {
	t := n.hand.t
	t.Helper()
	if err := n.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := n.cmd.Wait(); err != nil {
		t.Errorf("%s ended with %v\n%s", n.name, err, n.log())
	}
	n.cmd = nil
}

// log is what the place's processes have said, the end of it.
func (n *started) log() string {
	b, _ := os.ReadFile(n.hand.path(n.name + ".log")) // a node that never started has said nothing
	return string(b[max(0, len(b)-3000):])
}

// kill kills -9 processes, and waits for them only then.
func (h *hand) kill(nodes ...*started) {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *started) bool { return n.cmd == nil })
	for _, n := range nodes {
		_ = n.cmd.Process.Kill() // it has ended: as good
	}
	for _, n := range nodes {
		_ = n.cmd.Wait() // killed
		n.cmd = nil
	}
}

// place finds a node by its name.
func (h *hand) place(name string) *started {
	i := slices.IndexFunc(h.nodes, func(n *started) bool { return n.name == name })
	if i < 0 {
		h.t.Fatalf("there is no node %s", name)
	}
	return h.nodes[i]
}

// until asks the nodes that run, one after the other, until one's status is as it should be.
func (h *hand) until(what string, ok func(api.Status) bool) api.Status {
	h.t.Helper()
	var last api.Status
	for deadline := time.Now().Add(h.patience); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) { // between two rounds
		for _, n := range h.nodes {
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
	h.giveUp(fmt.Sprintf("%s\n%+v", what, last))
	return last
}

// waitFor waits for a state that needs no status.
func (h *hand) waitFor(what string, ok func() bool) {
	h.t.Helper()
	if !eventually(ok) {
		h.giveUp(what)
	}
}

// giveUp ends the test with what the nodes have said.
func (h *hand) giveUp(what string) {
	h.t.Helper()
	for _, n := range h.nodes {
		h.t.Logf("%s: …%s", n.name, n.log())
	}
	h.t.Fatalf("waited in vain for: %s", what)
}

// says waits for a text in the node's log.
func (n *started) says(text string) {
	n.hand.t.Helper()
	n.hand.waitFor(n.name+" says "+text, func() bool { return strings.Contains(n.log(), text) })
}

// flowing waits until more lines are at the sink than there are now.
func (h *hand) flowing() {
	h.t.Helper()
	size := func() int64 {
		info, err := os.Stat(h.path("out.txt"))
		if err != nil {
			return 0
		}
		return info.Size()
	}
	before := size()
	h.waitFor("lines at the sink", func() bool { return size() > before })
}

// finish waits for the end of the run and checks that each of n lines arrived, once.
func (h *hand) finish(n int) api.Status {
	h.t.Helper()
	st := h.until("the end of the run", runEnded)
	lines, again := linesOf(h.t, h.path("out.txt"))
	h.t.Logf("%d of %d lines arrived, %d more than once", lines, n, again)
	// A line may say which worker it went by. Its first result wins.
	if lines != n || again > 0 {
		h.t.Errorf("%d of %d lines arrived, %d more than once", lines, n, again)
	}
	return st
}

func runEnded(st api.Status) bool {
	return len(st.Pipelines) == 1 && st.Pipelines[0].State == "finished"
}

func votes(n int) func(api.Status) bool {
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

// startVotersFirst starts nodes, and all but the first three only when these vote. A vote would stay with a node that was there sooner.
func (h *hand) startVotersFirst(nodes []*started) {
	h.t.Helper()
	for i, n := range nodes {
		if i == 3 {
			h.until("the first three voters", votes(3))
		}
		n.start()
	}
}

// spareVoters reports whether there are three voters, and none of them is the only node of its role.
func spareVoters(st api.Status) bool {
	for _, n := range st.Nodes {
		same := func(o api.Node) bool { return o.ID != n.ID && slices.Equal(o.Roles, n.Roles) }
		if n.Voter && len(n.Roles) > 0 && !slices.ContainsFunc(st.Nodes, same) {
			return false
		}
	}
	return votes(3)(st) && allAnswered(st)
}

const tended = `
pipeline: tended
graph: in -> work -> out
roles:
  in:   %s
  work: {exec: [perl, -pe, 'BEGIN { $| = 1 } s/$/ $ENV{WEIR_NODE}/'], mode: line, nodes: 2}
  out:  {sink: {file: out.txt}}
`

// TestLeaderKilledAgainAndAgain kills -9 whoever leads while records flow, and starts it again
// with its data dir: nothing is lost, and another leads soon.
func TestLeaderKilledAgainAndAgain(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	const rate, down, up = 400, 5 * time.Second, 2 * time.Second
	h := newHand(t, fmt.Sprintf(tended, counter(rate)), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "out=out")
	h.startVotersFirst(h.nodes)
	h.flowing()
	var gaps []time.Duration
	for range *leaderKills {
		leader := h.place(h.until("three voters", spareVoters).Leader)
		killed := time.Now()
		h.kill(leader)
		after := func(e api.Election) bool { return e.CommittedMS >= killed.UnixMilli() }
		st := h.until("another leader", func(st api.Status) bool { return st.Quorum && slices.ContainsFunc(st.Elections, after) })
		gaps = append(gaps, time.UnixMilli(st.Elections[slices.IndexFunc(st.Elections, after)].CommittedMS).Sub(killed))
		led := time.Now()
		h.flowing()
		tier.AtMost(t, "the next line", time.Since(led), 2*time.Second)
		time.Sleep(time.Until(killed.Add(down))) // it is missed for that long
		leader.start()
		time.Sleep(up) // and back for that long before the next one dies
	}
	h.finish(endCounter(t, h.dir))
	slices.Sort(gaps)
	t.Logf("kill -9 to the next leader's first commit, %d times: p50 %v, p99 %v; %v", len(gaps), gaps[len(gaps)/2], gaps[len(gaps)-1], gaps)
	tier.AtMost(t, "the slowest election", gaps[len(gaps)-1], 2*time.Second)
}

// TestAllKilledAtOnce kills -9 every process and starts them in another order, at other addresses.
func TestAllKilledAtOnce(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	const lines, rate = 10_000, 1000
	h := newHand(t, fmt.Sprintf(tended, generator(lines, rate)), "v1", "v2", "v3", "in=in", "w1=work", "w2=work", "out=out")
	h.startVotersFirst(h.nodes)
	before := h.until("three voters and lines", func(st api.Status) bool {
		return spareVoters(st) && len(st.Nodes) == 7 && len(st.Pipelines) == 1 && st.Pipelines[0].LinesOut > 100
	})
	h.kill(h.nodes...)
	info, err := os.Stat(h.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	h.newPorts()
	first := h.place("w2")
	first.start()
	first.says(`msg="waiting for a leader, whom a majority of the voters elects" node=w2`)
	for _, name := range []string{"out", "v3", "in", "v1", "w1", "v2"} {
		h.place(name).start()
		time.Sleep(200 * time.Millisecond) // so that they start one after the other
	}
	last := time.Now()
	h.flowing()
	t.Logf("figure: lines at the sink after the last voter's start: %v", time.Since(last))
	after := h.until("all nodes", func(st api.Status) bool { return votes(3)(st) && len(st.Nodes) == 7 })
	if after.Cluster != before.Cluster || !slices.Equal(after.Voters, before.Voters) || after.Term <= before.Term || after.Epoch < before.Epoch {
		t.Errorf("came back as %+v, was %+v", after, before)
	}
	if now, err := os.Stat(h.path("out.txt")); err != nil {
		t.Error(err)
	} else if now.Size() < info.Size() {
		t.Errorf("the sink's file was emptied: it had %d bytes and has %d", info.Size(), now.Size())
	}
	h.finish(lines)
}

// TestWorkerJoinsWithoutALeader starts a worker while the quorum is gone: it gets records as soon
// as there is a leader.
func TestWorkerJoinsWithoutALeader(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, fmt.Sprintf(tended, counter(300)), "v1", "v2", "v3", "in=in", "w1=work", "out=out", "late=work")
	late := h.place("late")
	h.startVotersFirst(h.nodes[:6])
	h.until("three voters", spareVoters)
	h.flowing()
	dead := h.nodes[:2]
	h.kill(dead...)
	late.seeds = []*started{h.place("in")}
	h.until("no quorum", func(st api.Status) bool { return !st.Quorum })
	late.start()
	late.says(`serves="nothing yet"`)
	served := func() bool {
		b, err := os.ReadFile(h.path("out.txt"))
		if err != nil {
			t.Fatal(err)
		}
		return bytes.Contains(b, []byte(" late\n"))
	}
	if served() {
		t.Fatal("it got records without a leader to admit it")
	}
	h.flowing() // the others go on meanwhile
	dead[0].start()
	h.until("a quorum", func(st api.Status) bool { return st.Quorum })
	led := time.Now()
	h.waitFor("records at the late worker", served)
	t.Logf("records at the late worker %v after a leader was seen", time.Since(led))
}

// TestLeaderTerminated ends the leader's process in good order: another leads before it is gone,
// and a fourth node gets its vote.
func TestLeaderTerminated(t *testing.T) {
	tier.In(t, tier.E2E)
	h := newHand(t, fmt.Sprintf(tended, counter(300)), "v1", "v2", "v3", "v4", "in=in", "w1=work", "w2=work", "out=out")
	h.startVotersFirst(h.nodes)
	h.flowing()
	st := h.until("all nodes, and three voters", func(st api.Status) bool { return spareVoters(st) && len(st.Nodes) == len(h.nodes) })
	leader := h.place(st.Leader)
	leader.leave()
	ended := time.Now()
	after := h.until("another leader, three voters", func(now api.Status) bool {
		return votes(3)(now) && now.Term > st.Term && !slices.Contains(now.Voters, st.Leader)
	})
	took := ended.Sub(time.UnixMilli(after.Elections[len(after.Elections)-1].CommittedMS))
	t.Logf("another led %v before the end; voters %v, then %v", took, st.Voters, after.Voters)
	if took < 0 || after.Term != st.Term+1 {
		t.Errorf("leadership moved %v after the process was gone, %d terms later", -took, after.Term-st.Term)
	}
}
