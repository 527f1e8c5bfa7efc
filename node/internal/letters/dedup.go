package letters

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// A redelivered record may fail on a different node, so two nodes can store the same dead letter. Nodes remove these
// duplicates by comparing IDs with each other, without a leader. There are two rules:
//
//   - If any node has retired (replayed or dropped) a dead letter, all copies of it are retired too.
//   - Of two copies, the one on the node with the higher ID is deleted, unless that node is already replaying it.
//
// A copy is only ever deleted in favor of one on a lower node ID, so the last copy survives. Nodes compare when dead
// letters are added or removed, when the roster changes, and before a replay. In one round, a node sends the IDs that
// need comparing to every other node with a disk.
//
// A node replays nothing until all nodes with a disk in its roster have responded. If two nodes cannot reach each other,
// one can therefore replay only after the other was removed from the roster. That takes a majority of the voters, which
// at most one of the two can reach, so they never both replay.
//
// A node that is ephemeral or leaving moves its dead letters to another node. That is called a handover.

const (
	// maxCompareIDs limits the IDs in one request.
	maxCompareIDs = 4096
	// minCompareInterval is the minimum time between two rounds of Run. compareRetryDelay is how long to wait before
	// repeating a round in which a node did not respond.
	minCompareInterval, compareRetryDelay = 100 * time.Millisecond, time.Second
	// briefCompareTimeout is how long a user's request, such as one to list dead letters, waits for a round. It is a third
	// of that request's own timeout.
	briefCompareTimeout = requestTimeout / 3
	// replayCompareTimeout is how long a replay waits for another node to respond or to be removed from the roster, which
	// takes a few seconds for a dead node.
	replayCompareTimeout = 10 * time.Second
)

// inventory says which of some dead letter IDs a node stores or has retired. It is both the request and the response
// of a comparison.
type inventory struct {
	Node      topology.NodeID `json:"node"`
	Held      []string        `json:"held,omitempty"` // the IDs that the node stores
	Retired   []string        `json:"retired,omitempty"`
	Replaying []string        `json:"replaying,omitempty"` // only in a response
	// Stamp is the sequence number of the node's latest handover when it made the inventory. If a handover has followed,
	// the inventory lists copies that the node no longer has, and the node that received them must not delete its own in
	// favor of those.
	Stamp handoverSeq `json:"stamp,omitzero"`
}

// pendingComparisons tracks what this node has yet to compare with other nodes.
type pendingComparisons struct {
	idsChanged chan struct{} // signals that Letters.changedIDs is not empty
	lock       chan struct{} // capacity 1; held during a round, and protects the fields below

	epoch   uint64                       // the roster epoch in which all stored IDs were last added to pending
	pending map[topology.NodeID][]string // for each node, the IDs for which it has not responded

	// A round also announces to all nodes for which roles this node stores dead letters. announcedRoles are the roles in
	// the last announcement.
	announcedRoles []string
	handedOverAll  bool // the next such announcement says that all dead letters have moved to another node
}

