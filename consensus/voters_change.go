package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/internal/base/rto"
	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// catchUpPollInterval is how often the leader polls for the progress of a catch-up or a leadership transfer.
	catchUpPollInterval = 20 * time.Millisecond
	// maxPromotionDoublings limits the growth of the timeouts for a prospective voter, during which the orchestrator waits.
	maxPromotionDoublings = 2
)

var (
	// A node that starts raft stores its server ID and its term.
	awaitStart = rto.Operation{Base: raftnode.RPCTimeout, RoundTrips: 2, Writes: 3}
	// A prospective voter that takes longer to receive the log remains a learner, and the orchestrator retries later.
	awaitCatchUp = rto.Operation{Base: 2 * time.Second, RoundTrips: 4, Writes: 3}

	// errCatchingUp means that a prospective voter is still receiving a large snapshot. What makes a snapshot large is the
	// backlog of waiting jobs.
	errCatchingUp = errors.New("it is still getting the backlog of jobs")
)

// promotionTracker describes a leader's attempts to add voters. It is safe for concurrent use.
type promotionTracker struct {
	failures atomic.Int32  // the attempts in a row that have failed because of a node
	polls    atomic.Uint64 // counts the requests to such nodes, which show that the waiting orchestrator is not stuck
}

func (p *promotionTracker) doublings() int { return min(int(p.failures.Load()), maxPromotionDoublings) }

// AddVoters promotes nodes to voters. Only the leader can call it. It works in three phases:
//
//  1. Every node is asked to start a raft server.
//  2. The servers are added as learners (non-voters), and catch up with the log.
//  3. The learners are promoted one by one, within a few round trips.
//
// A node that dies before the last phase therefore cannot cost the quorum, even in a new cluster with a single voter.
//
// prevIndex is the log index of the last membership change (State.ConfigIndex) that the caller knew when it decided. If
// it is out of date, nothing changes. On success, State lists the new voters. On error, failed is the node at fault, if
// any. A node that is still receiving a large snapshot, which can hold many waiting jobs, is not reported as failed,
// because a replacement would have to start that transfer from scratch.
func (c *Consensus) AddVoters(ctx context.Context, nodes []topology.NodeID, prevIndex uint64) (failed topology.NodeID, err error) {
	if failed, err = c.addVoters(ctx, nodes, prevIndex); errors.Is(err, errCatchingUp) {
		failed = ""
	}
	if failed == "" {
		c.promotions.failures.Store(0)
	} else {
		c.promotions.failures.Add(1)
	}
	return failed, err
}

func (c *Consensus) addVoters(ctx context.Context, nodes []topology.NodeID, prevIndex uint64) (failed topology.NodeID, err error) {
	v := c.currentVoter() // this node's own raft server, or nil if it is not a voter
	if v == nil || !c.IsLeader() {
		return "", fmt.Errorf("add voters: %w", ErrNotLeader)
	}
	ids := make([]state.Server, len(nodes))
	for i, n := range nodes {
		if ids[i], _, err = c.requestStart(ctx, n); err != nil {
			return n, fmt.Errorf("add voter %s: %w", n, err)
		}
		if ids[i].Node() != n {
			return n, fmt.Errorf("add voter %s: it votes as %s", n, ids[i])
		}
	}
	v.SetPromoting(ids)
	defer v.SetPromoting(nil)
	if prevIndex, err = v.RemoveStaleLearners(ids, prevIndex); err != nil {
		return "", fmt.Errorf("add voters: %w", err)
	}
	for _, id := range ids {
		if prevIndex, err = v.AddLearner(id, prevIndex); err != nil {
			return "", fmt.Errorf("add voter %s: replicate the log to it: %w", id, err)
		}
	}
	for i, n := range nodes {
		timeout := awaitCatchUp.Timeout(c.latencies.Slowest(n), c.promotions.doublings())
		if err := c.awaitCaughtUp(ctx, n, ids[i], prevIndex, timeout); err != nil {
			return n, fmt.Errorf("add voter %s: %w", ids[i], err)
		}
	}
	for i, id := range ids {
		if prevIndex, err = v.Promote(id, prevIndex); errors.Is(err, raftnode.ErrFailedProbation) {
			return nodes[i], fmt.Errorf("add voter %s: %w", id, err)
		} else if err != nil {
			return "", fmt.Errorf("add voter %s: %w", id, err)
		}
	}
	return "", nil
}

// awaitCaughtUp waits until a server has applied the entry at index. Without this check, raft could transfer leadership
// to a voter with an empty log, which would leave the cluster without a leader.
func (c *Consensus) awaitCaughtUp(ctx context.Context, n topology.NodeID, id state.Server, index uint64, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		server, applied, err := c.requestStart(ctx, n) // The server is already running, so this only polls its progress.
		switch {
		case err == nil && server != id: // The node has started a new raft server in the meantime.
			return fmt.Errorf("it has a new vote, as %s", server)
		case err == nil && applied >= index:
			return nil
		}
		if errors.Is(err, errCatchingUp) {
			return err
		}
		if wait.Sleep(ctx, catchUpPollInterval) != nil {
			return fmt.Errorf("it does not catch up within %v: it has applied %d of %d (%v)", timeout.Round(time.Millisecond), applied, index, err)
		}
	}
}

