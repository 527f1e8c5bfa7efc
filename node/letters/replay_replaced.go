package letters

// This file keeps a bulk replay from overwriting the rows of a corrected file with the dead letters of its earlier version.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"weir/node/api"
	"weir/node/dead"
	"weir/node/peers"
	"weir/topology"
)

// MarkReplaced marks the dead letters that r selects on all nodes. It returns an error if that fails on this node. Another
// node may stay down for long, so the remaining ones store r for it; see markMissedReplacements.
func (ls *Letters) MarkReplaced(ctx context.Context, r dead.Replacement) error {
	if _, err := ls.handleMarkReplaced(ctx, r); err != nil {
		return fmt.Errorf("mark the dead letters of the replaced %s: %w", r.Input, err)
	}
	replacedAt, s := time.Now(), ls.State()
	reached, failed := peers.AskAll[struct{}](ctx, ls.Peers, ls.Peers.Roster(), "dead/mark-replaced", r, storeTimeout)
	failed = slices.DeleteFunc(failed, func(id topology.NodeID) bool {
		n, _ := s.Node(id)
		return id == ls.Self || !n.Disk && !ls.Keeps(id) // A node with a disk may have died before it announced its dead letters.
	})
	if failed = append(failed, ls.Absent(r.Pipeline)...); len(failed) > 0 && ctx.Err() == nil {
		r.UntilMS = replacedAt.UnixMilli()
		peers.AskAll[struct{}](ctx, ls.Peers, slices.Sorted(maps.Keys(reached)), "dead/record-missed", r, storeTimeout)
		ls.Log.Warn("cannot mark the dead letters of replaced input on some nodes: replay only while all nodes are up and upgraded",
			"pipeline", r.Pipeline, "input", r.Input, "nodes", failed)
	}
	return nil
}

func (ls *Letters) handleMarkReplaced(_ context.Context, r dead.Replacement) (struct{}, error) {
	if ls.Store == nil {
		return struct{}{}, nil
	}
	return struct{}{}, ls.Store.MarkReplaced(r)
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

// markMissedReplacements marks this node's dead letters whose input was replaced while their node was down.
func (ls *Letters) markMissedReplacements(ctx context.Context) error {
	if len(ls.Store.Counts()) == 0 {
		return nil
	}
	byNode, _ := peers.AskAll[[]dead.Replacement](ctx, ls.Peers, ls.Peers.Roster(), "dead/list-missed", struct{}{}, requestTimeout)
	if missed := slices.Concat(slices.Collect(maps.Values(byNode))...); len(missed) > 0 {
		return ls.Store.MarkReplaced(missed...)
	}
	return nil
}

// skipReplaced returns letters without the marked ones and the other records of their forks, and reports those.
func (r *localReplay) skipReplaced(letters []lockedLetter) []lockedLetter {
	var skipped []lockedLetter
	skippedForks := make(map[string]bool)
	for _, l := range letters {
		if l.replaced != "" {
			skipped, skippedForks[l.fork] = append(skipped, l), l.fork != ""
		}
	}
	if len(skipped) == 0 {
		return letters
	}
	r.warnf("skipped %s from before %s was replaced, which could overwrite newer rows: "+
		"drop them, or replay them by ID, such as %s", api.Plural(len(skipped), "dead letter"), skipped[0].replaced, skipped[0].id)
	return slices.DeleteFunc(slices.Clone(letters), func(l lockedLetter) bool { return l.replaced != "" || skippedForks[l.fork] })
}
