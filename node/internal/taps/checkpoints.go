package taps

import (
	"sync"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/node/internal/checkpoint"
	"weir/stream/wire"
)

// runCheckpoints queues the checkpoints of one partitionRun. Some readers supply an interim read history with them, which
// covers the input that is acked so far.
type runCheckpoints struct {
	proposer *checkpoint.Proposer
	reader   connector.ReaderCapabilities

	mu   sync.Mutex // held until a checkpoint is queued, so that an older history cannot replace a newer one
	last state.Checkpoint
}

// advance queues the checkpoint of a new low-water mark.
func (c *runCheckpoints) advance(mark wire.LowWater) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last.Next, c.last.Position = mark.Next, mark.Position
	c.proposer.Add(c.withHistoryLocked())
}

// queueDelayedHistory repeats the last checkpoint if the reader has not supplied its current history yet.
func (c *runCheckpoints) queueDelayedHistory() {
	if c.reader.ExpediteInterim == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reader.ExpediteInterim()
	if checkpoint := c.withHistoryLocked(); len(checkpoint.ReadHistory) > 0 {
		c.proposer.Add(checkpoint)
	}
}

func (c *runCheckpoints) withHistoryLocked() state.Checkpoint {
	checkpoint := c.last
	if c.reader.Interim != nil {
		history := c.reader.Interim()
		checkpoint.ReadHistory = history[:min(len(history), state.ReadHistoryBytesMax)]
	}
	return checkpoint
}
