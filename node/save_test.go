package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
)

// A running node saves the cluster state at most once a second, so it must save it again when it stops.
func TestNodeSavesStateOnShutdown(t *testing.T) {
	cfg := dataDirConfig(t.TempDir(), 1)
	cfg.Roles = nil
	start := func(t *testing.T) *Node {
		cfg.Conn = newBlackholeConn()
		n, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	run := func(t *testing.T, n *Node, meanwhile func()) {
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- n.Run(ctx) }() // stopped by cancel
		time.Sleep(5 * time.Second)
		meanwhile()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		n := start(t)
		run(t, n, func() {
			for _, c := range []state.Command{state.Create(newTestPipeline(t, "tap -> sink")), state.Checkpoints()} {
				if err := n.consensus.Propose(t.Context(), c); err != nil {
					t.Error(err)
				}
			}
		})
		want := n.consensus.State()
		n = start(t)
		if got := n.consensus.State(); got.Index != want.Index || len(got.Pipelines) != 1 {
			t.Errorf("it starts with index %d and %d pipelines, want %d and 1", got.Index, len(got.Pipelines), want.Index)
		}
		run(t, n, func() {})
	})
}
