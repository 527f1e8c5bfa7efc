package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/node/internal/quiesce"
	"weir/node/peers"
	"weir/node/runner"
	"weir/topology"
)

// Halting keeps a slow role, such as one that calls a model, from delaying a shutdown until its entire queue is worked
// off. A halted role finishes the calls in flight and starts no new ones (see stream/slowrole_halt.go). The records that it has
// not started are never acked, so they go to another node or are read again by the next run.
//
// A leaving node halts its own slow roles, and those of all nodes if the run ends with it. It works in rounds:
//
//  1. It renews the halt, which is a lease, and collects the status of each node involved.
//  2. A quiesce.HaltDetector decides from these whether only unstarted records remain.
//  3. It tells the runner which roles are blocked by a halted role, so that the drain does not wait for them.

const (
	// haltCall is the name of the peer call that renews a halt and returns its status.
	haltCall = "halt"
	// haltRoundInterval is the delay between two rounds.
	haltRoundInterval = 20 * time.Millisecond
	// haltResponseTimeout is how long a node may take to respond in a round.
	haltResponseTimeout = time.Second
	// clusterIdlePeriod is how long all nodes must make no progress before the halt counts as complete. It allows for
	// several low-water mark updates and their round trips.
	clusterIdlePeriod = 150 * time.Millisecond
	// localIdlePeriod is the same for a node that checks only itself. It is longer, because other nodes may still be
	// working on this node's outputs.
	localIdlePeriod = time.Second
)

// haltCoordinator drives the halt of one pipeline. It is not safe for concurrent use.
type haltCoordinator struct {
	*Node
	request        quiesce.Halt         // updated after each round, and sent in the next
	cluster, local quiesce.HaltDetector // fed with the statuses of all nodes, and of this node alone
}

func (n *Node) newHaltCoordinator(pipeline string, runEnds bool) *haltCoordinator {
	return &haltCoordinator{
		Node: n, request: quiesce.Halt{Pipeline: pipeline, Ends: runEnds},
		cluster: quiesce.HaltDetector{Still: clusterIdlePeriod + n.slack.extraWait()}, local: quiesce.HaltDetector{Still: localIdlePeriod},
	}
}

// runRound renews the halt, and tells the runner which roles the drain need not wait for. hasCalls reports whether a
// halted role still has calls in flight. done reports that every source with unacked records is blocked by a halted
// role.
func (h *haltCoordinator) runRound(ctx context.Context) (hasCalls, done bool) {
	s := h.consensus.State()
	p, _ := s.Pipeline(h.request.Pipeline)
	served := p.Whole()
	h.request.Roles = h.runner.Haltable(p)
	if len(h.request.Roles) == 0 {
		return false, false
	}
	own, _ := h.runner.Halt(ctx, h.request) // never fails
	local := h.local.Observe(map[topology.NodeID]quiesce.Halted{h.self.ID: own}, true, time.Now())
	result := quiesce.HaltResult{Begun: local.Begun, Stores: local.Stores, Longest: local.Longest}
	if (h.runner.Reads(p.Name) || p.Owner == h.self.ID) && (h.request.Ends || local.Begun) {
		remote := h.request
		if !remote.Ends {
			remote.Roles = nil // only query the other nodes, without halting their roles
		}
		statuses, unresponsive := peers.AskAll[quiesce.Halted](ctx, h.peers, h.livePeersServing(s, served), haltCall, remote, haltResponseTimeout+h.slack.extraWait())
		statuses[h.self.ID] = own
		result = h.cluster.Observe(statuses, len(unresponsive) == 0, time.Now())
	}
	h.request.Begun = result.Begun
	h.request.Stores = result.Stores
	blocked := quiesce.BlockedRoles(served, result.Held)
	heldLocally := slices.DeleteFunc(local.Held, func(role string) bool { return !slices.Contains(own.Holding, role) })
	h.runner.Block(p.Name, blocked, quiesce.BlockedRoles(served, heldLocally), result.Longest)
	return result.Calls, len(result.Held) > 0 && !slices.ContainsFunc(result.Reading, func(role string) bool { return !blocked[role] })
}

// livePeersServing returns the other nodes that are alive and serve a role of p.
func (n *Node) livePeersServing(s *consensus.State, p topology.Pipeline) []topology.NodeID {
	return slices.DeleteFunc(n.liveRosterPeers(s), func(id topology.NodeID) bool {
		node, _ := s.Node(id)
		return !slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return p.ServedBy(node, r.Name) })
	})
}

// haltAllPipelines halts the pipelines of a leaving node until finish is called. runEnds means that a run ends when
// this node's taps stop. In that case finish first waits for the calls in flight on other nodes, because this node may
// store the output journal to which their results are written.
func (n *Node) haltAllPipelines(ctx context.Context, runEnds bool) (finish func()) {
	ctx, cancel := context.WithCancel(ctx)
	drained := make(chan struct{})
	var rounds, calls sync.WaitGroup
	for _, p := range n.consensus.State().Pipelines {
		hasTap := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Kind == topology.KindTap && p.ServedBy(n.self, r.Name) })
		h := n.newHaltCoordinator(p.Name, runEnds && hasTap)
		callsDone := func() {}
		othersRead := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return !c.Done && c.Holder != n.self.ID })
		if h.request.Ends && (othersRead || n.deadLetters.Replays()) { // A replay of dead letters is a source without a claim.
			calls.Add(1)
			callsDone = sync.OnceFunc(calls.Done)
		}
		rounds.Go(func() { // stopped by cancel
			defer callsDone()
			for ctx.Err() == nil {
				hasCalls, _ := h.runRound(ctx)
				if !hasCalls && wait.Poll(drained) {
					callsDone()
				}
				_ = wait.Sleep(ctx, haltRoundInterval)
			}
		})
	}
	return func() {
		close(drained)
		defer time.AfterFunc(runner.DrainIdle, cancel).Stop()
		calls.Wait()
		cancel()
		rounds.Wait()
	}
}

// Halt halts the slow roles of a pipeline that exists only for the command that runs this node, and whose taps have
// stopped. It returns nil once only records that these roles have not started remain, and the checkpoints are saved.
// If no role is slow, it returns only when ctx is done.
func (n *Node) Halt(ctx context.Context, pipeline string) error {
	h := n.newHaltCoordinator(pipeline, true)
	for {
		if _, done := h.runRound(ctx); done {
			n.runner.SaveCheckpoints(ctx)
			return nil
		}
		if err := wait.Sleep(ctx, haltRoundInterval); err != nil {
			return err
		}
	}
}
