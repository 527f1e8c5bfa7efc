package letters

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/dead"
	"weir/node/internal/peers"
	"weir/topology"
)

// This file brings together on one node what is stored of a failed fork, so that the fork can be replayed or dropped.
//
// A fork here is a record that was copied to several branches, whose outputs a merge joins. When it fails, it leaves
// dead letters from the failed branches, and the outputs of the other branches that reached the merge. Both are stored
// like dead letters, and both are called fragments of the fork.
//
// Each node stores the fragments that it produces. They are moved to the node with the lowest ID among those that have
// any. Nodes also remove duplicate dead letters in the background, and there too the node with the lower ID keeps its
// copy. A move and that removal can therefore never delete both copies of a fragment.

// collectTimeout is how long a node may take to move its fragments.
const collectTimeout = 10 * time.Minute

// collectRequest asks a node whether it has fragments of forks. If To is set, the node also moves them there.
type collectRequest struct {
	Pipeline string          `json:"pipeline,omitempty"` // empty for all pipelines
	To       topology.NodeID `json:"to,omitempty"`
}

// collectForks moves the fragments of a pipeline's forks to one node. target is PIPELINE, PIPELINE/ROLE, or "" for all.
// Errors are ignored, because a replay reports the forks that remain incomplete.
func (ls *Letters) collectForks(ctx context.Context, target string) {
	pipeline, _, _ := strings.Cut(target, "/")
	hasMerge := func(p state.Pipeline) bool {
		selected := pipeline == "" || p.Name == pipeline
		return selected && slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Assembly == topology.AssemblyParts })
	}
	if !slices.ContainsFunc(ls.State().Pipelines, hasMerge) {
		return
	}
	// "dead/unite" is the RPC that handleCollect serves. The first call finds the nodes with fragments, and the second
	// moves them.
	hasFragments, _ := peers.AskAll[bool](ctx, ls.Peers, ls.Peers.Roster(), "dead/unite", collectRequest{Pipeline: pipeline}, requestTimeout)
	maps.DeleteFunc(hasFragments, func(_ topology.NodeID, has bool) bool { return !has })
	if holders := slices.Sorted(maps.Keys(hasFragments)); len(holders) > 1 {
		peers.AskAll[bool](ctx, ls.Peers, holders[1:], "dead/unite", collectRequest{pipeline, holders[0]}, collectTimeout)
	}
}

// handleCollect reports whether this node has fragments, and moves them if requested, but only to a node with a lower
// ID. It does not move a fork whose replay has already started here, since this node then has all its fragments.
//
// When a replay starts, it assigns a record ID to each dead letter, and stores that ID as the dead letter's ticket. A
// ticket therefore shows that the replay of a fork has started.
func (ls *Letters) handleCollect(ctx context.Context, req collectRequest) (has bool, _ error) {
	// OwnPipeline is set on the temporary node of a CLI command that runs a pipeline. That node already has all dead
	// letters of its pipeline.
	if ls.Store == nil || ls.OwnPipeline != "" {
		return false, nil
	}
	var fragments []lockedLetter
	// With Parts, the filter also selects the stored outputs of the branches that did not fail.
	err := ls.Store.Each(dead.Filter{Name: req.Pipeline, Parts: true}, func(l dead.Letter) {
		if l.Fork != "" {
			fragments = append(fragments, newLockedLetter(l))
		}
	})
	if err != nil || req.To == "" || req.To >= ls.Self {
		return len(fragments) > 0, err
	}
	fragments, _ = ls.lockAll(fragments) // keeps a concurrent replay or drop from using them
	defer ls.unlock(fragments)
	tickets, err := ls.Store.Tickets()
	if err != nil {
		return true, err
	}
	started := make(map[string]bool)
	for _, l := range fragments {
		started[l.fork] = started[l.fork] || tickets[l.id] != dead.Ticket{}
	}
	ids := idsOf(slices.DeleteFunc(slices.Clone(fragments), func(l lockedLetter) bool { return started[l.fork] }))
	for len(ids) > 0 && err == nil {
		ids, err = ls.moveBatch(ctx, req.To, ids)
	}
	return true, err
}

// moveBatch moves one batch from the front of ids to another node, and returns the remaining IDs.
func (ls *Letters) moveBatch(ctx context.Context, to topology.NodeID, ids []string) (rest []string, _ error) {
	batch, count, err := ls.readBatch(ctx, ids)
	if err != nil {
		return nil, err
	}
	if _, err := ls.storeOnPeer(ctx, to, batch); err != nil {
		return nil, err
	}
	defer ls.markChanged(ids[:count]...)
	_, err = ls.Store.Drop(ids[:count]...)
	return ids[count:], err
}

// readBatch reads one batch from the front of ids, for sending to another node. count is how many IDs it consumed.
func (ls *Letters) readBatch(ctx context.Context, ids []string) (batch []wireLetter, count int, _ error) {
	for bytes := 0; count < min(len(ids), maxBatchLetters) && bytes < maxBatchBytes; count++ {
		letter, err := ls.handleGet(ctx, ids[count])
		if errors.Is(err, dead.ErrNone) { // It was a duplicate, and has been deleted.
			continue
		}
		if err != nil {
			return nil, 0, err
		}
		letter.Letter.Keeper = "" // Keeper names this node as the one that stores the dead letter, which it no longer will
		if ls.holdsFile(letter.Letter) {
			letter.FileHolder = ls.Self
		}
		batch = append(batch, letter)
		bytes += len(letter.Record) + len(letter.Letter.Reason) + len(letter.Letter.Stderr)
	}
	return batch, count, nil
}