// RemoveVoter removes a node from the voters. prevIndex is as for AddVoters. A leader should transfer leadership
// instead of removing itself.
func (c *Consensus) RemoveVoter(ctx context.Context, id topology.NodeID, prevIndex uint64) error {
	v := c.currentVoter()
	if v == nil || !c.IsLeader() {
		return fmt.Errorf("remove voter %s: %w", id, ErrNotLeader)
	}
	s, ok := c.State().Server(id)
	if !ok {
		return fmt.Errorf("remove voter %s: it does not vote", id)
	}
	if _, err := v.Remove(s, prevIndex); err != nil {
		return fmt.Errorf("remove voter %s: %w", s, err)
	}
	return nil
}

// Answered returns when a voter last responded to a raft RPC from this node. storeLost reports that the voter has
// restarted without its raft store, so its raft server is gone permanently.
func (c *Consensus) Answered(id topology.NodeID) (respondedAt time.Time, storeLost bool) {
	v := c.currentVoter()
	s, ok := c.State().Server(id)
	if v == nil || !ok {
		return time.Time{}, false
	}
	return v.LastResponse(s)
}

// TransferLeadership makes another voter the leader. On quick machines, it succeeds or fails within about a second.
//
// It avoids raft's built-in transfer, which rejects all entries until its last RPC to the target has returned. That can
// take up to 14 s if the target is dead. Instead, the leader checks that the target is alive and has the entire log,
// sends it TimeoutNow, and keeps leading if the target does not win. An entry appended in between merely makes the
// target lose the election. On slow machines that is likely and costly, so there the leader holds back proposals once the
// target has responded.
func (c *Consensus) TransferLeadership(ctx context.Context, to topology.NodeID) error {
	v := c.currentVoter()
	if v == nil || !c.IsLeader() {
		return fmt.Errorf("transfer leadership to %s: %w", to, ErrNotLeader)
	}
	id, ok := c.State().Server(to)
	if !ok {
		return fmt.Errorf("transfer leadership to %s: it is not a voter", to)
	}
	timeout := raftnode.AwaitTransfer.Timeout(c.latencies.Slowest(to), 0)
	if err := c.awaitCaughtUp(ctx, to, id, v.LastIndex(), timeout); err != nil {
		return fmt.Errorf("transfer leadership to %s: %w", id, err)
	}
	if isSlow := timeout > raftnode.AwaitTransfer.Base; isSlow {
		c.handingOver.Store(true)
		defer c.handingOver.Store(false)
		if err := errors.Join(v.Flush(), c.awaitCaughtUp(ctx, to, id, v.LastIndex(), timeout)); err != nil {
			return fmt.Errorf("transfer leadership to %s: %w", id, err)
		}
	}
	if err := v.RequestCampaign(id); err != nil {
		return fmt.Errorf("transfer leadership to %s: %w", id, err)
	}
	for deadline := time.Now().Add(timeout); v.IsLeader(); {
		if time.Now().After(deadline) {
			return fmt.Errorf("transfer leadership to %s: it is not elected within %v", id, timeout)
		}
		if wait.Sleep(ctx, catchUpPollInterval) != nil {
			return fmt.Errorf("transfer leadership to %s: %w", id, ctx.Err())
		}
	}
	return nil
}

// requestStart asks a node to start raft unless it is already running, and returns the node's server ID and last
// applied index. The request is idempotent, so it also serves to poll the node's progress.
func (c *Consensus) requestStart(ctx context.Context, n topology.NodeID) (id state.Server, applied uint64, err error) {
	c.promotions.polls.Add(1)
	timeout := awaitStart.Timeout(c.latencies.Slowest(n), c.promotions.doublings())
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := c.net.Open(ctx, n, "", StreamRaft)
	if err != nil {
		return "", 0, fmt.Errorf("open: %w", err)
	}
	defer conn.Close()
	// A recovery from quorum loss starts a new log, and Began is the index at which the current one started. It lets the node
	// reject a leader that still uses a log from before a recovery.
	req := raftnode.Request{Start: true, StartedAt: c.State().Began, Write: c.latencies.OwnWrite()}
	resp, err := raftnode.RoundTrip(conn, timeout, req, nil)
	if err != nil {
		return "", 0, fmt.Errorf("ask it to start raft within %v: %w", timeout.Round(time.Millisecond), err)
	}
	c.latencies.RecordWrite(n, resp.Write)
	switch {
	case resp.Err != "":
		return "", 0, fmt.Errorf("ask it to start raft: %s", resp.Err)
	case resp.Behind: // The node is still catching up from a large snapshot.
		return "", resp.Applied, errCatchingUp
	}
	return resp.Server, resp.Applied, nil
}
