package runner

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/stream"
	"weir/stream/mux"
	"weir/stream/wire"
	"weir/topology"
)

// catchUp is how long a new link waits while this node's State is older than the sender's.
const catchUp = 2 * time.Second

// HandleLink serves a link that a peer opened, if the link agrees with this node's State within catchUp.
func (rn *Runner) HandleLink(ctx context.Context, p mux.Peer, c net.Conn) {
	l, err := stream.Accept(c)
	if err != nil {
		rn.Log.Debug("link not accepted", "peer", p.ID, "err", err)
		return
	}
	if l.FirstRelease, err = rn.Links.FirstRelease(ctx, p.ID); err != nil {
		_ = l.Refuse(wire.CodeStale, err.Error()) // a peer that does not hear it tries again
		return
	}
	rr, err := rn.accept(ctx, l, p.ID)
	if err != nil {
		rn.Log.Debug("link refused", "peer", p.ID, "role", l.To, "err", err)
		code := wire.CodeRefused
		if errors.Is(err, errStale) {
			code = wire.CodeStale
			rn.Hooks.Sometimes("a link is refused because our state is behind")
		}
		_ = l.Refuse(code, err.Error()) // a peer that does not hear it tries again
		return
	}
	serving, done := context.WithCancel(ctx)
	// The role may end and run again before the sender looks. Then the sender keeps the link, and has to find the new inlet.
	defer context.AfterFunc(rr.linkContext(), done)()
	var beats sync.WaitGroup
	if whole, _ := rn.Consensus.State().Pipeline(l.Pipeline); injects(whole.Whole(), l.From) {
		// No layout has this link, so nothing else finds out that its sender is dead.
		beats.Go(func() { rn.Links.Beat(serving, p.ID) }) // ended by done
	}
	if rr.turn.enter(serving) {
		err = rr.inlet.Serve(serving, l, p.ID)
		rr.turn.leave()
	} else {
		err = l.Refuse(wire.CodeStale, "the role has ended: ask again")
	}
	done()
	beats.Wait()
	rn.Log.Debug("link ended", "peer", p.ID, "role", l.To, "err", err)
}

// errStale refuses a link because this node's State is older than the sender's.
var errStale = errors.New("this node's state is behind: ask again")

// accept finds the role that a link leads to. It waits for a newer State if the sender has one.
func (rn *Runner) accept(ctx context.Context, l *stream.Incoming, from topology.NodeID) (*roleRun, error) {
	ctx, cancel := context.WithTimeout(ctx, catchUp)
	defer cancel()
	for {
		rn.mu.Lock()
		roles := rn.changed
		rn.mu.Unlock()
		changed := rn.Consensus.Changed()
		s := rn.Consensus.State()
		err := rn.check(s, l, from)
		rr := rn.get(Key{l.Pipeline, l.To})
		if err == nil && rr != nil && rr.inlet != nil && rr.ctx.Err() == nil && rr.inRun(s, l.Epoch) { // otherwise the role may start soon
			return rr, nil
		}
		if err != nil && s.Epoch >= l.Epoch {
			return nil, err
		}
		rn.Hooks.Sometimes("a link waits for our state to catch up")
		select {
		case <-changed:
		case <-roles:
		case <-ctx.Done():
			return nil, fmt.Errorf("epoch %d of yours, %d of mine: %w", l.Epoch, s.Epoch, errStale)
		}
	}
}

// check returns an error unless the State has the edge of a link, and its ends serve their roles.
func (rn *Runner) check(s *consensus.State, l *stream.Incoming, from topology.NodeID) error {
	p, ok := s.Pipeline(l.Pipeline)
	whole := p.Whole()
	switch {
	case !ok:
		return fmt.Errorf("there is no pipeline %s", l.Pipeline)
	case p.Failed != nil:
		return fmt.Errorf("pipeline %s failed: %s", l.Pipeline, p.Failed.Reason)
	}
	type end struct {
		id   topology.NodeID
		role string
	}
	ends := []end{{rn.Self.ID, l.To}}
	if edge := l.Edge(); injects(whole, l.From) {
		if err := checkInjected(s, whole, edge, from); err != nil {
			return err
		}
	} else {
		ends = append(ends, end{from, l.From})
		if !slices.ContainsFunc(whole.Graph.Edges, func(e topology.Edge) bool {
			return e.From == edge.From && e.Port == edge.Port && e.To == edge.To
		}) {
			return fmt.Errorf("pipeline %s has no edge %v", l.Pipeline, edge)
		}
	}
	for _, end := range ends {
		if node, ok := s.Node(end.id); !ok || !whole.ServedBy(node, end.role) {
			return fmt.Errorf("node %s does not serve role %s of pipeline %s", end.id, end.role, l.Pipeline)
		}
	}
	return nil
}

// injects reports whether a link from this role belongs to an injection.
func injects(p topology.Pipeline, from string) bool {
	tap, _ := p.Role(from)
	return from == "" || tap.Put
}

// checkInjected does the same for the link of an injection, whose sender need not serve a role.
func checkInjected(s *consensus.State, p topology.Pipeline, edge topology.Edge, from topology.NodeID) error {
	to, has := p.Role(edge.To)
	switch {
	case !has || to.Kind == topology.KindTap:
		return fmt.Errorf("pipeline %s has no role %s that takes records", p.Name, edge.To)
	case edge.From != "" && !slices.ContainsFunc(p.Graph.Out(edge.From), func(e topology.Edge) bool { return e.To == edge.To }):
		return fmt.Errorf("pipeline %s has no edge %s -> %s", p.Name, edge.From, edge.To)
	case !admitted(s, from):
		return errors.New("the node that brings records is not in the roster")
	}
	return nil
}
