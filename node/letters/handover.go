package letters

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/dead"
	"weir/node/peers"
	"weir/topology"
)

// A node that leaves hands its letters to one that stays, and an ephemeral node hands them to a lasting one as soon as there is one.
// The giver drops a group when the heir has stored it. A kill in between leaves two copies, which count as one letter (copies.go).
//
// The heir's copy must not yield to the one that the giver is about to drop. So the giver hides the group from comparisons, and the heir
// follows no holdings of the giver that are older than the last group.

const (
	// lockedWait is how long a node that leaves waits for letters that a replay or a drop has, and lockedLook how often it looks.
	lockedWait = 2 * time.Second
	lockedLook = 10 * time.Millisecond
	// strandedWait is how long a node stays after a failed hand-over, so that the client of its drain hears of that.
	strandedWait = time.Second
)

// errNoHeir is why letters stay on a node that leaves.
var errNoHeir = errors.New("no other node with a data dir takes them")

// errStale is why a comparison has to be repeated.
var errStale = errors.New("the node has handed letters over since it was asked")

// stamp orders the holdings of a node and the groups that it hands over.
type stamp struct {
	Boot   uint64 `json:"boot"`
	Groups uint64 `json:"groups"` // So many hand-overs of a group have begun in that boot.
}

func (s stamp) before(o stamp) bool {
	return s.Boot < o.Boot || s.Boot == o.Boot && s.Groups < o.Groups
}

// bequest is a group of letters for an heir. One without letters only asks whether the node would take some.
type bequest struct {
	Node    topology.NodeID `json:"node"`
	Stamp   stamp           `json:"stamp"`
	Letters []encoded       `json:"letters,omitempty"`
}

// ExpectHeir says that a client counts on Leave to hand all letters over.
func (ls *Letters) ExpectHeir() { ls.heirExpected.Store(true) }

// Stranded is closed when Leave has failed to do so after ExpectHeir.
func (ls *Letters) Stranded() <-chan struct{} { return ls.stranded }

// Leave hands all letters of this node to another one, and takes no more. If that fails, the letters wait here for the node's next start.
// It is called once.
func (ls *Letters) Leave(ctx context.Context) {
	if ls.Store == nil || ls.OwnPipeline != "" {
		return
	}
	heirs := ls.keepersThat(lasting)
	if ls.Ephemeral {
		heirs = append(heirs, ls.keepersThat(topology.Node.Ephemeral)...)
	}
	ls.close(ctx, len(heirs) > 0)
	moved, err := ls.handOver(ctx, heirs)
	if err != nil {
		ls.close(ctx, false) // Nodes without a disk may still need this one.
		if len(heirs) > 0 || ls.Ephemeral || ls.heirExpected.Load() {
			ls.Log.Warn("dead letters stay in the data dir of this node until it starts again", "letters", ls.count(), "err", err)
		}
		if ls.heirExpected.Load() {
			close(ls.stranded)
			_ = wait.Sleep(ctx, strandedWait) // The node ends in any case.
		}
	}
	if moved > 0 && wait.Acquire(ctx, ls.backlog.turn) == nil { // No older announcement is under way then.
		defer func() { <-ls.backlog.turn }()
		ls.backlog.emptied = err == nil
		ls.announce(ctx, true)
	}
}

// shed hands the letters of an ephemeral node to a lasting one, if there is any. It reports whether nothing is left to try.
func (ls *Letters) shed(ctx context.Context) bool {
	if !ls.Ephemeral || ls.OwnPipeline != "" {
		return true
	}
	heirs := ls.keepersThat(lasting)
	if len(heirs) == 0 {
		return true
	}
	_, err := ls.handOver(ctx, heirs)
	if err != nil {
		ls.Log.Debug("dead letters not handed over, trying again", "err", err)
	}
	return err == nil
}

func lasting(n topology.Node) bool { return !n.Ephemeral() }

// keepersThat returns the other nodes of the roster that keep the letters of the cluster and fit, the voters first.
func (ls *Letters) keepersThat(fits func(topology.Node) bool) []topology.NodeID {
	s := ls.State()
	var voters, others []topology.NodeID
	for _, n := range s.Roster {
		switch {
		case !n.Disk || n.ID == ls.Self || slices.Contains(n.Tags, topology.TagCaller) || !fits(n):
		case s.Votes(n.ID):
			voters = append(voters, n.ID)
		default:
			others = append(others, n.ID)
		}
	}
	return append(voters, others...)
}

// close sets whether this node refuses further letters. If so, it waits for those that are being stored.
func (ls *Letters) close(ctx context.Context, closed bool) {
	for {
		ls.mu.Lock()
		ls.closed = closed
		storing := ls.storing
		ls.mu.Unlock()
		if !closed || storing == 0 || wait.Sleep(ctx, lockedLook) != nil {
			return
		}
	}
}

