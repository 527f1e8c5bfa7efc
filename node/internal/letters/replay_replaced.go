package letters

// This file keeps a replay from overwriting the rows of a corrected file with the dead letters of its earlier version.
// A tap cannot know that all owners are present: after a restart, it may be the only node in the roster. So:
//
//  1. Before the tap sends the new version, all nodes in the roster mark their dead letters, and store the replacement.
//     The tap waits for a replay that had claimed such a dead letter before, so that the new rows arrive last.
//  2. An owner or a voter that joins the roster copies the replacements that the others have stored, and applies them.
//  3. An owner does that again before a replay, which then skips the marked dead letters.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// replayPollInterval is how often a tap checks whether a replay of the replaced input has ended.
const replayPollInterval = 250 * time.Millisecond

// markResponse is the response to "dead/mark-replaced".
type markResponse struct {
	IsReplaying bool `json:"replaying,omitempty"` // a replay has claimed a marked dead letter of the pipeline
}

// MarkReplaced marks the dead letters that r selects on all nodes, and returns once none of them is being replayed. It returns
// an error if that fails on this node. The other nodes that it cannot reach learn of r later.
func (ls *Letters) MarkReplaced(ctx context.Context, r dead.Replacement) error {
	wrapErr := func(err error) error { return fmt.Errorf("mark the dead letters of the replaced %s: %w", r.Input, err) }
	// Each round also marks the dead letters that have resulted from the replay.
	for round := 0; ; round++ {
		isReplaying, err := ls.markOnAllNodes(ctx, r)
		if err != nil {
			return wrapErr(err)
		}
		if !isReplaying {
			break
		}
		if round == 0 {
			ls.Log.Info("replaced input waits for the replay of its older dead letters", "pipeline", r.Pipeline, "input", r.Input)
		}
		if err := wait.Sleep(ctx, replayPollInterval); err != nil {
			return wrapErr(err)
		}
	}
	r.UntilMS = time.Now().UnixMilli()
	if _, err := ls.handleRecordMissed(ctx, r); err != nil {
		return wrapErr(err)
	}
	_, failed := peers.AskAll[struct{}](ctx, ls.Peers, ls.otherNodesWithDisk(), "dead/record-missed", r, requestTimeout)
	if failed = append(failed, ls.Absent(r.Pipeline)...); len(failed) > 0 && ctx.Err() == nil {
		ls.Log.Warn("cannot mark the dead letters of replaced input on some nodes: replay only while all nodes are up",
			"pipeline", r.Pipeline, "input", r.Input, "nodes", failed)
	}
	return nil
}

// markOnAllNodes marks the dead letters on the nodes that respond, and reports whether any of them is being replayed.
func (ls *Letters) markOnAllNodes(ctx context.Context, r dead.Replacement) (isReplaying bool, _ error) {
	own, err := ls.handleMarkReplaced(ctx, r)
	if err != nil {
		return false, err
	}
	others, _ := peers.AskAll[markResponse](ctx, ls.Peers, ls.otherNodesWithDisk(), "dead/mark-replaced", r, storeTimeout)
	for _, response := range others {
		isReplaying = isReplaying || response.IsReplaying
	}
	return isReplaying || own.IsReplaying, nil
}

