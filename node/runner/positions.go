package runner

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"

	"weir/consensus"
	"weir/internal/base/atomicfile"
	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/topology"
)

// A cluster forgets the pipeline of a caller at its end. So a caller with a data directory keeps the claims and the opened files of that
// pipeline in a file too. Before its roles start, it proposes them to the log of whichever cluster it has joined.

// positionsVersion is that of the file's format.
const positionsVersion = 1

// keptPositions is the content of the file. The Numbers of its claims only give their order.
type keptPositions struct {
	Version int                 `json:"version"`
	Claims  []consensus.Claim   `json:"claims"`
	Opened  []consensus.Opening `json:"opened"`
}

type partitionKey struct{ role, partition string }

// positions is the file of a caller. Its methods may be called concurrently, and do nothing on nil.
type positions struct {
	path, pipeline string
	log            *consensus.Consensus
	self           topology.Node

	restoring  sync.Once
	restoreErr error

	writing sync.Mutex // It guards written.
	written []byte

	mu       sync.Mutex
	restored bool // The log has all that the file had.
	claims   map[partitionKey]consensus.Claim
	opened   []consensus.Opening
}

func newPositions(cfg Config) *positions {
	if cfg.PositionsFile == "" {
		return nil
	}
	return &positions{
		path: cfg.PositionsFile, pipeline: cfg.OwnPipeline, log: cfg.Consensus, self: cfg.Self, claims: make(map[partitionKey]consensus.Claim),
	}
}

// restore returns when the log has what earlier runs have left.
func (ps *positions) restore(ctx context.Context) error {
	if ps == nil {
		return nil
	}
	ps.restoring.Do(func() { ps.restoreErr = ps.proposeAll(ctx) })
	return ps.restoreErr
}

// read returns the content of the file, without the claims of taps that an edit has removed.
func (ps *positions) read(p consensus.Pipeline) (kept keptPositions, _ error) {
	text, err := os.ReadFile(ps.path)
	if errors.Is(err, fs.ErrNotExist) {
		return kept, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &kept)
	}
	if err != nil {
		return kept, exitcode.Errorf(exitcode.Disk, "read %s: %w: put it back, or start over with --from-start", ps.path, err)
	}
	if kept.Version > positionsVersion {
		return kept, exitcode.Errorf(exitcode.Config, "%s was written by a newer weir", ps.path)
	}
	kept.Claims = slices.DeleteFunc(kept.Claims, func(c consensus.Claim) bool {
		r, stays := p.Role(c.Role)
		return !stays || !r.Kind.Reads()
	})
	slices.SortStableFunc(kept.Claims, func(a, b consensus.Claim) int { return cmp.Compare(a.Number, b.Number) })
	return kept, nil
}

