// Package checkpoint stores how far the partitions of a node's taps are acked. A checkpoint is like a committed offset in
// Kafka.
//
// A [Proposer] collects the checkpoints of all taps, and writes them to the Raft log in batches. A command whose pipeline
// the cluster deletes when it exits also keeps them in a [File], from which its next run restores them.
package checkpoint

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/stream/wire"
)

// checkpointInterval is the minimum time between two routine proposals of checkpoints.
const checkpointInterval = time.Second

// maxBatchHistoryBytes limits the total size of the read histories in a command with several checkpoints. Names and
// positions are not counted.
const maxBatchHistoryBytes = 128 << 10

// Proposer writes the checkpoints of this node's taps to the Raft log.
//
// Taps produce checkpoints far faster than the log should take them. The proposer therefore keeps only the newest one
// of each partition, and proposes them in batches once per checkpointInterval. While there is no leader, they stay
// pending. Its methods may be called concurrently.
type Proposer struct {
	log     *slog.Logger
	propose func(context.Context, state.Command) error
	// positionFile also saves the checkpoints on the local disk, for a command such as "weir run --join", whose pipeline
	// the cluster deletes when the command exits. It is nil on other nodes, and its methods then do nothing.
	positionFile *File

	checkpointAdded chan struct{}  // signals that pending is not empty
	partitionDone   chan struct{}  // signals that a partition has finished, so Run skips its pause
	flushRequests   chan chan bool // Run proposes all of pending, then reports on the channel whether that succeeded

	mu        sync.Mutex
	pending   map[checkpointKey]state.Checkpoint // not yet in the log; protected by mu
	proposing []state.Checkpoint                 // taken from pending, and on their way to the log; protected by mu
	committed map[checkpointKey]state.Checkpoint // the last ones that the log accepted; protected by mu
}

type checkpointKey struct{ pipeline, role, partition string }

// NewProposer returns a Proposer that writes to the log with propose. file may be nil.
func NewProposer(propose func(context.Context, state.Command) error, file *File, log *slog.Logger) *Proposer {
	return &Proposer{
		log: log, propose: propose, positionFile: file,
		checkpointAdded: make(chan struct{}, 1), partitionDone: make(chan struct{}, 1), flushRequests: make(chan chan bool),
		pending: make(map[checkpointKey]state.Checkpoint), committed: make(map[checkpointKey]state.Checkpoint),
	}
}

// Of returns the checkpoint of the partition that is read under claim c. key names the tap and its pipeline,
// and next is the sequence number of the first unacked record.
func Of(key roleconfig.Key, c state.Claim, next uint64, position []byte) state.Checkpoint {
	return state.Checkpoint{
		Pipeline: key.Pipeline, Role: key.Role, Partition: c.Partition, Claim: c.Number, Gen: c.Gen, Next: next, Position: position,
	}
}

// Add queues a checkpoint for the next proposal. It does not block.
func (p *Proposer) Add(cp state.Checkpoint) {
	p.positionFile.RecordCheckpoint(cp)
	p.mu.Lock()
	p.pending[checkpointKey{cp.Pipeline, cp.Role, cp.Partition}] = p.mergeWithPendingLocked(cp)
	p.mu.Unlock()
	wait.Notify(p.checkpointAdded)
	if cp.Done { // The partition was read to its end.
		wait.Notify(p.partitionDone)
	}
}

// mergeWithPendingLocked returns cp combined with the pending checkpoint of the same partition, claim and generation,
// so that no progress is lost.
func (p *Proposer) mergeWithPendingLocked(cp state.Checkpoint) state.Checkpoint {
	old, ok := p.pending[checkpointKey{cp.Pipeline, cp.Role, cp.Partition}]
	if !ok || old.Claim != cp.Claim || old.Gen != cp.Gen {
		return cp
	}
	if old.Next > cp.Next {
		cp.Next, cp.Position = old.Next, old.Position
	}
	if cp.Done = cp.Done || old.Done; len(cp.ReadHistory) == 0 {
		cp.ReadHistory = old.ReadHistory
	}
	return cp
}

// requeue makes checkpoints pending again, except where one of another claim or generation has been added since.
func (p *Proposer) requeue(batch []state.Checkpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, cp := range batch {
		key := checkpointKey{cp.Pipeline, cp.Role, cp.Partition}
		if newer, ok := p.pending[key]; !ok || newer.Claim == cp.Claim && newer.Gen == cp.Gen {
			if len(newer.ReadHistory) > 0 {
				cp.ReadHistory = newer.ReadHistory
			}
			p.pending[key] = p.mergeWithPendingLocked(cp)
		}
	}
	wait.Notify(p.checkpointAdded)
}