// otherNodesWithDisk returns the other nodes in the roster that may have a store of dead letters.
func (ls *Letters) otherNodesWithDisk() (ids []topology.NodeID) {
	for _, n := range ls.State().Roster {
		if n.ID != ls.Self && (n.Disk || ls.Keeps(n.ID)) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// handleMarkReplaced writes the marks before it reads the claims, and a replay does the reverse. So at least one sees the other.
func (ls *Letters) handleMarkReplaced(_ context.Context, r dead.Replacement) (response markResponse, _ error) {
	if ls.Store == nil {
		return response, nil
	}
	if err := ls.Store.MarkReplaced(r); err != nil {
		return response, err
	}
	ls.mu.Lock()
	claimed := maps.Clone(ls.replaying)
	ls.mu.Unlock()
	if len(claimed) == 0 {
		return response, nil
	}
	err := ls.Store.Each(dead.Filter{Name: r.Pipeline}, func(l dead.Letter) {
		response.IsReplaying = response.IsReplaying || claimed[l.ID] && l.Replaced != ""
	})
	return response, err
}

func (ls *Letters) handleRecordMissed(_ context.Context, r dead.Replacement) (struct{}, error) {
	if ls.Store == nil {
		return struct{}{}, nil
	}
	return struct{}{}, ls.Store.RecordMissed(r)
}

func (ls *Letters) handleListMissed(context.Context, struct{}) ([]dead.Replacement, error) {
	if ls.Store == nil {
		return nil, nil
	}
	return ls.Store.Missed()
}

// syncReplacementsOnJoin calls syncReplacements whenever this node has become an owner or a voter in the roster, until ctx
// is done. The voters thus keep a replacement after the tap's node has left.
func (ls *Letters) syncReplacementsOnJoin(ctx context.Context, changed func() <-chan struct{}) {
	for isSynced := false; ctx.Err() == nil; {
		stateChanged := changed()
		s := ls.State()
		self, inRoster := s.Node(ls.Self)
		needsReplacements := inRoster && self.Boot == ls.Boot && (s.IsVoter(ls.Self) || ls.storedCount() > 0)
		var retry <-chan time.Time
		if !needsReplacements {
			isSynced = false
		} else if !isSynced {
			if isSynced = ls.syncReplacements(ctx) == nil; !isSynced { // A replay reports the error.
				retry = time.After(compareRetryDelay)
			}
		}
		select {
		case <-stateChanged:
		case <-retry:
		case <-ctx.Done():
		}
	}
}

// syncReplacements copies the replacements that the other nodes have stored, and marks this node's dead letters accordingly.
// It fails if one of peersWithDisk does not respond, which may be the only node that knows of a replacement.
func (ls *Letters) syncReplacements(ctx context.Context) error {
	nodes, required := ls.otherNodesWithDisk(), ls.peersWithDisk()
	errs := make([]error, len(nodes))
	var group sync.WaitGroup
	for i, id := range nodes {
		group.Go(func() { // bounded by the timeout
			ctx, cancel := ls.Peers.WithTimeout(ctx, id, requestTimeout)
			defer cancel()
			theirs, err := peers.AskOne[[]dead.Replacement](ctx, ls.Peers, id, "dead/list-missed", struct{}{})
			switch {
			case err == nil:
				errs[i] = ls.Store.RecordAllMissed(theirs)
			case slices.Contains(required, id):
				errs[i] = api.Unavailable.Errorf("node %s does not respond, and may know of replaced input: replay again", id)
			}
		})
	}
	group.Wait()
	all, err := ls.Store.Missed()
	if err != nil {
		return err
	}
	return cmp.Or(ls.Store.MarkReplaced(all...), cmp.Or(errs...))
}

// skipReplaced returns the claimed dead letters without the marked ones and the other records of their forks. It reports
// those, and gives up their claims.
func (r *localReplay) skipReplaced(ctx context.Context, claimed []lockedLetter) (kept []lockedLetter, _ error) {
	ls := r.letters
	if len(claimed) == 0 {
		return nil, nil
	}
	if err := ls.syncReplacements(ctx); err != nil {
		return nil, err
	}
	replacedInput := make(map[string]string) // by dead letter ID
	err := ls.Store.Each(dead.Filter{}, func(l dead.Letter) {
		if l.Replaced != "" {
			replacedInput[l.ID] = l.Replaced
		}
	})
	if err != nil {
		return nil, err
	}
	var markedIDs []string
	markedForks := make(map[string]bool)
	for _, l := range claimed {
		if replacedInput[l.id] != "" {
			markedIDs, markedForks[l.fork] = append(markedIDs, l.id), l.fork != ""
		}
	}
	if len(markedIDs) > 0 {
		r.warnf("skipped %s from before %s was replaced, which could overwrite newer rows: drop them, or add --overwrite-rows",
			api.Plural(len(markedIDs), "dead letter"), replacedInput[markedIDs[0]])
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range claimed {
		if replacedInput[l.id] != "" || markedForks[l.fork] {
			delete(ls.replaying, l.id)
		} else {
			kept = append(kept, l)
		}
	}
	return kept, nil
}