// Run removes duplicates between this node and the others, and learns of the replacements that it has missed, until ctx is
// done. changed returns a channel that signals the next change of the cluster state.
func (ls *Letters) Run(ctx context.Context, changed func() <-chan struct{}) error {
	var group sync.WaitGroup
	defer group.Wait()
	if ls.Store != nil {
		group.Go(func() { ls.syncReplacementsOnJoin(ctx, changed) })
	}
	for epoch := uint64(0); ctx.Err() == nil; {
		stateChanged := changed()
		if s := ls.State(); s.Epoch != epoch {
			epoch = s.Epoch
			ls.owners.observeRoster(s) // Update the set of nodes that may store dead letters.
		}
		var retry <-chan time.Time
		if ls.Store != nil {
			offloaded := ls.offloadIfEphemeral(ctx) // An ephemeral node attempts a handover; false means retry.
			if !ls.compareRound(ctx) || !offloaded {
				retry = time.After(compareRetryDelay)
			}
		}
		select {
		case <-stateChanged:
		case <-retry:
		case <-ls.uncompared.idsChanged:
			_ = wait.Sleep(ctx, minCompareInterval) // The loop condition checks ctx.
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// markChanged queues the IDs of added or removed dead letters for the next round.
func (ls *Letters) markChanged(ids ...string) {
	ls.mu.Lock()
	ls.changedIDs = append(ls.changedIDs, ids...)
	ls.mu.Unlock()
	wait.Notify(ls.uncompared.idsChanged)
}

// retire permanently deletes dead letters: on this node immediately, and on other nodes in the next round. It returns
// how many this node had.
func (ls *Letters) retire(ids []string) (int, error) {
	defer ls.markChanged(ids...)
	return ls.Store.Retire(ids...)
}

// compareRound sends the IDs that need comparing to every other node that has a disk. It reports whether all of them
// responded.
func (ls *Letters) compareRound(ctx context.Context) bool {
	todo := &ls.uncompared
	if wait.Acquire(ctx, todo.lock) != nil {
		return false
	}
	defer func() { <-todo.lock }()
	ls.mu.Lock()
	changed := ls.changedIDs
	ls.changedIDs = nil
	ls.mu.Unlock()
	epoch := ls.State().Epoch
	if epoch != todo.epoch || len(changed) > 0 {
		// After the round, announce for which roles this node stores dead letters. That is deferred, so that an
		// unresponsive node cannot delay the comparison. The last argument says whether the roster has changed.
		defer ls.announce(ctx, epoch != todo.epoch)
	}
	if epoch != todo.epoch { // This node or another may have been away, so compare everything.
		all, err := ls.Store.IDs()
		if changed = append(changed, all...); err == nil {
			todo.epoch = epoch
		}
	}
	due := make(map[topology.NodeID][]string)
	for _, id := range ls.peersWithDisk() {
		due[id] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(todo.pending[id], changed))))
	}
	todo.pending, _ = ls.compareAll(ctx, due)
	return len(todo.pending) == 0 && todo.epoch == epoch
}

// compareBriefly runs a round with a short timeout, for a request that is waiting. Run finishes whatever remains.
func (ls *Letters) compareBriefly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, briefCompareTimeout)
	defer cancel()
	if ls.Store != nil && !ls.compareRound(ctx) {
		ls.markChanged() // without IDs: only wakes Run
	}
}

// peersWithDisk returns the other nodes that have a disk. OwnPipeline is set if this is the temporary node of a CLI
// command that runs a pipeline. Such a node alone stores that pipeline's dead letters, so the result is then empty.
func (ls *Letters) peersWithDisk() (ids []topology.NodeID) {
	if ls.OwnPipeline != "" {
		return nil
	}
	for _, node := range ls.State().Roster {
		if node.Disk && node.ID != ls.Self {
			ids = append(ids, node.ID)
		}
	}
	return ids
}

// compareAll compares IDs with several nodes concurrently. It returns the IDs for which each node did not respond, and
// the IDs that those nodes are replaying.
func (ls *Letters) compareAll(ctx context.Context, due map[topology.NodeID][]string) (unanswered map[topology.NodeID][]string, replaying map[string]bool) {
	unanswered, replaying = make(map[topology.NodeID][]string), make(map[string]bool)
	var mu sync.Mutex
	var group sync.WaitGroup
	for node, ids := range due {
		group.Go(func() { // runs until the last ID or the first error
			for start := 0; start < len(ids); start += maxCompareIDs {
				theirs, err := ls.compareWith(ctx, node, ids[start:min(start+maxCompareIDs, len(ids))])
				mu.Lock()
				for _, id := range theirs.Replaying {
					replaying[id] = true
				}
				if err != nil {
					unanswered[node] = ids[start:]
				}
				mu.Unlock()
				if err != nil {
					ls.Log.Debug("dead letters not compared", "peer", node, "err", err)
					return
				}
			}
		})
	}
	group.Wait()
	return unanswered, replaying
}

