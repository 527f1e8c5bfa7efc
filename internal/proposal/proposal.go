// Package proposal changes the cluster's log for a request of the API, so that the next request to the same node sees the change.
package proposal

import (
	"context"
	"errors"
	"slices"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/api"
)

// NoClusterMessage is why a node without a log refuses a request.
const NoClusterMessage = "this node belongs to no cluster yet: it waits for one of its seeds, for all nodes of --expect, or else for weir cluster init"

// Log is what a Proposer needs of the cluster's log.
type Log interface {
	State() *consensus.State
	Propose(context.Context, consensus.Command) error
}

// Proposer proposes commands. It may be used concurrently.
type Proposer struct {
	Log     Log
	Changed func() <-chan struct{} // returns a channel that is closed when the State changes
	Wait    time.Duration          // how long this node may take to show a change that the leader has made
	Explain func(error) error      // rewords an error of the log, other than a refusal, for the client
}

// Propose puts a command into the log, and waits until this node shows the change. If Wait passes or ctx ends before that, the error is
// still nil, since the log has the change.
func (p Proposer) Propose(ctx context.Context, c consensus.Command, shown func(*consensus.State) bool) error {
	err := p.Log.Propose(ctx, c)
	if refusal, ok := errors.AsType[consensus.Refusal](err); ok && !errors.Is(err, consensus.ErrBusy) {
		return api.NotYet.Errorf("%s", string(refusal))
	}
	if err != nil {
		return p.Explain(err)
	}
	ctx, cancel := context.WithTimeout(ctx, p.Wait)
	defer cancel()
	_ = wait.Until(ctx, p.Changed, func() bool { return shown(p.Log.State()) })
	return nil
}

// New returns the Proposer for requests that change jobs, pipelines, nodes or tokens. It waits for a second, which is many round trips.
func New(log *consensus.Consensus, members *gossip.Gossip) Proposer {
	return Proposer{Log: log, Changed: log.Moved, Wait: time.Second, Explain: func(err error) error {
		switch {
		case errors.Is(err, consensus.ErrBusy):
			return api.ErrBusy
		case errors.Is(err, consensus.ErrNoLeader):
			return NoLeaderError(log, members)
		}
		return err
	}}
}

// NoLeaderError says at once why nothing can be changed while nobody leads. It counts the voters as gossip knows them.
func NoLeaderError(log *consensus.Consensus, members *gossip.Gossip) error {
	s := log.State()
	there := 0
	for _, m := range members.Members() {
		if m.Voter && m.State == gossip.StateAlive && slices.Contains(s.Voters, m.ID) {
			there++
		}
	}
	switch {
	case s.LogID == 0:
		return api.Unavailable.Errorf(NoClusterMessage)
	case log.Quorum() || there > len(s.Voters)/2:
		return api.Unavailable.Errorf("there is no leader at this moment: try again")
	}
	return api.Unavailable.Errorf("there is no leader: NO QUORUM (%d/%d voters): the graph is frozen; "+
		"start the lost voters, or see weir cluster recover --help", there, len(s.Voters))
}
