package letters

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// A departing node hands its dead letters over to a node that stays, its successor. An ephemeral node hands them to a
// persistent one as soon as there is one. The sender deletes each batch after the receiver has stored it. A crash in
// between leaves two copies. Deduplication (dedup.go) later reduces them to one: nodes compare their inventories, the
// lists of IDs that they store, and delete the surplus copies.
//
// Deduplication could lose a dead letter during a handover: the receiver might delete its copy as surplus, just as the
// sender deletes the other. The sender therefore omits the batch in transfer from its inventories. An inventory from before
// the transfer still lists the batch, so the receiver ignores any that is older than the last batch that it got.

const (
	// lockedLetterTimeout is how long a departing node waits for dead letters that a replay or a drop has locked.
	lockedLetterTimeout = 2 * time.Second
	// handoverPollInterval is how often a departing node checks for locked dead letters, and for writes in progress.
	handoverPollInterval = 10 * time.Millisecond
	// failureExitDelay is how long a node stays up after a failed handover, so that the API client that asked it to leave can
	// be told of the failure.
	failureExitDelay = time.Second
)

// errNoSuccessor explains why dead letters remain on a departing node.
var errNoSuccessor = errors.New("no other node with a data directory accepts them")

// errStaleInventory means that an inventory predates its node's last handover, so deduplication must request it again.
var errStaleInventory = errors.New("the node has handed over dead letters since the request")

// handoverSeq is a sequence number that orders a node's inventories relative to the batches that it hands over.
type handoverSeq struct {
	Boot   uint64 `json:"boot"`
	Groups uint64 `json:"groups"` // the number of batches whose transfer the node has started in that boot
}

func (s handoverSeq) before(o handoverSeq) bool {
	return s.Boot < o.Boot || s.Boot == o.Boot && s.Groups < o.Groups
}

// handoverRequest carries a batch of dead letters to a successor. An empty one only asks whether the node accepts any.
type handoverRequest struct {
	Node    topology.NodeID `json:"node"`
	Stamp   handoverSeq     `json:"stamp"` // orders this batch relative to the sender's inventories
	Letters []wireLetter    `json:"letters,omitempty"`
}

// ExpectHeir makes the handover mandatory. It is called when an API client has asked this node to leave, and relies on Leave
// to move all dead letters to a successor.
func (ls *Letters) ExpectHeir() { ls.handoverExpected.Store(true) }

// Stranded returns a channel that is closed when a required handover has failed: ExpectHeir was called, and Leave has
// left dead letters on this node.
func (ls *Letters) Stranded() <-chan struct{} { return ls.handoverFailed }

// Leave hands all dead letters of this node over to another one, and stops accepting more. If that fails, they remain
// on disk until the node starts again. Leave must be called only once.
func (ls *Letters) Leave(ctx context.Context) {
	// OwnPipeline is set on the temporary node of a command such as `weir run --join`. Such a node keeps the dead letters
	// of the pipeline that the command runs, and takes no others.
	if ls.Store == nil || ls.OwnPipeline != "" {
		return
	}
	successors := ls.candidateSuccessors(isPersistent)
	if ls.Ephemeral {
		successors = append(successors, ls.candidateSuccessors(topology.Node.Ephemeral)...)
	}
	ls.setWritesClosed(ctx, len(successors) > 0)
	moved, err := ls.handOver(ctx, successors)
	if err != nil {
		ls.setWritesClosed(ctx, false) // Nodes without a disk may still need this one.
		if len(successors) > 0 || ls.Ephemeral || ls.handoverExpected.Load() {
			ls.Log.Warn("dead letters stay in the data directory of this node until it starts again", "letters", ls.storedCount(), "err", err)
		}
		if ls.handoverExpected.Load() {
			close(ls.handoverFailed)
			_ = wait.Sleep(ctx, failureExitDelay) // The node exits in any case.
		}
	}
	// Tell all nodes for which roles this one still stores dead letters. Deduplication sends such announcements too, under the
	// lock in ls.uncompared. Holding that lock ensures that no older announcement is in flight.
	if moved > 0 && wait.Acquire(ctx, ls.uncompared.lock) == nil {
		defer func() { <-ls.uncompared.lock }()
		ls.uncompared.handedOverAll = err == nil
		ls.announce(ctx, true) // true: send it even if the roles have not changed
	}
}

// offloadIfEphemeral hands the dead letters of an ephemeral node over to a persistent one, if there is any. It reports
// false if it should be retried.
func (ls *Letters) offloadIfEphemeral(ctx context.Context) bool {
	if !ls.Ephemeral || ls.OwnPipeline != "" {
		return true
	}
	successors := ls.candidateSuccessors(isPersistent)
	if len(successors) == 0 {
		return true
	}
	_, err := ls.handOver(ctx, successors)
	if err != nil {
		ls.Log.Debug("dead letters not handed over, trying again", "err", err)
	}
	return err == nil
}

func isPersistent(n topology.Node) bool { return !n.Ephemeral() }

// candidateSuccessors returns the other matching nodes in the roster that can store the cluster's dead letters, voters
// first.
func (ls *Letters) candidateSuccessors(matches func(topology.Node) bool) []topology.NodeID {
	s := ls.State()
	var voters, others []topology.NodeID
	for _, n := range s.Roster {
		switch {
		case !n.Disk || n.ID == ls.Self || slices.Contains(n.Tags, topology.TagCaller) || !matches(n): // TagCaller marks the temporary node of a command.
		case s.IsVoter(n.ID):
			voters = append(voters, n.ID)
		default:
			others = append(others, n.ID)
		}
	}
	return append(voters, others...)
}

