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

// How a node that leaves halts slow roles (stream/halt.go), and learns that only records which they have not begun are left. It halts
// its own roles, and those of all nodes if a run ends with it.

const (
	// callHalt is the name of the question.
	callHalt = "halt"
	// haltEvery is the pause between two rounds of questions, and haltAnswerWait how long a node may take to answer.
	haltEvery      = 20 * time.Millisecond
	haltAnswerWait = time.Second
	// haltStill is how long nothing may have moved on any node: several low-water marks and their round trips.
	haltStill = 150 * time.Millisecond
	// haltStillHere is the same for a node that looks only at itself, since its outputs may be at work elsewhere.
	haltStillHere = time.Second
)

// halting is the halt of one pipeline. One goroutine calls its methods.
type halting struct {
	*Node
	ask       quiesce.Halt
	all, here quiesce.HaltDetector
}

func (n *Node) newHalting(pipeline string, ends bool) *halting {
	return &halting{
		Node: n, ask: quiesce.Halt{Pipeline: pipeline, Ends: ends},
		all: quiesce.HaltDetector{Still: haltStill + n.slack.extra()}, here: quiesce.HaltDetector{Still: haltStillHere},
	}
}

// round renews the halt, and tells the runner which roles need not be waited for. over says that this holds for all that still read.
func (h *halting) round(ctx context.Context) (calls, over bool) {
	s := h.consensus.State()
	p, _ := s.Pipeline(h.ask.Pipeline)
	whole := p.Whole()
	h.ask.Roles = h.runner.Haltable(p)
	if len(h.ask.Roles) == 0 {
		return false, false
	}
	own, _ := h.runner.Halt(ctx, h.ask) // It never fails.
	here := h.here.Observe(map[topology.NodeID]quiesce.Halted{h.self.ID: own}, true, time.Now())
	all := quiesce.HaltResult{Begun: here.Begun, Stores: here.Stores, Longest: here.Longest}
	if (h.runner.Reads(p.Name) || p.Owner == h.self.ID) && (h.ask.Ends || here.Begun) {
		theirs := h.ask
		if !theirs.Ends {
			theirs.Roles = nil
		}
		answers, silent := peers.AskAll[quiesce.Halted](ctx, h.peers, h.working(s, whole), callHalt, theirs, haltAnswerWait+h.slack.extra())
		answers[h.self.ID] = own
		all = h.all.Observe(answers, len(silent) == 0, time.Now())
	}
	h.ask.Begun = all.Begun
	h.ask.Stores = all.Stores
	blocked := quiesce.BlockedRoles(whole, all.Held)
	kept := slices.DeleteFunc(here.Held, func(role string) bool { return !slices.Contains(own.Holding, role) })
	h.runner.Block(p.Name, blocked, quiesce.BlockedRoles(whole, kept), all.Longest)
	return all.Calls, len(all.Held) > 0 && !slices.ContainsFunc(all.Reading, func(role string) bool { return !blocked[role] })
}

// working returns the other nodes that are alive and serve a role of a pipeline.
func (n *Node) working(s *consensus.State, p topology.Pipeline) []topology.NodeID {
	return slices.DeleteFunc(n.staying(s), func(id topology.NodeID) bool {
		node, _ := s.Node(id)
		return !slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return p.ServedBy(node, r.Name) })
	})
}

// haltAll halts the pipelines of a node that leaves, until finish is called. ends says that a run ends with its taps. Then finish first
// waits for the calls on other nodes, since this one may keep their journal.
func (n *Node) haltAll(ctx context.Context, ends bool) (finish func()) {
	ctx, cancel := context.WithCancel(ctx)
	drained := make(chan struct{})
	var rounds, calls sync.WaitGroup
	for _, p := range n.consensus.State().Pipelines {
		tapped := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Kind == topology.KindTap && p.ServedBy(n.self, r.Name) })
		h := n.newHalting(p.Name, ends && tapped)
		called := func() {}
		othersRead := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return !c.Done && c.Holder != n.self.ID })
		if h.ask.Ends && (othersRead || n.letters.Replays()) { // A replay of dead letters has no claim.
			calls.Add(1)
			called = sync.OnceFunc(calls.Done)
		}
		rounds.Go(func() { // It is ended by cancel.
			defer called()
			for ctx.Err() == nil {
				calling, _ := h.round(ctx)
				if !calling && wait.Poll(drained) {
					called()
				}
				_ = wait.Sleep(ctx, haltEvery)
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

// Halt halts the slow roles of a pipeline that only this node's caller has a use for, and whose taps have stopped. It returns nil when
// nothing is left but records that these roles have not begun, and the checkpoints are saved. If no role is slow, it returns only when
// ctx is done.
func (n *Node) Halt(ctx context.Context, pipeline string) error {
	h := n.newHalting(pipeline, true)
	for {
		if _, over := h.round(ctx); over {
			n.runner.SaveCheckpoints(ctx)
			return nil
		}
		if err := wait.Sleep(ctx, haltEvery); err != nil {
			return err
		}
	}
}
