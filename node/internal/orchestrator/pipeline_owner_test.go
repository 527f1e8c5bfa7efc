package orchestrator

import (
	"testing"
	"time"

	"weir/topology"
)

func TestClientNodeWithoutPipelineIsNotPromoted(t *testing.T) {
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		caller := liveMember("caller")
		caller.Tags = []string{topology.TagCaller}
		b.setMembers(liveMember("a"), liveMember("b"), caller)
		time.Sleep(time.Minute)
		b.expect(t, "admit [a]", "admit [b caller]")

		b.setMembers(liveMember("c"))
		time.Sleep(time.Minute)
		b.expect(t, "admit [c]", "add [b c]")
	})
}