// setWritesClosed sets whether this node rejects further dead letters. When closing, it waits for writes in progress.
func (ls *Letters) setWritesClosed(ctx context.Context, closed bool) {
	for {
		ls.mu.Lock()
		ls.writesClosed = closed
		active := ls.activeWrites
		ls.mu.Unlock()
		if !closed || active == 0 || wait.Sleep(ctx, handoverPollInterval) != nil {
			return
		}
	}
}

func (ls *Letters) storedCount() (letters int) {
	for _, n := range ls.Store.Counts() {
		letters += n
	}
	return letters
}

// handOver moves all dead letters to the first successor that accepts them, and returns how many it moved.
func (ls *Letters) handOver(ctx context.Context, successors []topology.NodeID) (moved int, _ error) {
	if err := wait.Acquire(ctx, ls.handoverLock); err != nil {
		return 0, err
	}
	defer func() { <-ls.handoverLock }()
	ids, err := ls.Store.IDs()
	if len(ids) == 0 || err != nil {
		return 0, err
	}
	willing, _ := peers.AskAll[struct{}](ctx, ls.Peers, successors, "dead/inherit", handoverRequest{Node: ls.Self}, requestTimeout)
	err = errNoSuccessor
	for _, to := range successors {
		if _, accepts := willing[to]; !accepts {
			continue
		}
		var n int
		n, err = ls.transferAll(ctx, to)
		if n > 0 {
			moved += n
			ls.Log.Info("dead letters handed over", "letters", n, "peer", to)
		}
		if err == nil {
			break
		}
	}
	return moved, err
}

// transferAll moves dead letters to another node until none is left.
func (ls *Letters) transferAll(ctx context.Context, to topology.NodeID) (moved int, _ error) {
	// A replay stores the record ID that it gives each dead letter, as a ticket. If it is interrupted, the next replay reuses
	// those IDs, so that sinks can drop the duplicates. Tickets are not handed over, so warn if there are any. The error is
	// ignored, because Store.IDs below reports a broken store.
	if tickets, _ := ls.Store.Tickets(); len(tickets) > 0 {
		ls.Log.Warn("dead letters of an interrupted replay are handed over: the next replay may deliver them twice", "letters", len(tickets))
	}
	for progressAt := time.Now(); ; {
		ids, err := ls.Store.IDs()
		if len(ids) == 0 || err != nil {
			return moved, err
		}
		before := moved
		for len(ids) > 0 {
			var n int
			n, ids, err = ls.transferBatch(ctx, to, ids)
			if err != nil {
				return moved, fmt.Errorf("hand over to %s: %w", to, err)
			}
			moved += n
		}
		switch {
		case moved > before:
			progressAt = time.Now()
		case time.Since(progressAt) >= lockedLetterTimeout:
			return moved, errors.New("they are being replayed")
		case wait.Sleep(ctx, handoverPollInterval) != nil:
			return moved, context.Cause(ctx)
		}
	}
}

// transferBatch moves one batch from the front of ids, skipping locked dead letters. It returns how many it moved, and
// the remaining IDs.
func (ls *Letters) transferBatch(ctx context.Context, to topology.NodeID, ids []string) (moved int, rest []string, _ error) {
	batch, count, err := ls.readBatch(ctx, ids)
	if err != nil {
		return 0, nil, err
	}
	req := handoverRequest{Node: ls.Self}
	var letters []dead.Letter
	inTransfer := make(map[string]bool)
	ls.mu.Lock()
	for _, e := range batch {
		if !ls.locked[e.Letter.ID] {
			ls.locked[e.Letter.ID] = true
			inTransfer[e.Letter.ID] = true
			req.Letters = append(req.Letters, e)
			letters = append(letters, e.Letter)
		}
	}
	ls.handoverSeq.Groups++
	ls.inTransfer = inTransfer
	req.Stamp = ls.handoverSeq
	ls.mu.Unlock()
	defer ls.endTransfer()
	if len(letters) == 0 {
		return 0, ids[count:], nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeoutFor(req.Letters...))
	defer cancel()
	if _, err := peers.AskOne[struct{}](ctx, ls.Peers, to, "dead/inherit", req); err != nil {
		return 0, nil, err
	}
	defer ls.markChanged(ids[:count]...)
	return len(letters), ids[count:], ls.Store.Moved(letters) // Moved deletes the local copies.
}

// endTransfer unlocks the batch in transfer, and includes it in inventories again.
func (ls *Letters) endTransfer() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for id := range ls.inTransfer {
		delete(ls.locked, id)
	}
	ls.inTransfer = nil
}

// takeInventory returns which of the IDs this node stores (Held), omitting the batch in transfer. It also returns which were
// replayed or dropped here (Retired).
func (ls *Letters) takeInventory(ids []string) (inv inventory, err error) {
	ls.mu.Lock()
	inv = inventory{Node: ls.Self, Stamp: ls.handoverSeq}
	inTransfer := ls.inTransfer
	ls.mu.Unlock()
	inv.Held, inv.Retired, err = ls.Store.Find(ids)
	inv.Held = slices.DeleteFunc(inv.Held, func(id string) bool { return inTransfer[id] })
	return inv, err
}

// handleHandover stores dead letters that another node is about to delete.
func (ls *Letters) handleHandover(ctx context.Context, req handoverRequest) (none struct{}, _ error) {
	if ls.OwnPipeline != "" {
		return none, api.Conflict.Errorf("node %s keeps only the dead letters of its own run", ls.Self)
	}
	// Remember the batch's sequence number, so that deduplication ignores the sender's older inventories. dedupLock ensures that
	// deduplication is not deleting copies at this moment.
	if err := wait.Acquire(ctx, ls.dedupLock); err != nil {
		return none, err
	}
	ls.owners.recordHandover(req.Node, req.Stamp)
	<-ls.dedupLock
	_, err := ls.handleStoreBatch(ctx, req.Letters)
	return none, err
}
