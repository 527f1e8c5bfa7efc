package cli

import (
	"flag"
	"fmt"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

// zombie is how long TestZombieTap stops a process, and takeover how long the others wait.
var (
	zombie   = flag.Duration("zombie", tier.Size(4*time.Second, 30*time.Second), "how long the node that reads is stopped")
	takeover = flag.Duration("takeover", tier.Size(time.Second, 10*time.Second), "how long the others wait for it")
)

const shared = `
pipeline: shared
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt}, records: line, nodes: 2, shared: true, takeover: %s}
  work: {exec: [perl, -ne, '$| = 1; select(undef, undef, undef, 0.0005); print'], mode: line, procs: 2}
  out:  {sink: {file: out.txt}}
`

// TestZombieTap stops the process that reads a shared file: another node takes over, and what the first
// still says when it goes on is refused.
func TestZombieTap(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	lines := int((*zombie + *takeover + 4*time.Second).Seconds() * 3000)
	h := newHand(t, fmt.Sprintf(shared, *takeover), "v1", "a=in", "b=in", "work=work", "out=out")
	writeNumbers(t, h.path("in.txt"), lines)
	for _, n := range h.nodes {
		n.start()
	}
	h.flowing()
	reads := func(by string) func(api.Status) bool {
		return func(st api.Status) bool {
			return len(st.Pipelines) == 1 && len(st.Pipelines[0].Taps) == 1 && st.Pipelines[0].Taps[0].Node == by
		}
	}
	first, second := h.place("a"), h.place("b")
	if st := h.until("who reads", func(st api.Status) bool { return reads("a")(st) || reads("b")(st) }); reads("b")(st) {
		first, second = second, first
	}
	h.until("both nodes of the role", func(st api.Status) bool { return len(st.Nodes) == 5 })
	h.awaitCheckpoint(0)
	stopped := time.Now()
	if err := first.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	places := h.nodes // the one that stands still does not answer
	h.nodes = []*started{h.place("v1"), second, h.place("work"), h.place("out")}
	h.until("another node reads", reads(second.name))
	t.Logf("%s reads %v after %s was stopped", second.name, time.Since(stopped), first.name)
	tier.AtMost(t, "the takeover", time.Since(stopped), *takeover+10*time.Second)
	if early := time.Since(stopped) < *takeover; early {
		t.Error("it did not wait for the first")
	}
	h.flowing()
	time.Sleep(time.Until(stopped.Add(*zombie)))
	if err := first.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	h.nodes = places
	first.says("a partition is read by another node")
	h.finish(lines)
	checkOnce(t, h)
}