// proposeAll gives the log the content of the file.
func (ps *positions) proposeAll(ctx context.Context) error {
	kept, err := ps.read(ps.logged())
	if err != nil {
		return err
	}
	for _, o := range kept.Opened {
		err := ps.propose(ctx, consensus.Open(ps.pipeline, o), func(p consensus.Pipeline) bool {
			_, noted := p.OpenedBy(o.File)
			return noted
		})
		if err != nil {
			return err
		}
	}
	for _, old := range kept.Claims {
		old.Holder, old.Boot = ps.self.ID, ps.self.Boot
		if err := ps.proposeClaim(ctx, old); err != nil {
			return fmt.Errorf("resume %s: %w", old.Partition, err)
		}
		ps.mu.Lock()
		ps.claims[partitionKey{old.Role, old.Partition}] = old
		ps.mu.Unlock()
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.opened = kept.Opened
	ps.restored = true
	return nil
}

// proposeClaim gives the log a claim with its position. It claims the partition twice, since only a claim brings a checkpoint to a node
// without a vote.
func (ps *positions) proposeClaim(ctx context.Context, old consensus.Claim) error {
	var now consensus.Claim
	claim := func() error {
		old.Number = now.Number
		return ps.propose(ctx, consensus.Claims(ps.pipeline, old), func(p consensus.Pipeline) bool {
			now, _ = p.Claim(old.Role, old.Partition)
			return now.Number > old.Number
		})
	}
	if err := claim(); err != nil {
		return err
	}
	old.Number = now.Number
	checkpoint := checkpointOf(Key{ps.pipeline, old.Role}, old, old.Next, old.Position)
	checkpoint.Done, checkpoint.Ledger = old.Done, old.Ledger
	err := ps.propose(ctx, consensus.Checkpoints(checkpoint), nil)
	if err == nil && old.Next == 0 && len(old.Position) > 0 {
		err = ps.propose(ctx, consensus.Begin(ps.pipeline, old), nil)
	}
	if err == nil {
		err = claim()
	}
	if err == nil && (!bytes.Equal(now.Position, old.Position) || !bytes.Equal(now.Ledger, old.Ledger)) {
		return exitcode.Errorf(exitcode.Busy, "the cluster has no room for its position: run this again when other pipelines have ended")
	}
	return err
}

// propose returns when the leader has taken a command, and the State here shows that. shows may be nil.
func (ps *positions) propose(ctx context.Context, cmd consensus.Command, shows func(consensus.Pipeline) bool) error {
	err := ps.log.Propose(ctx, cmd)
	for errors.Is(err, consensus.ErrNoLeader) && wait.Sleep(ctx, retryMin) == nil {
		err = ps.log.Propose(ctx, cmd)
	}
	if err != nil || shows == nil {
		return err
	}
	return wait.Until(ctx, ps.log.Changed, func() bool { return shows(ps.logged()) })
}

func (ps *positions) logged() consensus.Pipeline {
	p, _ := ps.log.State().Pipeline(ps.pipeline)
	return p
}

// note takes in a checkpoint, by the rules of the log. One without Next has the position that identifies the input.
func (ps *positions) note(x consensus.Checkpoint) {
	if ps == nil {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	logged, known := ps.logged().Claim(x.Role, x.Partition)
	if known {
		ps.followLocked(logged)
	}
	key := partitionKey{x.Role, x.Partition}
	c, known := ps.claims[key]
	if !known || c.Gen != x.Gen {
		return
	}
	if x.Next > c.Next || len(c.Position) == 0 {
		c.Next, c.Position = x.Next, x.Position
	}
	if len(x.Ledger) > 0 {
		c.Ledger = x.Ledger
	}
	c.Done = c.Done || x.Done
	ps.claims[key] = c
}

// followLocked takes in a claim of the log. Within a generation, this node knows better how far it has come.
func (ps *positions) followLocked(logged consensus.Claim) {
	key := partitionKey{logged.Role, logged.Partition}
	c, known := ps.claims[key]
	if !known || c.Gen != logged.Gen {
		c = logged
	}
	c.Number = logged.Number
	c.Before = 0
	c.Holder = ""
	c.Boot = 0
	ps.claims[key] = c
}

// save returns when the file has all that was noted, and the generations and opened files of the log.
func (ps *positions) save() error {
	if ps == nil {
		return nil
	}
	ps.writing.Lock()
	defer ps.writing.Unlock()
	text := ps.encode()
	if text == nil || bytes.Equal(text, ps.written) {
		return nil
	}
	if err := atomicfile.Replace(ps.path, text, true); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	ps.written = text
	return nil
}

// encode returns the content of the file, or nil if this run knows less than the file.
func (ps *positions) encode() []byte {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.logged()
	if !ps.restored {
		return nil
	}
	for _, c := range p.Claims {
		ps.followLocked(c)
	}
	for _, c := range p.Retired.Claims {
		delete(ps.claims, partitionKey{c.Role, c.Partition})
	}
	if len(p.Opened) > len(ps.opened) { // The log may have forgotten the pipeline.
		ps.opened = p.Opened
	}
	claims := slices.SortedFunc(maps.Values(ps.claims), func(a, b consensus.Claim) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Partition, b.Partition))
	})
	text, _ := json.Marshal(keptPositions{Version: positionsVersion, Claims: claims, Opened: ps.opened}) // It has only texts and numbers.
	return text
}
