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
	"weir/node/peers"
	"weir/topology"
)

// A record that comes again may be given up on another node, so two nodes may keep the same letter. They compare ids, by two rules:
//
//   - A copy of a letter that any node has retired (replayed or dropped) is retired too.
//   - Of two copies, the one on the node with the higher id goes, unless a replay has it already.
//
// A copy only ever yields to a lower id, so the last one stays. Nodes compare when letters come or go, when the roster changes, and
// before a replay. A node replays nothing unless all keepers of its roster have answered. Only a majority can change the roster, so
// of two nodes that cannot reach each other at most one replays.

const (
	// compareMax is how many ids one call has.
	compareMax = 4096
	// comparePause is the least time between two rounds of Run, and compareAgain the time after a round in which a node did not answer.
	comparePause, compareAgain = 100 * time.Millisecond, time.Second
	// compareWait is how long a call waits for a round: a third of the time that the caller of a list waits.
	compareWait = lettersWait / 3
	// agreeWait is how long a replay waits for a keeper to answer or to leave the roster, which takes a dead one a few seconds.
	agreeWait = 10 * time.Second
)

// holdings is what a node says of some ids, in a call and in its answer.
type holdings struct {
	Node      topology.NodeID `json:"node"`
	Held      []string        `json:"held,omitempty"`
	Retired   []string        `json:"retired,omitempty"`
	Replaying []string        `json:"replaying,omitempty"` // only in an answer
	Stamp     stamp           `json:"stamp,omitzero"`
}

// backlog is what this node has yet to compare with the others.
type backlog struct {
	some chan struct{} // a flag: the field changed of Letters has ids
	turn chan struct{} // length 1: held during a round, and guards the fields below

	epoch uint64                       // in which all letters were last added to ids
	ids   map[topology.NodeID][]string // by the node that has not answered for them

	announced []string // the roles of the last announcement
	emptied   bool     // The next announcement says that all letters were handed over.
}

// Run compares the letters of this node with those of the others until ctx is done. changed is that of the log.
func (ls *Letters) Run(ctx context.Context, changed func() <-chan struct{}) error {
	for epoch := uint64(0); ctx.Err() == nil; {
		roster := changed()
		if s := ls.State(); s.Epoch != epoch {
			epoch = s.Epoch
			ls.keepers.observe(s)
		}
		var again <-chan time.Time
		if ls.Store != nil {
			shed := ls.shed(ctx)
			if !ls.catchUp(ctx) || !shed {
				again = time.After(compareAgain)
			}
		}
		select {
		case <-roster:
		case <-again:
		case <-ls.backlog.some:
			_ = wait.Sleep(ctx, comparePause) // the loop sees the end of ctx
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// note adds letters that have come or gone to the next round.
func (ls *Letters) note(ids ...string) {
	ls.mu.Lock()
	ls.changed = append(ls.changed, ids...)
	ls.mu.Unlock()
	wait.Notify(ls.backlog.some)
}

// retire removes letters for good, here at once and then on the other nodes. It returns how many were here.
func (ls *Letters) retire(ids []string) (int, error) {
	defer ls.note(ids...)
	return ls.Store.Retire(ids...)
}

// catchUp is a round: it compares the backlog with each other node that has a disk. It reports whether all have answered.
func (ls *Letters) catchUp(ctx context.Context) bool {
	b := &ls.backlog
	if wait.Acquire(ctx, b.turn) != nil {
		return false
	}
	defer func() { <-b.turn }()
	ls.mu.Lock()
	news := ls.changed
	ls.changed = nil
	ls.mu.Unlock()
	epoch := ls.State().Epoch
	if epoch != b.epoch || len(news) > 0 {
		defer ls.announce(ctx, epoch != b.epoch) // A silent node must not delay the comparison.
	}
	if epoch != b.epoch { // this node or another may have been away
		all, err := ls.Store.IDs()
		if news = append(news, all...); err == nil {
			b.epoch = epoch
		}
	}
	due := make(map[topology.NodeID][]string)
	for _, id := range ls.otherKeepers() {
		due[id] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(b.ids[id], news))))
	}
	b.ids, _ = ls.compareAll(ctx, due)
	return len(b.ids) == 0 && b.epoch == epoch
}

// catchUpBriefly is a round for a caller that others wait for. Run does the rest.
func (ls *Letters) catchUpBriefly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, compareWait)
	defer cancel()
	if ls.Store != nil && !ls.catchUp(ctx) {
		ls.note()
	}
}

