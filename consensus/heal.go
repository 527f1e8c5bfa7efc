package consensus

import (
	"context"
	"errors"
	"time"
	"weak"

	"weir/consensus/state"
	"weir/internal/base/wait"
)

// Each node compares its State with the leader's, and takes the leader's if they differ. DESIGN.md says how they can come to differ.

const (
	// compareEvery is how often a node looks whether its State has changed since it was last compared. compareEach is added for each
	// node of the roster, so the leader is asked at most 50 times a second.
	compareEvery = time.Second
	compareEach  = 20 * time.Millisecond
	// compareJobsEvery is the same if only jobs have changed. They change all the time, and may have megabytes.
	compareJobsEvery = 30 * time.Second
	// healWait is how long the leader may take to send its hashes, or its State without the backlogs.
	healWait = watchWriteWait
)

// What a watchRequest may ask instead of entries.
const (
	askHashes = "hashes"
	askState  = "state"
	askNewest = "newest" // Any node answers this one, and only the leader the others.
)

var errNotComparable = errors.New("it does not lead, has another index, or runs an older program")

// leaderFrame answers a request for hashes or the State. It has only those hashes that hold at the index of the node that asks.
func (c *Consensus) leaderFrame(r watchRequest) watchFrame {
	leads := c.IsLeader()
	c.mu.Lock()
	s, told, notified := c.state, c.told, c.notified
	c.mu.Unlock()
	f := watchFrame{LogID: s.LogID, Index: s.Index}
	switch {
	case !leads || r.LogID != s.LogID || r.Rules < s.Rules || r.Index > s.Index:
	case r.Ask == askState:
		f.State, f.Recent = s, s.Recent
	case r.Index >= notified:
		f.Hash, f.JobsHash = s.Hash(), state.JobsHash(s)
	case r.Index >= told:
		f.Hash = s.Hash()
	}
	return f
}

// askLeader asks the leader of s.
func (c *Consensus) askLeader(ctx context.Context, s *State, what string) (watchFrame, error) {
	r := requestAfter(s)
	r.Ask = what
	return c.answerTo(ctx, peer{id: s.Leader}, r, healWait+c.slack())
}

// comparison is what a node knows of its last comparison with the leader.
type comparison struct {
	state   weak.Pointer[State] // It must not keep an old backlog alive.
	hash    string
	moved   uint64 // Consensus.notified at that time
	at      time.Time
	unsaved *voter // was healed, and has no snapshot of that yet
}

// compareLoop keeps this node's State equal to the leader's, until ctx is done.
func (c *Consensus) compareLoop(ctx context.Context) {
	var last comparison
	for wait.Sleep(ctx, compareEvery+compareEach*time.Duration(len(c.State().Roster))) == nil {
		if err := c.compare(ctx, &last); err != nil && ctx.Err() == nil {
			c.log.Debug("state is not compared with the leader's, trying again", "err", err)
		}
		// Without a snapshot the voter would make its old State again from its log at the next start.
		if v := last.unsaved; v != nil && (v != c.vote() || v.raft.Snapshot().Error() == nil) {
			last.unsaved = nil
		}
	}
}

// compare heals this node if its State has changed since last, and differs from the leader's.
func (c *Consensus) compare(ctx context.Context, last *comparison) error {
	c.mu.Lock()
	s, moved := c.state, c.notified
	c.mu.Unlock()
	if s == last.state.Value() || s.Leader == c.id || s.Leader == "" || !c.Quorum() {
		return nil
	}
	hash := s.Hash()
	if hash == last.hash && (moved == last.moved || time.Since(last.at) < compareJobsEvery) {
		return nil
	}
	f, err := c.askLeader(ctx, s, askHashes)
	switch {
	case err != nil:
		return err
	case f.Hash == "":
		return errNotComparable
	case f.Hash != hash || f.JobsHash != "" && f.JobsHash != state.JobsHash(s):
		return c.heal(ctx, last)
	case f.JobsHash == "":
		s, moved = nil, 0 // the jobs are still to be compared
	}
	last.state = weak.Make(s)
	last.hash = hash
	last.moved = moved
	last.at = time.Now()
	return nil
}

// heal replaces this node's State by the leader's. No entry is applied meanwhile, so the leader's State cannot be older when it arrives.
func (c *Consensus) heal(ctx context.Context, last *comparison) error {
	defer c.applying.take()()
	own := c.State()
	f, err := c.askLeader(ctx, own, askState)
	switch {
	case err != nil:
		return err
	case f.State == nil || f.State.Began != own.Began:
		return errNotComparable
	}
	c.log.Warn("this node's state differed from the leader's, and is replaced by it",
		"leader", own.Leader, "epoch", own.Epoch, "leader_epoch", f.State.Epoch, "hash", own.Hash(), "leader_hash", f.State.Hash())
	*last = comparison{unsaved: c.vote()}
	if v := last.unsaved; v != nil {
		v.fsm.state = f.State
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.healed = true
	c.publishLocked(f.State, nil, f.Recent)
	return nil
}

// turn is a lock that may be held during a call to another node. Virtual time would stand still while somebody waits for a sync.Mutex.
type turn chan struct{}

func (t turn) take() (release func()) {
	t <- struct{}{}
	return func() { <-t }
}
