package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/internal/peers"
	"weir/node/internal/quiesce"
	"weir/node/internal/runner"
	"weir/topology"
)

// Halting keeps a slow role, such as one that calls a model, from delaying a shutdown until its entire queue is worked
// off. A halted role finishes the calls in flight and starts no new ones. The records that it has not started are never
// acked, so they go to another node or are read again by the next run.
//
// A leaving node halts its own slow roles. If its departure ends the pipeline's run, it halts those of all nodes. It
// repeats these three steps, which make up one round:
//
//  1. It sends the halt request to each node involved, and collects their statuses. A halt expires unless it is renewed
//     in this way.
//  2. A quiesce.HaltDetector decides from the statuses whether only unstarted records remain.
//  3. It tells the runner which roles are blocked, that is, have records waiting at a halted role. The drain does not
//     wait for those roles.

const (
	// haltRPCName names the RPC that renews a halt on another node and returns that node's status.
	haltRPCName = "halt"
	// haltRoundInterval is the delay between two rounds.
	haltRoundInterval = 20 * time.Millisecond
	// haltResponseTimeout is how long a node may take to respond in a round.
	haltResponseTimeout = time.Second
	// clusterIdlePeriod is how long all nodes must make no progress before the halt counts as complete. Acks and low-water
	// marks that are in transit appear in no node's status, so the period allows for several of their round trips.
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

// newHaltCoordinator returns the coordinator for a pipeline. runEnds, which the request carries as Ends, says that the
// entire run is ending, so that no other node could take over the records.
func (n *Node) newHaltCoordinator(pipeline string, runEnds bool) *haltCoordinator {
	// A detector's field Still is how long it must see no activity before it reports completion. extraWait lengthens such
	// periods while the machine is overloaded.
	return &haltCoordinator{
		Node: n, request: quiesce.HaltRequest{Pipeline: pipeline, Ends: runEnds},
		clusterDetector: quiesce.HaltDetector{Still: clusterIdlePeriod + n.slack.extraWait()},
		localDetector:   quiesce.HaltDetector{Still: localIdlePeriod + n.slack.extraWait()},
	}
}

// runRound renews the halt, and tells the runner which roles the drain need not wait for. hasCalls reports whether a
// halted role still has calls in flight. done reports that every source with unacked records is blocked by a halted
// role. A source is a role in which records originate: a tap, or a role with state.
func (h *haltCoordinator) runRound(ctx context.Context) (hasCalls, done bool) {
	s := h.consensus.State()
	p, _ := s.Pipeline(h.request.Pipeline)
	definition := p.WithDraining()         // includes the roles that an update has removed but that are still draining
	h.request.Roles = h.runner.Haltable(p) // the roles that may be halted, because their records can all be sent again
	if len(h.request.Roles) == 0 {
		return false, false
	}
	ownStatus, _ := h.runner.Halt(ctx, h.request) // never fails
	// Evaluate this node alone first. The argument true says that no status is missing.
	local := h.localDetector.Observe(map[topology.NodeID]quiesce.HaltResponse{h.self.ID: ownStatus}, true, time.Now())
	// Unless other nodes are queried below, three local findings stand for the cluster: whether any role has halted (Begun),
	// whether sinks should now flush their buffers (Stores), and the duration of the longest call.
	result := quiesce.HaltResult{Begun: local.Begun, Stores: local.Stores, Longest: local.Longest}
	// Other nodes matter only if records of the pipeline originate on this node, or if the command that runs the pipeline
	// runs on this node, which makes the node its Owner. Even then, they matter only once the run is ending or a role has
	// halted here.
	if (h.runner.Reads(p.Name) || p.Owner == h.self.ID) && (h.request.Ends || local.Begun) {
		remote := h.request
		if !remote.Ends {
			remote.Roles = nil // only query the other nodes, without halting their roles
		}
		statuses, unresponsive := peers.AskAll[quiesce.HaltResponse](ctx, h.peers, h.livePeersServing(s, definition),
			haltRPCName, remote, haltResponseTimeout+h.slack.extraWait())
		statuses[h.self.ID] = ownStatus
		result = h.clusterDetector.Observe(statuses, len(unresponsive) == 0, time.Now())
	}
	h.request.Begun = result.Begun
	h.request.Stores = result.Stores
	// result.Held lists the halted roles at which records are stuck for good. These roles are blocked, and so are those
	// upstream of them, up to the nearest sources.
	blocked := quiesce.BlockedRoles(definition, result.Held)
	// A halted role either returns its queued records to their senders or keeps them. Records are stuck on this node only at
	// the roles that keep them, which its status lists in Holding.
	stuckLocally := slices.DeleteFunc(local.Held, func(role string) bool { return !slices.Contains(ownStatus.Holding, role) })
	// The drain will not wait for a source if its records are stuck anywhere in the cluster. For any other role, it stops
	// waiting only if the records are stuck on this node.
	h.runner.Block(p.Name, blocked, quiesce.BlockedRoles(definition, stuckLocally), result.Longest)
	// Reading lists the sources that still have unacked records.
	return result.Calls, len(result.Held) > 0 && !slices.ContainsFunc(result.Reading, func(role string) bool { return !blocked[role] })
}

// livePeersServing returns the other nodes that are alive and serve a role of p.
func (n *Node) livePeersServing(s *state.State, p topology.Pipeline) []topology.NodeID {
	return slices.DeleteFunc(n.liveRosterPeers(s), func(id topology.NodeID) bool {
		node, _ := s.Node(id)
		return !slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return p.ServedBy(node, r.Name) })
	})
}

// haltAllPipelines halts the pipelines of a leaving node until finish is called, which the node does once it has drained.
//
// runEnds is set if the run of a pipeline ends when this node's taps stop. In that case finish first waits for the calls
// in flight on other nodes. They write their results to the output journal, and this node may be the one that stores it.
func (n *Node) haltAllPipelines(ctx context.Context, runEnds bool) (finish func()) {
	ctx, cancel := context.WithCancel(ctx)
	drained := make(chan struct{})
	var rounds, awaitedPipelines sync.WaitGroup
	for _, p := range n.consensus.State().Pipelines {
		hasTap := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Kind == topology.KindTap && p.ServedBy(n.self, r.Name) })
		h := n.newHaltCoordinator(p.Name, runEnds && hasTap)
		callsDone := func() {}
		othersAreReading := slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return !c.Done && c.Holder != n.self.ID })
		// finish waits for this pipeline only if its run ends, and if calls may be in flight for records that did not come from
		// this node's taps. Such records come from partitions that other nodes have claimed, or from a replay of dead letters
		// that this node coordinates.
		if h.request.Ends && (othersAreReading || n.deadLetters.Replays()) {
			awaitedPipelines.Add(1)
			callsDone = sync.OnceFunc(awaitedPipelines.Done)
		}
		rounds.Go(func() { // stopped by cancel
			defer callsDone()
			for ctx.Err() == nil {
				hasCalls, _ := h.runRound(ctx)
				if !hasCalls && wait.Poll(drained) { // Poll reports, without blocking, whether drained is closed
					callsDone()
				}
				_ = wait.Sleep(ctx, haltRoundInterval)
			}
		})
	}
	return func() {
		close(drained)
		// Wait no longer than DrainIdle, which is how long a drain waits for a role that finishes no record.
		defer time.AfterFunc(runner.DrainIdle, cancel).Stop()
		awaitedPipelines.Wait()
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