// otherKeepers returns the other nodes that have a disk. None has copies of a caller's letters.
func (ls *Letters) otherKeepers() (ids []topology.NodeID) {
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

// compareAll compares ids with nodes, all at the same time. It returns what they have not answered for, and the ids that they replay.
func (ls *Letters) compareAll(ctx context.Context, due map[topology.NodeID][]string) (left map[topology.NodeID][]string, replaying map[string]bool) {
	left, replaying = make(map[topology.NodeID][]string), make(map[string]bool)
	var mu sync.Mutex
	var group sync.WaitGroup
	for node, ids := range due {
		group.Go(func() { // ended by the last id, or the first error
			for at := 0; at < len(ids); at += compareMax {
				theirs, err := ls.compare(ctx, node, ids[at:min(at+compareMax, len(ids))])
				mu.Lock()
				for _, id := range theirs.Replaying {
					replaying[id] = true
				}
				if err != nil {
					left[node] = ids[at:]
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
	return left, replaying
}

// compare tells a node what this one knows of some ids, and follows its answer.
func (ls *Letters) compare(ctx context.Context, node topology.NodeID, ids []string) (theirs holdings, err error) {
	ours, err := ls.holdingsOf(ids)
	if err != nil {
		return theirs, err
	}
	ctx, cancel := context.WithTimeout(ctx, lettersWait)
	defer cancel()
	theirs, err = peers.AskOne[holdings](ctx, ls.Peers, node, "dead/compare", ours)
	if peers.Unknown(err) { // the node runs an older release; its upgrade changes the roster
		return theirs, nil
	}
	if err == nil {
		_, err = ls.follow(theirs)
	}
	return theirs, err
}

// answerCompare follows what another node has, and says what this one has of its letters then.
func (ls *Letters) answerCompare(_ context.Context, theirs holdings) (ours holdings, err error) {
	if len(theirs.Held)+len(theirs.Retired) > compareMax {
		return ours, api.BadRequest.Errorf("compare at most %d dead letters at once", compareMax)
	}
	if ours.Node = ls.Self; ls.Store == nil {
		return ours, nil
	}
	replaying, err := ls.follow(theirs) // first, since a replay retires a letter before it lets go
	if err != nil {
		return ours, err
	}
	ours, err = ls.holdingsOf(theirs.Held)
	ours.Replaying = replaying
	return ours, err
}

// follow applies both rules to what another node has. It returns those of its letters that this node replays.
func (ls *Letters) follow(theirs holdings) (replaying []string, err error) {
	if len(theirs.Retired) > 0 {
		_, err = ls.Store.Retire(theirs.Retired...)
	}
	ls.yielding <- struct{}{}
	defer func() { <-ls.yielding }()
	var idle []string
	ls.mu.Lock()
	for _, id := range theirs.Held {
		if ls.replaying[id] {
			replaying = append(replaying, id)
		} else if theirs.Node < ls.Self {
			idle = append(idle, id)
		}
	}
	ls.mu.Unlock()
	copies, _, failed := ls.Store.Find(idle)
	if len(copies) > 0 && ls.keepers.stale(theirs) {
		return nil, errStale
	}
	if len(copies) > 0 {
		_, failed = ls.Store.Drop(copies...)
	}
	return replaying, errors.Join(err, failed)
}

// agree compares letters with all other keepers of the roster, and returns those that they replay.
func (ls *Letters) agree(ctx context.Context, ids []string) (replaying map[string]bool, err error) {
	for began := time.Now(); ; {
		due := make(map[topology.NodeID][]string)
		for _, node := range ls.otherKeepers() {
			due[node] = ids
		}
		left, replaying := ls.compareAll(ctx, due)
		if len(left) == 0 {
			return replaying, nil
		}
		if time.Since(began) >= agreeWait {
			return nil, api.Unavailable.Errorf("node %s does not answer, and may replay the same letters: replay again when it is back, "+
				"or when the cluster has a leader and has given it up", slices.Min(slices.Collect(maps.Keys(left))))
		}
		if err := wait.Sleep(ctx, compareAgain); err != nil {
			return nil, err
		}
	}
}

// take returns those of the locked letters that this node is to replay. busy is how many of the others another node replays. The rest
// were copies, and are gone.
func (ls *Letters) take(ctx context.Context, locked []lockedLetter) (taken []lockedLetter, busy int, err error) {
	if len(locked) == 0 {
		return nil, 0, nil
	}
	ids := idsOf(locked)
	elsewhere, err := ls.agree(ctx, ids)
	if err != nil {
		return nil, 0, err
	}
	ls.yielding <- struct{}{}
	defer func() { <-ls.yielding }()
	held, _, err := ls.Store.Find(ids)
	if err = errors.Join(err, context.Cause(ctx)); err != nil {
		return nil, 0, err
	}
	slices.Sort(held)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range locked {
		if _, here := slices.BinarySearch(held, l.id); elsewhere[l.id] {
			busy += l.count()
		} else if here {
			ls.replaying[l.id], taken = true, append(taken, l)
		}
	}
	return taken, busy, nil
}
