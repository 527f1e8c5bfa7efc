package runner

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
)

// checkpointsEvery is the least time between two proposals of checkpoints.
const checkpointsEvery = time.Second

// batchLedgersMax is how many bytes the ledgers of several checkpoints may have in one command, beside their names and positions.
const batchLedgersMax = 128 << 10

// checkpoints brings the checkpoints of this node's taps to the log. It keeps only the newest of each partition, and waits while
// nobody leads. Its methods may be called concurrently.
type checkpoints struct {
	log     *slog.Logger
	propose func(context.Context, consensus.Command) error
	kept    *positions // It gets each checkpoint too, and may be nil.

	some  chan struct{}      // a flag: newest is not empty
	last  chan struct{}      // a flag: a partition is read to its end, so run does not wait
	flush chan chan struct{} // run proposes all of newest, and then closes the channel that it got

	mu     sync.Mutex
	newest map[checkpointKey]consensus.Checkpoint // not yet in the log; one for each partition at most
	taken  map[checkpointKey]consensus.Checkpoint // the last ones that the log took
}

type checkpointKey struct{ pipeline, role, partition string }

func newCheckpoints(propose func(context.Context, consensus.Command) error, log *slog.Logger) *checkpoints {
	return &checkpoints{
		log: log, propose: propose, some: make(chan struct{}, 1), last: make(chan struct{}, 1), flush: make(chan chan struct{}),
		newest: make(map[checkpointKey]consensus.Checkpoint), taken: make(map[checkpointKey]consensus.Checkpoint),
	}
}

func checkpointOf(key Key, c consensus.Claim, next uint64, position []byte) consensus.Checkpoint {
	return consensus.Checkpoint{
		Pipeline: key.Pipeline, Role: key.Role, Partition: c.Partition, Claim: c.Number, Gen: c.Gen, Next: next, Position: position,
	}
}

// add takes a checkpoint. It does not block.
func (cs *checkpoints) add(x consensus.Checkpoint) {
	cs.kept.note(x)
	cs.mu.Lock()
	cs.newest[checkpointKey{x.Pipeline, x.Role, x.Partition}] = cs.mergedLocked(x)
	cs.mu.Unlock()
	wait.Notify(cs.some)
	if x.Done {
		wait.Notify(cs.last)
	}
}

// mergedLocked returns x, or what newest has beyond it in the same claim and generation.
func (cs *checkpoints) mergedLocked(x consensus.Checkpoint) consensus.Checkpoint {
	old, ok := cs.newest[checkpointKey{x.Pipeline, x.Role, x.Partition}]
	if !ok || old.Claim != x.Claim || old.Gen != x.Gen {
		return x
	}
	if old.Next > x.Next {
		x.Next, x.Position = old.Next, old.Position
	}
	if x.Done = x.Done || old.Done; len(x.Ledger) == 0 {
		x.Ledger = old.Ledger
	}
	return x
}

// restore puts checkpoints back that the log did not take, unless another claim or generation has followed.
func (cs *checkpoints) restore(batch []consensus.Checkpoint) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, x := range batch {
		key := checkpointKey{x.Pipeline, x.Role, x.Partition}
		if newer, ok := cs.newest[key]; !ok || newer.Claim == x.Claim && newer.Gen == x.Gen {
			cs.newest[key] = cs.mergedLocked(x)
		}
	}
	wait.Notify(cs.some)
}

// run proposes checkpoints until ctx is done.
func (cs *checkpoints) run(ctx context.Context) {
	for {
		var flushed chan struct{}
		select {
		case <-cs.some:
		case flushed = <-cs.flush:
		case <-ctx.Done():
			return
		}
		cs.send(ctx)
		if flushed != nil {
			close(flushed)
			continue
		}
		select {
		case <-time.After(checkpointsEvery):
		case <-cs.last:
		case flushed = <-cs.flush:
			cs.send(ctx)
			close(flushed)
		case <-ctx.Done():
		}
	}
}

// send proposes all of newest, and keeps the checkpoints that the log does not take.
func (cs *checkpoints) send(ctx context.Context) {
	if err := cs.kept.save(); err != nil {
		cs.log.Warn("positions not saved, trying again", "err", err)
	}
	cs.mu.Lock()
	all := slices.Collect(maps.Values(cs.newest))
	clear(cs.newest)
	cs.mu.Unlock()
	for _, batch := range batches(all) {
		if err := cs.propose(ctx, consensus.Checkpoints(batch...)); err != nil {
			cs.log.Debug("checkpoints not proposed, trying again", "err", err)
			cs.restore(batch)
			continue
		}
		cs.mu.Lock()
		for _, x := range batch {
			cs.taken[checkpointKey{x.Pipeline, x.Role, x.Partition}] = x
		}
		cs.mu.Unlock()
	}
}

// batches divides checkpoints so that each part fits into a command.
func batches(all []consensus.Checkpoint) (parts [][]consensus.Checkpoint) {
	for len(all) > 0 {
		n, bytes := 1, len(all[0].Ledger)
		for ; n < min(len(all), consensus.CheckpointsMax); n++ {
			if bytes += len(all[n].Ledger); bytes > batchLedgersMax {
				break
			}
		}
		parts, all = append(parts, all[:n]), all[n:]
	}
	return parts
}

// logged returns the last checkpoint of a claim that the log took; zero: there is none. The State of a node without a vote lacks it.
func (cs *checkpoints) logged(key Key, c consensus.Claim) consensus.Checkpoint {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if x := cs.taken[checkpointKey{key.Pipeline, key.Role, c.Partition}]; x.Claim == c.Number && x.Gen == c.Gen {
		return x
	}
	return consensus.Checkpoint{}
}

// forget drops what resend would propose for a removed pipeline.
func (cs *checkpoints) forget(pipeline string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	maps.DeleteFunc(cs.taken, func(key checkpointKey, _ consensus.Checkpoint) bool { return key.pipeline == pipeline })
}

// resend proposes the last checkpoints once more, since a new log may lack them.
func (cs *checkpoints) resend() {
	cs.mu.Lock()
	taken := slices.Collect(maps.Values(cs.taken))
	cs.mu.Unlock()
	cs.restore(taken)
}

// save proposes all of newest now, and waits for that until ctx is done.
func (cs *checkpoints) save(ctx context.Context) {
	flushed := make(chan struct{})
	select {
	case cs.flush <- flushed:
		select {
		case <-flushed:
		case <-ctx.Done():
		}
	case <-ctx.Done():
	}
}
