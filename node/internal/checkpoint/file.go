package checkpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/atomicfile"
	"weir/internal/base/wait"
	"weir/internal/cluster/positionfile"
	"weir/internal/failure/exitcode"
	"weir/internal/roleconfig"
	"weir/node/internal/membership"
	"weir/topology"
)

// A command such as "weir run --join" starts a temporary node, and adds its own pipeline to a cluster. The cluster deletes
// that pipeline, including its checkpoints, when the command exits. So that the command can resume later, its node also
// stores two things in a file in its data directory, if it has one:
//
//   - The pipeline's claims. Each includes the checkpoint of its partition.
//   - The list of output files that the sinks have opened, to which a later run must append.
//
// Before its roles start, the node proposes the file's content to the Raft log of whichever cluster it has joined.
//
// A node of "weir run" or "weir up" finds such a file if it takes over from another subcommand. Its Raft log is durable, so
// it deletes the file once it has proposed it, and never writes one.

// leaderRetryDelay is the pause between two proposals while there is no leader.
const leaderRetryDelay = 100 * time.Millisecond

type partitionKey struct{ role, partition string }

// File maintains the file of a command's temporary node. Its methods may be called concurrently. Restore,
// RecordCheckpoint and Save do nothing on a nil receiver.
type File struct {
	path, pipeline string
	raft           *consensus.Consensus
	self           topology.Node

	restoreOnce sync.Once
	restoreErr  error

	writeMu sync.Mutex // held while the file is written

	mu       sync.Mutex // protects the fields below
	restored bool       // the log has everything that the file contained
	claims   map[partitionKey]state.Claim
	opened   []state.Opening
}

// NewFile returns the file at path, which holds the positions of one pipeline. It returns nil if path is empty.
func NewFile(path, pipeline string, raft *consensus.Consensus, self topology.Node) *File {
	if path == "" {
		return nil
	}
	return &File{path: path, pipeline: pipeline, raft: raft, self: self, claims: make(map[partitionKey]state.Claim)}
}

// Restore returns once the log has the positions that earlier runs saved. Only the first call does the work.
func (f *File) Restore(ctx context.Context) error {
	if f == nil {
		return nil
	}
	f.restoreOnce.Do(func() { f.restoreErr = f.proposeSaved(ctx) })
	return f.restoreErr
}

// load reads the file, omitting the claims of taps that are no longer in the pipeline.
func (f *File) load(p state.Pipeline) (positionfile.Positions, error) {
	saved, err := positionfile.Read(f.path)
	if err != nil {
		return saved, err
	}
	saved.Claims = slices.DeleteFunc(saved.Claims, func(c state.Claim) bool {
		r, exists := p.Role(c.Role)
		return !exists || !r.Kind.IsSource()
	})
	slices.SortStableFunc(saved.Claims, func(a, b state.Claim) int { return cmp.Compare(a.Number, b.Number) })
	return saved, nil
}

