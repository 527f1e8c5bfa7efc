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
// off. A halted role finishes the calls in flight and starts no new ones (see stream/slowrole_halt.go). The records
// that it has not started are never acked, so they go to another node or are read again by the next run.
//
// A leaving node halts its own slow roles. If its departure ends the pipeline's run, it halts those of all nodes. It
// repeats these three steps, which make up one round:
//
//  1. It sends the halt request again, which expires unless it is renewed, and collects the status of each node involved.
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
	request                        quiesce.HaltRequest  // updated after each round, and sent in the next
	clusterDetector, localDetector quiesce.HaltDetector // fed with the statuses of all nodes, and of this node alone
}

func (n *Node) newHaltCoordinator(pipeline string, runEnds bool) *haltCoordinator {
	// Still is how long a detector must see no activity before it reports completion. extraWait lengthens such periods
	// while the machine is overloaded.
	return &haltCoordinator{
		Node: n, request: quiesce.HaltRequest{Pipeline: pipeline, Ends: runEnds},
		clusterDetector: quiesce.HaltDetector{Still: clusterIdlePeriod + n.slack.extraWait()}, localDetector: quiesce.HaltDetector{Still: localIdlePeriod},
	}
}

// runRound renews the halt, and tells the runner which roles the drain need not wait for. hasCalls reports whether a
// halted role still has calls in flight. done reports that every source with unacked records is blocked by a halted
// role.
func (h *haltCoordinator) runRound(ctx context.Context) (hasCalls, done bool) {
	s := h.consensus.State()
	p, _ := s.Pipeline(h.request.Pipeline)
	definition := p.Whole()                // includes the roles that an update has removed but that are still draining
	h.request.Roles = h.runner.Haltable(p) // the roles that may be halted, because their records can all be sent again
	if len(h.request.Roles) == 0 {
		return false, false
	}
	ownStatus, _ := h.runner.Halt(ctx, h.request) // never fails
	// Evaluate this node alone first. The argument true says that no status is missing.
	local := h.localDetector.Observe(map[topology.NodeID]quiesce.HaltResponse{h.self.ID: ownStatus}, true, time.Now())
	// The result has three parts. Begun says whether any role has halted. Stores says whether sinks should flush their
	// buffers. Longest is the duration of the longest call.
	result := quiesce.HaltResult{Begun: local.Begun, Stores: local.Stores, Longest: local.Longest}
	// Other nodes matter only if this node reads input for the pipeline, or is its Owner, the node of the command that
	// runs it. Even then, they matter only once the run is ending or a role has halted here.
	if (h.runner.Reads(p.Name) || p.Owner == h.self.ID) && (h.request.Ends || local.Begun) {
		remote := h.request
		if !remote.Ends {
			remote.Roles = nil // only query the other nodes, without halting their roles
		}
		statuses, unresponsive := peers.AskAll[quiesce.HaltResponse](ctx, h.peers, h.livePeersServing(s, definition),
			haltCall, remote, haltResponseTimeout+h.slack.extraWait())
		statuses[h.self.ID] = ownStatus
		result = h.clusterDetector.Observe(statuses, len(unresponsive) == 0, time.Now())
	}
	h.request.Begun = result.Begun
	h.request.Stores = result.Stores
	// Held lists the halted roles that will let no further record through. These and all roles upstream of them are blocked.
	blocked := quiesce.BlockedRoles(definition, result.Held)
	// A halted role either returns its queued records to their senders or keeps them. Holding lists the roles that keep
	// them, and only those block anything on this node.
	heldLocally := slices.DeleteFunc(local.Held, func(role string) bool { return !slices.Contains(ownStatus.Holding, role) })
	// The drain skips sources that are blocked anywhere in the cluster, and other roles only if they are blocked here.
	h.runner.Block(p.Name, blocked, quiesce.BlockedRoles(definition, heldLocally), result.Longest)
	// Reading lists the sources that still have unacked records.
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
	var rounds, pipelinesWithCalls sync.WaitGroup
	for _, p := range n.consensus.State().Pipelines {
		hasTap := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Kind == topology.KindTap && p.ServedBy(n.self, r.Name) })
		h := n.newHaltCoordinator(p.Name, runEnds && hasTap)
		callsDone := func() {}
		othersAreReading := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return !c.Done && c.Holder != n.self.ID })
		// If the run ends, finish must wait for calls while records still come from other nodes' partitions, or from a replay
		// of dead letters that this node coordinates. A replay has no claim, so it is checked separately.
		if h.request.Ends && (othersAreReading || n.deadLetters.Replays()) {
			pipelinesWithCalls.Add(1)
			callsDone = sync.OnceFunc(pipelinesWithCalls.Done)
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
		// Bound the wait by the time that a drain grants to a role that finishes no record.
		defer time.AfterFunc(runner.DrainIdle, cancel).Stop()
		pipelinesWithCalls.Wait()
		cancel()
		rounds.Wait()
	}
}

// Halt halts the slow roles of a one-off pipeline, which lives only as long as the command that runs this node. Its taps
// must have stopped. Halt returns nil once the checkpoints are saved, and the only records left are those that the slow
// roles have not started. If no role is slow, it returns only when ctx is done.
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