// compareWith sends a node this node's inventory of some IDs, and applies the inventory in the response.
func (ls *Letters) compareWith(ctx context.Context, node topology.NodeID, ids []string) (theirs inventory, err error) {
	ours, err := ls.takeInventory(ids)
	if err != nil {
		return theirs, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	theirs, err = peers.AskOne[inventory](ctx, ls.Peers, node, "dead/compare", ours)
	if err == nil {
		_, err = ls.applyInventory(theirs)
	}
	return theirs, err
}

// handleCompare applies another node's inventory. It responds with this node's inventory of the IDs that the other node
// stores.
func (ls *Letters) handleCompare(_ context.Context, theirs inventory) (ours inventory, err error) {
	if len(theirs.Held)+len(theirs.Retired) > maxCompareIDs {
		return ours, api.BadRequest.Errorf("compare at most %d dead letters at once", maxCompareIDs)
	}
	if ours.Node = ls.Self; ls.Store == nil {
		return ours, nil
	}
	// Check for replays before reading the store. A replay retires a dead letter before it removes it from ls.replaying, so
	// in this order at least one of the two is seen.
	replaying, err := ls.applyInventory(theirs)
	if err != nil {
		return ours, err
	}
	ours, err = ls.takeInventory(theirs.Held)
	ours.Replaying = replaying
	return ours, err
}

// applyInventory applies both deduplication rules to another node's inventory. It returns those of that node's IDs that
// this node is replaying.
func (ls *Letters) applyInventory(theirs inventory) (replaying []string, err error) {
	if len(theirs.Retired) > 0 {
		_, err = ls.Store.Retire(theirs.Retired...)
	}
	ls.dedupLock <- struct{}{} // keeps a replay from taking a copy that is being deleted
	defer func() { <-ls.dedupLock }()
	var droppable []string
	ls.mu.Lock()
	for _, id := range theirs.Held {
		if ls.replaying[id] {
			replaying = append(replaying, id)
		} else if theirs.Node < ls.Self {
			droppable = append(droppable, id)
		}
	}
	ls.mu.Unlock()
	copies, _, dropErr := ls.Store.Find(droppable)
	if len(copies) > 0 && ls.owners.predatesHandover(theirs) {
		return nil, errStaleInventory
	}
	if len(copies) > 0 {
		_, dropErr = ls.Store.Drop(copies...) // unlike Retire, Drop deletes only this node's copies
	}
	return replaying, errors.Join(err, dropErr)
}

// compareBeforeReplay compares IDs with all other nodes that have a disk, retrying until all have responded. It returns
// the IDs that those nodes are replaying.
func (ls *Letters) compareBeforeReplay(ctx context.Context, ids []string) (replaying map[string]bool, err error) {
	for start := time.Now(); ; {
		due := make(map[topology.NodeID][]string)
		for _, node := range ls.peersWithDisk() {
			due[node] = ids
		}
		unanswered, replaying := ls.compareAll(ctx, due)
		if len(unanswered) == 0 {
			return replaying, nil
		}
		if time.Since(start) >= replayCompareTimeout {
			return nil, api.Unavailable.Errorf("node %s does not respond, and may replay the same dead letters: replay again when it is back, "+
				"or when the cluster has a leader and has declared it dead", slices.Min(slices.Collect(maps.Keys(unanswered))))
		}
		if err := wait.Sleep(ctx, compareRetryDelay); err != nil {
			return nil, err
		}
	}
}

// selectForReplay decides which dead letters this node must replay. locked lists the candidates, which a replay request
// has reserved on this node against other requests. The selected ones are also added to ls.replaying.
// replayedElsewhere counts those that another node is replaying. The rest were duplicates, and have been deleted.
func (ls *Letters) selectForReplay(ctx context.Context, locked []lockedLetter) (selected []lockedLetter, replayedElsewhere int, err error) {
	if len(locked) == 0 {
		return nil, 0, nil
	}
	ids := idsOf(locked)
	elsewhere, err := ls.compareBeforeReplay(ctx, ids)
	if err != nil {
		return nil, 0, err
	}
	ls.dedupLock <- struct{}{}
	defer func() { <-ls.dedupLock }()
	held, _, err := ls.Store.Find(ids)
	if err = errors.Join(err, context.Cause(ctx)); err != nil {
		return nil, 0, err
	}
	slices.Sort(held)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range locked {
		if _, stored := slices.BinarySearch(held, l.id); elsewhere[l.id] {
			replayedElsewhere += l.letterCount() // 1, or 0 for an output of a fork's branch that is only stored along with a dead letter
		} else if stored {
			ls.replaying[l.id], selected = true, append(selected, l)
		}
	}
	return selected, replayedElsewhere, nil
}
