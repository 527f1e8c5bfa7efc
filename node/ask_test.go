package node

import (
	"errors"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/peers"
	"weir/node/report"
	"weir/topology"
)

// One node asks another: what it knows, and what it does not.
func TestAsk(t *testing.T) {
	inCluster(t, "a -> b", func(t *testing.T, c *cluster) {
		a, _ := c.add(Role{Name: "a", Tap: numbered{1}})
		b, _ := c.add(Role{Name: "b", Sink: newCollect()})
		c.until("both are there", func(st api.Status) bool { return len(st.Nodes) == 2 && finished(st) })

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

// A question that is longer than any answer is refused, and the next one is answered. It has some 90 MB.
func TestAskTooMuch(t *testing.T) {
	tier.In(t, tier.E2E)
	inCluster(t, "a -> b", func(t *testing.T, c *cluster) {
		a, _ := c.add(Role{Name: "a", Tap: numbered{1}})
		b, _ := c.add(Role{Name: "b", Sink: newCollect()})
		c.until("both are there", func(st api.Status) bool { return len(st.Nodes) == 2 && finished(st) })
		long := strings.Repeat("x", topology.RecordBytesCeiling/3*4+1<<20)
		if _, err := peers.AskOne[report.Node](c.ctx, a.peers, b.ID(), "status", long); err == nil {
			t.Error("a question longer than any was answered")
		}
		if _, err := peers.AskOne[report.Node](c.ctx, a.peers, b.ID(), "status", struct{}{}); err != nil {
			t.Errorf("the next question: %v", err)
		}
	})
}
