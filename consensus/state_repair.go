package consensus

import (
	"context"
	"errors"
	"time"
	"weak"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/internal/base/wait"
)

// State repair detects and fixes nodes whose State has diverged from the leader's. Stored replicas may differ,
// because release 0.1.0 applied some entries differently (see DESIGN.md).
//
//  1. After its State has changed, a node requests the leader's hashes for the same log index.
//  2. If a hash differs, the node pauses applying entries, and replaces its State with the leader's.
//  3. A voter then takes a snapshot, so that replaying its log does not bring the diverged State back.

const (
	// stateCheckInterval is how often a node checks whether its State has changed since the last comparison.
	// stateCheckDelayPerNode is added for each node in the cluster, so the leader gets at most 50 queries per second.
	stateCheckInterval     = time.Second
	stateCheckDelayPerNode = 20 * time.Millisecond
	// jobsCheckInterval is the minimum time between comparisons if only jobs have changed. Jobs change constantly, and
	// can amount to megabytes.
	jobsCheckInterval = 30 * time.Second
	// stateQueryTimeout is how long the leader may take to send its hashes, or its State excluding the job backlogs.
	stateQueryTimeout = watchWriteTimeout
)

// The kinds of query that one node can send to another. A query reuses the messages with which an observer subscribes
// to the committed entries: it is a watchRequest whose field Ask names the kind, and the response is a single
// watchFrame.
const (
	queryHashes = "hashes" // the hashes of the leader's State
	queryState  = "state"  // the leader's State itself
	queryNewest = "newest" // the newest State that the peer has, for a recovery; the peer need not be the leader
)

var errNotComparable = errors.New("it does not lead, or has another index")

// handleLeaderQuery responds to queryHashes and queryState. There are two hashes: JobsHash covers the jobs, and Hash
// the rest of the State. The response includes a hash only if the part that it covers has not changed since the
// requester's index.
func (c *Consensus) handleLeaderQuery(r watchRequest) watchFrame {
	isLeader := c.IsLeader()
	c.mu.Lock()
	// lastChange is the log index of the last change to the State, not counting the checkpoints of taps. lastNonJobChange
	// does not count changes to jobs either.
	s, lastNonJobChange, lastChange := c.state, c.changedIndex, c.movedIndex
	c.mu.Unlock()
	f := watchFrame{LogID: s.LogID, Index: s.Index}
	switch {
	// Respond without a hash or State if this node does not lead, has a different log, or is behind the requester.
	case !isLeader || r.LogID != s.LogID || r.Index > s.Index:
	case r.Ask == queryState:
		f.State, f.Recent = s, s.Recent // Recent lists the latest elections. Encoding the State omits it, so it is sent separately.
	case r.Index >= lastChange:
		f.Hash, f.JobsHash = s.Hash(), state.JobsHash(s)
	case r.Index >= lastNonJobChange:
		f.Hash = s.Hash()
	}
	return f
}

// queryLeader sends a query to the node that is the leader according to s.
func (c *Consensus) queryLeader(ctx context.Context, s *state.State, query string) (watchFrame, error) {
	r := newWatchRequest(s)
	r.Ask = query
	leader := watchTarget{id: s.Leader}
	return c.queryPeer(ctx, leader, r, c.queryTimeout(leader, stateQueryTimeout, 0))
}

// stateCheck records a node's last comparison with the leader.
type stateCheck struct {
	state           weak.Pointer[state.State] // weak, so that it does not keep an old job backlog in memory
	hash            string
	lastChangeIndex uint64 // index of the last change other than a checkpoint, at the time
	checkedAt       time.Time
	needsSnapshot   *raftnode.Voter // the raft server whose State was repaired, until it has taken a snapshot
}

// stateCheckLoop keeps this node's State equal to the leader's, until ctx is done.
func (c *Consensus) stateCheckLoop(ctx context.Context) {
	var last stateCheck
	for wait.Sleep(ctx, stateCheckInterval+stateCheckDelayPerNode*time.Duration(len(c.State().Roster))) == nil {
		if err := c.checkState(ctx, &last); err != nil && ctx.Err() == nil {
			c.log.Debug("cannot compare the state with the leader's, retrying", "err", err)
		}
		// Without a snapshot, the voter would rebuild the diverged State from its log at the next start.
		if v := last.needsSnapshot; v != nil && (v != c.currentVoter() || v.Snapshot() == nil) {
			last.needsSnapshot = nil
		}
	}
}

// checkState compares this node's State with the leader's if it has changed since last, and repairs it if they differ.
func (c *Consensus) checkState(ctx context.Context, last *stateCheck) error {
	c.mu.Lock()
	s, lastChange := c.state, c.movedIndex // the index of the last change other than a checkpoint
	c.mu.Unlock()
	if s == last.state.Value() || s.Leader == c.id || s.Leader == "" || !c.Quorum() {
		return nil
	}
	hash := s.Hash()
	if hash == last.hash && (lastChange == last.lastChangeIndex || time.Since(last.checkedAt) < jobsCheckInterval) {
		return nil
	}
	resp, err := c.queryLeader(ctx, s, queryHashes)
	switch {
	case err != nil:
		return err
	case resp.Hash == "":
		return errNotComparable
	case resp.Hash != hash || resp.JobsHash != "" && resp.JobsHash != state.JobsHash(s):
		return c.repairState(ctx, last)
	case resp.JobsHash == "":
		// The hashes match, but the leader has sent none for the jobs. Do not record this State and index as checked, so that a
		// later call compares the jobs.
		s, lastChange = nil, 0
	}
	last.state = weak.Make(s)
	last.hash = hash
	last.lastChangeIndex = lastChange
	last.checkedAt = time.Now()
	return nil
}

// repairState replaces this node's State with the leader's. No entries are applied in the meantime, so the leader's
// State cannot be older than the local one when it arrives.
func (c *Consensus) repairState(ctx context.Context, last *stateCheck) error {
	defer c.applyLock.Acquire()() // Acquire takes the lock immediately, and returns the function that releases it.
	own := c.State()
	resp, err := c.queryLeader(ctx, own, queryState)
	switch {
	case err != nil:
		return err
	// Began is the log index at which the last recovery started a new log. If it differs, the two nodes are on different
	// logs.
	case resp.State == nil || resp.State.Began != own.Began:
		return errNotComparable
	}
	c.log.Warn("this node's state differed from the leader's, and is replaced by it",
		"leader", own.Leader, "epoch", own.Epoch, "leader_epoch", resp.State.Epoch, "hash", own.Hash(), "leader_hash", resp.State.Hash())
	*last = stateCheck{needsSnapshot: c.currentVoter()}
	if v := last.needsSnapshot; v != nil {
		v.ReplaceState(resp.State)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.repairUnsaved = true // The repaired State has yet to be written to disk.
	c.publishLocked(resp.State, nil, resp.Recent)
	return nil
}
