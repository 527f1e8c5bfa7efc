package systemtest

import (
	"flag"
	"fmt"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

// zombieDuration is how long TestZombieTap suspends the reader, and takeoverDelay is how long the other nodes wait for
// it.
var (
	zombieDuration = flag.Duration("zombie", tier.Size(4*time.Second, 30*time.Second), "how long the node that reads is stopped")
	takeoverDelay  = flag.Duration("takeover", tier.Size(time.Second, 10*time.Second), "how long the others wait for it")
)

const sharedTapPipeline = `
pipeline: shared
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt}, records: line, nodes: 2, shared: true, takeover: %s}
  work: {exec: [perl, -ne, '$| = 1; select(undef, undef, undef, 0.0005); print'], mode: line, procs: 2}
  out:  {sink: {file: out.txt}}
`

// TestZombieTap suspends the process that reads a shared file, so that another node takes over. When the first process
// resumes, it must be fenced off.
func TestZombieTap(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	lines := int((*zombieDuration + *takeoverDelay + 4*time.Second).Seconds() * 3000)
	tc := newTestCluster(t, fmt.Sprintf(sharedTapPipeline, *takeoverDelay), "v1", "a=in", "b=in", "work=work", "out=out")
	writeNumbers(t, tc.path("in.txt"), lines)
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitOutput()
	reads := func(by string) func(api.Status) bool {
		return func(st api.Status) bool {
			return len(st.Pipelines) == 1 && len(st.Pipelines[0].Taps) == 1 && st.Pipelines[0].Taps[0].Node == by
		}
	}
	first, second := tc.node("a"), tc.node("b")
	if st := tc.awaitStatus("who reads", func(st api.Status) bool { return reads("a")(st) || reads("b")(st) }); reads("b")(st) {
		first, second = second, first
	}
	tc.awaitStatus("both nodes of the role", func(st api.Status) bool { return len(st.Nodes) == 5 })
	tc.awaitCheckpoint(0)
	stopped := time.Now()
	if err := first.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	allNodes := tc.nodes // Do not poll the suspended node.
	tc.nodes = []*testNode{tc.node("v1"), second, tc.node("work"), tc.node("out")}
	tc.awaitStatus("another node reads", reads(second.name))
	t.Logf("%s reads %v after %s was stopped", second.name, time.Since(stopped), first.name)
	tier.AtMost(t, "the takeover", time.Since(stopped), *takeoverDelay+10*time.Second)
	if early := time.Since(stopped) < *takeoverDelay; early {
		t.Error("it did not wait for the first")
	}
	tc.awaitOutput()
	time.Sleep(time.Until(stopped.Add(*zombieDuration)))
	if err := first.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	tc.nodes = allNodes
	first.awaitLog("a partition is read by another node")
	tc.finishAndCheck(lines)
	checkNoDuplicates(t, tc)
}