// proposeSaved proposes the content of the file to the log.
func (f *File) proposeSaved(ctx context.Context) error {
	// A node with a log starts from its saved state, which may lack the claims of an attempt that was interrupted.
	if err := wait.Until(ctx, f.raft.Changed, func() bool { return membership.IsCurrent(f.raft.State(), f.self) }); err != nil {
		return err
	}
	saved, err := f.load(f.replicatedPipeline())
	if err != nil {
		return err
	}
	for _, o := range saved.Opened {
		// Restore the entry which tells a sink to append to its file instead of emptying it.
		err := f.proposeAndWait(ctx, state.Open(f.pipeline, o), func(p state.Pipeline) bool {
			_, inRaftLog := p.OpenedBy(o.File)
			return inRaftLog
		})
		if err != nil {
			return err
		}
	}
	for _, savedClaim := range saved.Claims {
		savedClaim.Holder, savedClaim.Boot = f.self.ID, f.self.Boot // This node, with its boot number, now holds the claim.
		if err := f.proposeClaim(ctx, savedClaim); err != nil {
			return fmt.Errorf("resume %s: %w", savedClaim.Partition, err)
		}
		f.mu.Lock()
		f.claims[partitionKey{savedClaim.Role, savedClaim.Partition}] = savedClaim
		f.mu.Unlock()
	}
	if f.self.Disk {
		return errors.Join(os.Remove(f.path), atomicfile.SyncDir(filepath.Dir(f.path)))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.opened = saved.Opened
	f.restored = true
	return nil
}

// proposeClaim restores a saved claim in three steps. It claims the partition, proposes the saved position as a
// checkpoint, and claims the partition again. The last step is needed because this node may be an observer. Observers are
// not sent each checkpoint, and see the latest one only when the partition is next claimed.
func (f *File) proposeClaim(ctx context.Context, saved state.Claim) error {
	current, _ := f.replicatedPipeline().Claim(saved.Role, saved.Partition)
	claim := func() error {
		// A Claims command must name the number of the claim that it replaces, or 0 for a new one.
		saved.Number = current.Number
		return f.proposeAndWait(ctx, state.Claims(f.pipeline, saved), func(p state.Pipeline) bool {
			current, _ = p.Claim(saved.Role, saved.Partition)
			return current.Number > saved.Number
		})
	}
	if err := claim(); err != nil {
		return err
	}
	saved.Number = current.Number
	checkpoint := Of(roleconfig.Key{Pipeline: f.pipeline, Role: saved.Role}, saved, saved.Next, saved.Position)
	checkpoint.Done, checkpoint.ReadHistory = saved.Done, saved.ReadHistory
	err := f.proposeAndWait(ctx, state.Checkpoints(checkpoint), nil)
	// saved.Next is the sequence number of the first unacked record. If it is 0, nothing is acked, and saved.Position has a
	// different meaning: it is the position after the first record, by which the tap recognizes its input. The log ignores
	// such a position in a checkpoint, and accepts it only in a Begin command.
	if err == nil && saved.Next == 0 && len(saved.Position) > 0 {
		err = f.proposeAndWait(ctx, state.Begin(f.pipeline, saved), nil)
	}
	if err == nil {
		err = claim()
	}
	// If the claim comes back without the saved position or read history, the replicated state had no capacity for them.
	if err == nil && (!bytes.Equal(current.Position, saved.Position) || !bytes.Equal(current.ReadHistory, saved.ReadHistory)) {
		return exitcode.Errorf(exitcode.Busy, "the cluster has no room for its position: run this again when other pipelines have ended")
	}
	return err
}

// proposeAndWait proposes a command, retrying while there is no leader. Unless applied is nil, it then waits until
// applied is true for the local cluster state.
func (f *File) proposeAndWait(ctx context.Context, cmd state.Command, applied func(state.Pipeline) bool) error {
	err := f.raft.Propose(ctx, cmd)
	for errors.Is(err, consensus.ErrNoLeader) && wait.Sleep(ctx, leaderRetryDelay) == nil {
		err = f.raft.Propose(ctx, cmd)
	}
	if err != nil || applied == nil {
		return err
	}
	return wait.Until(ctx, f.raft.Changed, func() bool { return applied(f.replicatedPipeline()) })
}

func (f *File) replicatedPipeline() state.Pipeline {
	p, _ := f.raft.State().Pipeline(f.pipeline)
	return p
}

// RecordCheckpoint updates the local copy of a claim with a checkpoint, as the Raft log would. It ignores a checkpoint of
// another generation (Gen). A checkpoint whose Next is 0 acks nothing, and carries the position after the first record,
// by which the tap recognizes its input.
func (f *File) RecordCheckpoint(cp state.Checkpoint) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	raftClaim, known := f.replicatedPipeline().Claim(cp.Role, cp.Partition)
	if known {
		f.mergeClaimLocked(raftClaim)
	}
	key := partitionKey{cp.Role, cp.Partition}
	c, known := f.claims[key]
	if !known || c.Gen != cp.Gen {
		return
	}
	if cp.Next > c.Next || len(c.Position) == 0 {
		c.Next, c.Position = cp.Next, cp.Position
	}
	if len(cp.ReadHistory) > 0 {
		c.ReadHistory = cp.ReadHistory
	}
	c.Done = c.Done || cp.Done
	f.claims[key] = c
}

// mergeClaimLocked merges a claim from the log. Within one generation it keeps the local position, which is more
// recent.
func (f *File) mergeClaimLocked(raftClaim state.Claim) {
	key := partitionKey{raftClaim.Role, raftClaim.Partition}
	c, known := f.claims[key]
	if !known || c.Gen != raftClaim.Gen {
		c = raftClaim
	}
	c.Number = raftClaim.Number
	// The previous claim's number and the holder mean nothing to a later run, so they are not saved.
	c.PreviousNumber = 0
	c.Holder = ""
	c.Boot = 0
	f.claims[key] = c
}

// Save writes the recorded checkpoints to the file, along with the log's generations and opened files.
func (f *File) Save() error {
	if f == nil {
		return nil
	}
	f.writeMu.Lock()
	defer f.writeMu.Unlock()
	positions := f.current()
	if positions == nil {
		return nil
	}
	if err := positions.Write(f.path); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

// current returns the new content of the file. It returns nil until restore has succeeded, because saving any earlier
// would overwrite positions that this run has not loaded.
func (f *File) current() *positionfile.Positions {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.replicatedPipeline()
	if !f.restored {
		return nil
	}
	for _, c := range p.Claims {
		f.mergeClaimLocked(c)
	}
	for _, c := range p.Retired.Claims { // the claims of partitions that no longer exist
		delete(f.claims, partitionKey{c.Role, c.Partition})
	}
	// Keep the longer list. The one in the log is empty if the cluster has already deleted the pipeline.
	if len(p.Opened) > len(f.opened) {
		f.opened = p.Opened
	}
	claims := slices.SortedFunc(maps.Values(f.claims), func(a, b state.Claim) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Partition, b.Partition))
	})
	return &positionfile.Positions{Claims: claims, Opened: f.opened}
}
