package node

import (
	"errors"
	"strings"
	"testing"
	"time"

	"weir/internal/record/docbuffer"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/node/internal/report"
)

// A node can call a peer, all peers and itself. A call with an unknown name, or to an unknown node, fails.
func TestPeerCalls(t *testing.T) {
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		a, _ := c.addNode(Role{Name: "a", Tap: numberedTap{1}})
		b, _ := c.addNode(Role{Name: "b", Sink: newCountingSink()})
		c.waitFor("both are there", func(st api.Status) bool { return len(st.Nodes) == 2 && isFinished(st) })

		r, err := peers.AskOne[report.Node](c.ctx, a.peers, b.ID(), "status", struct{}{})
		if err != nil || r.ID != b.ID() {
			t.Errorf("status of %s: %v, %v", b.ID(), r.ID, err)
		}
		_, err = peers.AskOne[report.Node](c.ctx, a.peers, b.ID(), "no/such", struct{}{})
		if refused, ok := errors.AsType[*api.Error](err); !ok || !strings.Contains(refused.Text, `knows no call "no/such"`) {
			t.Errorf("an unknown call: %v", err)
		}
		if _, err = peers.AskOne[report.Node](c.ctx, a.peers, "nobody", "status", struct{}{}); err == nil {
			t.Error("nobody answered")
		}
		outs, silent := peers.AskAll[report.Node](c.ctx, a.peers, a.peers.Roster(), "status", struct{}{}, 10*time.Second)
		if len(outs) != 2 || len(silent) != 0 || outs[a.ID()].ID != a.ID() {
			t.Errorf("asked all: %d answers, silent %v", len(outs), silent)
		}
		if _, err := peers.AskOne[report.Node](c.ctx, a.peers, a.ID(), "status", struct{}{}); err != nil {
			t.Errorf("a node asks itself: %v", err)
		}
	})
}

// A request above the size limit, about 90 MB, is rejected, and the next request is served.
func TestOversizedPeerCallIsRejected(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		a, _ := c.addNode(Role{Name: "a", Tap: numberedTap{1}})
		b, _ := c.addNode(Role{Name: "b", Sink: newCountingSink()})
		c.waitFor("both are there", func(st api.Status) bool { return len(st.Nodes) == 2 && isFinished(st) })
		long := strings.Repeat("x", docbuffer.MaxRecordBytes/3*4+1<<20)
		if _, err := peers.AskOne[report.Node](c.ctx, a.peers, b.ID(), "status", long); err == nil {
			t.Error("a question longer than any was answered")
		}
		if _, err := peers.AskOne[report.Node](c.ctx, a.peers, b.ID(), "status", struct{}{}); err != nil {
			t.Errorf("the next question: %v", err)
		}
	})
}
