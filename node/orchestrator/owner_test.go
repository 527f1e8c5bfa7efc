package orchestrator

import (
	"testing"
	"time"

	"weir/topology"
)

func TestCallerGetsNoVoteBeforeItHasAPipeline(t *testing.T) {
	onBench(t, func(t *testing.T, b *bench) {
		caller := up("caller")
		caller.Tags = []string{topology.TagCaller}
		b.set(up("a"), up("b"), caller)
		time.Sleep(time.Minute)
		b.expect(t, "admit [a]", "admit [b caller]")

		b.set(up("c"))
		time.Sleep(time.Minute)
		b.expect(t, "admit [c]", "add [b c]")
	})
}
