// Package proposal appends commands to the cluster's replicated log on behalf of API requests. It provides
// read-your-writes consistency: the next request to the same node sees the change. It also converts the log's errors to
// API errors.
package proposal

import (
	"context"
	"errors"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/api"
)

// NoClusterMessage is the message with which a node that has no log yet rejects a request.
const NoClusterMessage = "this node belongs to no cluster yet: waiting for a --join address to respond, for all --expect nodes, or for weir cluster init"

// Log is the part of consensus.Consensus that a Proposer needs.
type Log interface {
	State() *state.State
	Propose(context.Context, state.Command) error
}

// Proposer proposes commands, and waits for them to become visible on the local node. It is safe for concurrent use.
type Proposer struct {
	Log     Log
	Changed func() <-chan struct{} // returns a channel that is closed when the State changes
	Wait    time.Duration          // how long to wait for a committed change to reach this node
	// Explain converts an error from Log.Propose to an API error. Proposer.Propose converts most rejections without it.
	Explain func(error) error

	slack func() time.Duration // added to Wait on slow disks and long paths; may be nil
}

// Propose appends a command to the log, and waits until isVisible reports that the local State reflects it. If Wait
// elapses or ctx is done before that, Propose still returns nil, because the command is committed.
func (p Proposer) Propose(ctx context.Context, cmd state.Command, isVisible func(*state.State) bool) error {
	err := p.Log.Propose(ctx, cmd)
	// A Rejection by the state machine becomes api.NotYet, which is HTTP 409: the current state does not allow the command,
	// but a later one may.
	//
	// The exception is ErrBusy, the Rejection that says that the job queue is full. Explain converts that one.
	if rejection, ok := errors.AsType[state.Rejection](err); ok && !errors.Is(err, state.ErrBusy) {
		return api.NotYet.Errorf("%s", string(rejection))
	}
	if err != nil {
		return p.Explain(err)
	}
	ctx, cancel := p.WithTimeout(ctx)
	defer cancel()
	_ = wait.Until(ctx, p.Changed, func() bool { return isVisible(p.Log.State()) })
	return nil
}

// WithTimeout limits the wait for a committed change to reach this node.
func (p Proposer) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if p.slack == nil {
		return context.WithTimeout(ctx, p.Wait)
	}
	return context.WithTimeout(ctx, p.Wait+p.slack())
}

// New returns the Proposer for requests that change jobs, pipelines, nodes or access tokens. It waits up to a second for
// a change to reach this node, and longer if the voters are slow.
func New(log *consensus.Consensus, members *gossip.Gossip) Proposer {
	// log.Moved returns a channel that is closed on the next change to the State, other than a new checkpoint.
	return Proposer{Log: log, Changed: log.Moved, Wait: time.Second, slack: log.CommitSlack, Explain: func(err error) error {
		switch {
		case errors.Is(err, state.ErrBusy):
			return api.ErrBusy
		case errors.Is(err, consensus.ErrNoLeader):
			return NoLeaderError(log, members)
		}
		return err
	}}
}

// NoLeaderError returns an API error that explains why nothing can be changed while there is no leader. It does not
// block: to tell an election from a lost quorum, it counts the voters that gossip considers alive.
func NoLeaderError(log *consensus.Consensus, members *gossip.Gossip) error {
	s := log.State()
	liveVoters := 0
	for _, m := range members.Members() {
		if m.Voter && m.State == gossip.StateAlive && slices.Contains(s.Voters, m.ID) {
			liveVoters++
		}
	}
	switch {
	case s.LogID == 0: // No Raft log has been created yet.
		return api.Unavailable.Errorf(NoClusterMessage)
	// An election is likely to succeed soon. log.Quorum reports whether there was a leader within the last few seconds.
	case log.Quorum() || liveVoters > len(s.Voters)/2:
		return api.Unavailable.Errorf("there is no leader at this moment: try again")
	}
	return api.Unavailable.Errorf("there is no leader: NO QUORUM (%d/%d voters): the graph is frozen; "+
		"start the lost voters, or see weir cluster recover --help", liveVoters, len(s.Voters))
}