// Run proposes checkpoints until ctx is done.
func (p *Proposer) Run(ctx context.Context) {
	for {
		var flushed chan bool
		select {
		case <-p.checkpointAdded:
		case flushed = <-p.flushRequests:
		case <-ctx.Done():
			return
		}
		accepted := p.proposePending(ctx)
		if flushed != nil {
			flushed <- accepted
			continue
		}
		select {
		case <-time.After(checkpointInterval):
		case <-p.partitionDone:
		case flushed = <-p.flushRequests:
			flushed <- p.proposePending(ctx)
		case <-ctx.Done():
		}
	}
}

// proposePending proposes all pending checkpoints, and requeues those that the log does not accept.
func (p *Proposer) proposePending(ctx context.Context) (allAccepted bool) {
	if err := p.positionFile.Save(); err != nil {
		p.log.Warn("positions not saved, trying again", "err", err)
	}
	p.mu.Lock()
	all := slices.Collect(maps.Values(p.pending))
	p.proposing = all
	clear(p.pending)
	p.mu.Unlock()
	allAccepted = true
	for _, batch := range splitIntoBatches(all) {
		if err := p.propose(ctx, state.Checkpoints(batch...)); err != nil {
			p.log.Debug("checkpoints not proposed, trying again", "err", err)
			p.requeue(batch)
			allAccepted = false
			continue
		}
		p.mu.Lock()
		for _, cp := range batch {
			p.committed[checkpointKey{cp.Pipeline, cp.Role, cp.Partition}] = cp
		}
		p.mu.Unlock()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.proposing = nil
	return allAccepted
}

// HasUncommitted reports whether a role has queued a checkpoint that the log has not accepted yet.
func (p *Proposer) HasUncommitted(key roleconfig.Key) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := slices.AppendSeq(slices.Clip(p.proposing), maps.Values(p.pending))
	return slices.ContainsFunc(all, func(cp state.Checkpoint) bool { return key == roleconfig.Key{Pipeline: cp.Pipeline, Role: cp.Role} })
}

// splitIntoBatches groups checkpoints so that each batch fits into one Raft command.
func splitIntoBatches(all []state.Checkpoint) (batches [][]state.Checkpoint) {
	for len(all) > 0 {
		n, bytes := 1, len(all[0].ReadHistory)
		for ; n < min(len(all), state.CheckpointsMax); n++ {
			if bytes += len(all[n].ReadHistory); bytes > maxBatchHistoryBytes {
				break
			}
		}
		batches, all = append(batches, all[:n]), all[n:]
	}
	return batches
}

// LastCommitted returns the last checkpoint that the log accepted under a claim, or the zero value if there is none.
// Callers cannot read it from the cluster state. To save traffic, the log entries with routine checkpoints are not sent
// to non-voting nodes, so the state of such a node has outdated checkpoints.
func (p *Proposer) LastCommitted(key roleconfig.Key, c state.Claim) state.Checkpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	if cp := p.committed[checkpointKey{key.Pipeline, key.Role, c.Partition}]; cp.Claim == c.Number && cp.Gen == c.Gen {
		return cp
	}
	return state.Checkpoint{}
}

// DropPipeline keeps ResendCommitted from proposing the checkpoints of a removed pipeline.
func (p *Proposer) DropPipeline(pipeline string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.committed, func(key checkpointKey, _ state.Checkpoint) bool { return key.pipeline == pipeline })
}

// ResendCommitted proposes the last accepted checkpoints again. It is needed after the cluster has lost its quorum and
// started a new log from a surviving node's state, which may lack them.
func (p *Proposer) ResendCommitted() {
	p.mu.Lock()
	committed := slices.Collect(maps.Values(p.committed))
	p.mu.Unlock()
	p.requeue(committed)
}

// Flush makes the run loop propose all pending checkpoints immediately, and waits for that attempt or until ctx is done.
func (p *Proposer) Flush(ctx context.Context) (allAccepted bool) {
	flushed := make(chan bool, 1) // buffered, because flush may have returned
	select {
	case p.flushRequests <- flushed:
		select {
		case allAccepted = <-flushed:
		case <-ctx.Done():
		}
	case <-ctx.Done():
	}
	return allAccepted
}

// Newest returns the highest low-water mark of the claim's generation. The candidates are the claim's own
// checkpoint and the given marks.
func Newest(c state.Claim, marks ...wire.LowWater) wire.LowWater {
	best := wire.LowWater{Gen: c.Gen, Next: c.Next, Position: c.Position}
	for _, m := range marks {
		if m.Gen == c.Gen && m.Next > best.Next && len(m.Position) > 0 {
			best = m
		}
	}
	return best
}

// RandomGeneration returns a random generation ID, which is unique in practice.
func RandomGeneration() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}
