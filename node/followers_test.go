package node

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/cluster/logbuffer"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/internal/peers"
)

// Followers on several nodes are served up to the limit, and rejected beyond it. Meanwhile the cluster keeps
// responding and committing log entries.
func TestFollowersDoNotStarveOtherCalls(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		const nodes, each, served = 3, 150, 128
		book := logbuffer.New(slog.DiscardHandler)
		slog.New(book).Info("hello", "role", "a")
		first, _ := c.addNode(Role{Name: "a", Tap: numberedTap{0}}, func(cfg *Config) { cfg.LogBuffer = book })
		for range nodes - 1 {
			c.addNode(Role{Name: "b", Sink: newCountingSink()})
		}
		c.waitFor("all vote", func(st api.Status) bool { return len(st.VotersThere) == nodes && isFinished(st) })
		ctx, stop := context.WithCancel(t.Context())
		var followers sync.WaitGroup
		defer followers.Wait()
		defer stop()
		var heard, refused atomic.Int64
		for _, n := range c.nodes {
			for range each {
				followers.Go(func() { // stopped by stop
					query := json.RawMessage(`{"role": "a", "last": 1, "follow": true}`)
					err := peers.Follow(ctx, n.peers, "logs", query, true, func(lines []api.LogLine, _ uint64) error {
						heard.Add(int64(len(lines)))
						return nil
					})
					if e, ok := errors.AsType[*api.Error](err); ok && e.Exit == 75 {
						refused.Add(1)
					}
				})
			}
		}
		time.Sleep(3 * time.Second) // virtual time
		if heard.Load() != nodes*served || refused.Load() != nodes*(each-served) {
			t.Errorf("%d followers have the line, %d are refused", heard.Load(), refused.Load())
		}
		for i, n := range c.nodes {
			time.Sleep(time.Second) // virtual time, in which the node sees the previous proposal
			if err := n.Pause(t.Context(), "p", i%2 == 1); err != nil {
				t.Errorf("a proposal of %s: %v", n.ID(), err)
			}
			if _, answered := n.Reports(t.Context(), n.peers.Roster())[first.ID()]; !answered {
				t.Errorf("%s gets no report", n.ID())
			}
		}
	})
}