func (ls *Letters) count() (letters int) {
	for _, n := range ls.Store.Counts() {
		letters += n
	}
	return letters
}

// handOver moves all letters to the first of the heirs that takes them, and returns how many have moved.
func (ls *Letters) handOver(ctx context.Context, heirs []topology.NodeID) (moved int, _ error) {
	if err := wait.Acquire(ctx, ls.giving); err != nil {
		return 0, err
	}
	defer func() { <-ls.giving }()
	ids, err := ls.Store.IDs()
	if len(ids) == 0 || err != nil {
		return 0, err
	}
	willing, _ := peers.AskAll[struct{}](ctx, ls.Peers, heirs, "dead/inherit", bequest{Node: ls.Self}, lettersWait)
	err = errNoHeir
	for _, heir := range heirs {
		if _, takes := willing[heir]; !takes {
			continue
		}
		var n int
		n, err = ls.giveAll(ctx, heir)
		if n > 0 {
			moved += n
			ls.Log.Info("dead letters handed over", "letters", n, "peer", heir)
		}
		if err == nil {
			break
		}
	}
	return moved, err
}

// giveAll moves letters to an heir until none is left.
func (ls *Letters) giveAll(ctx context.Context, heir topology.NodeID) (moved int, _ error) {
	if tickets, _ := ls.Store.Tickets(); len(tickets) > 0 { // IDs reports what is wrong with the store.
		ls.Log.Warn("dead letters of an interrupted replay are handed over: the next replay may deliver them twice", "letters", len(tickets))
	}
	for since := time.Now(); ; {
		ids, err := ls.Store.IDs()
		if len(ids) == 0 || err != nil {
			return moved, err
		}
		before := moved
		for len(ids) > 0 {
			var n int
			n, ids, err = ls.giveGroup(ctx, heir, ids)
			if err != nil {
				return moved, fmt.Errorf("hand over to %s: %w", heir, err)
			}
			moved += n
		}
		switch {
		case moved > before:
			since = time.Now()
		case time.Since(since) >= lockedWait:
			return moved, errors.New("a replay has them")
		case wait.Sleep(ctx, lockedLook) != nil:
			return moved, context.Cause(ctx)
		}
	}
}

// giveGroup moves the first of some letters, and returns how many have moved and the rest. It skips those that are locked.
func (ls *Letters) giveGroup(ctx context.Context, heir topology.NodeID, ids []string) (moved int, rest []string, _ error) {
	group, count, err := ls.readGroup(ctx, ids)
	if err != nil {
		return 0, nil, err
	}
	b := bequest{Node: ls.Self}
	var letters []dead.Letter
	hidden := make(map[string]bool)
	ls.mu.Lock()
	for _, e := range group {
		if !ls.locked[e.Letter.ID] {
			ls.locked[e.Letter.ID] = true
			hidden[e.Letter.ID] = true
			b.Letters = append(b.Letters, e)
			letters = append(letters, e.Letter)
		}
	}
	ls.stamp.Groups++
	ls.hidden = hidden
	b.Stamp = ls.stamp
	ls.mu.Unlock()
	defer ls.reveal()
	if len(letters) == 0 {
		return 0, ids[count:], nil
	}
	ctx, cancel := context.WithTimeout(ctx, keepWait)
	defer cancel()
	if _, err := peers.AskOne[struct{}](ctx, ls.Peers, heir, "dead/inherit", b); err != nil {
		return 0, nil, err
	}
	defer ls.note(ids[:count]...)
	return len(letters), ids[count:], ls.Store.Moved(letters)
}

// reveal ends the hand-over of a group.
func (ls *Letters) reveal() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for id := range ls.hidden {
		delete(ls.locked, id)
	}
	ls.hidden = nil
}

// holdingsOf returns what this node tells others of some ids.
func (ls *Letters) holdingsOf(ids []string) (ours holdings, err error) {
	ls.mu.Lock()
	ours = holdings{Node: ls.Self, Stamp: ls.stamp}
	hidden := ls.hidden
	ls.mu.Unlock()
	ours.Held, ours.Retired, err = ls.Store.Find(ids)
	ours.Held = slices.DeleteFunc(ours.Held, func(id string) bool { return hidden[id] })
	return ours, err
}

// answerInherit stores letters that another node is about to drop.
func (ls *Letters) answerInherit(ctx context.Context, b bequest) (none struct{}, _ error) {
	if ls.OwnPipeline != "" {
		return none, api.Conflict.Errorf("node %s keeps only the dead letters of its own run", ls.Self)
	}
	if err := wait.Acquire(ctx, ls.yielding); err != nil {
		return none, err
	}
	ls.keepers.noteGiver(b.Node, b.Stamp)
	<-ls.yielding
	_, err := ls.answerKeepAll(ctx, b.Letters)
	return none, err
}
