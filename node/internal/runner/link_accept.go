package runner

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"weir/internal/roleconfig"
	"weir/node/internal/links"
	"weir/stream/mux"
	"weir/stream/receive"
	"weir/stream/wire"
	"weir/topology"
)

// catchUpTimeout is how long an incoming link waits while this node's cluster state is older than the sender's.
const catchUpTimeout = 2 * time.Second

// HandleLink serves a link that a peer has opened to a role of this node, and returns when the link closes.
//
// Each node computes its links from its own copy of the cluster state, so the sender may be ahead of this node. A link
// that the local state does not allow therefore gets up to catchUpTimeout to become valid before it is rejected.
func (rn *Runner) HandleLink(ctx context.Context, p mux.Peer, c net.Conn) {
	l, err := receive.Accept(c)
	if err != nil {
		rn.Log.Debug("link not accepted", "peer", p.ID, "err", err)
		return
	}
	rr, err := rn.awaitLinkTarget(ctx, l, p.ID)
	if err != nil {
		rn.Log.Debug("link rejected", "peer", p.ID, "role", l.To, "err", err)
		code := wire.CodeRefused
		if errors.Is(err, errStaleState) {
			code = wire.CodeStale
			rn.Hooks.Sometimes("a link is refused because our state is behind")
		}
		_ = l.Refuse(code, err.Error()) // The peer retries even if the rejection is lost.
		return
	}
	serveCtx, cancel := context.WithCancel(ctx)
	// Close the link when the role stops. The role may restart before the sender notices, and the sender would then keep a
	// link to the old inlet instead of connecting to the new one.
	defer context.AfterFunc(rr.linkContext(), cancel)()
	var heartbeats sync.WaitGroup
	// An injection link feeds records into a pipeline from outside its running roles. The records are either replayed dead
	// letters, or lines that a user pushes with the command weir put.
	if pipeline, _ := rn.Consensus.State().Pipeline(l.Pipeline); links.IsInjection(pipeline.WithDraining(), l.From) {
		// An injection link is not in the layout, so nothing else would detect the death of its sender. Beat exchanges heartbeats
		// with the sender until serveCtx is canceled.
		heartbeats.Go(func() { rn.Links.Beat(serveCtx, p.ID) })
	}
	// If the role has restarted on this node, barrier.enter blocks until the links from before the restart have closed.
	if rr.barrier.Enter(serveCtx) {
		err = rr.inlet.Serve(serveCtx, l, p.ID)
		rr.barrier.Leave()
	} else {
		err = l.Refuse(wire.CodeStale, "the role has ended: try again")
	}
	cancel()
	heartbeats.Wait()
	rn.Log.Debug("link ended", "peer", p.ID, "role", l.To, "err", err)
}

// errStaleState rejects a link because this node's cluster state is older than the sender's.
var errStaleState = errors.New("this node's state is behind: try again")

// awaitLinkTarget returns the running role that a link leads to. It waits up to catchUpTimeout for the role to start,
// or for a newer cluster state if the sender has one.
func (rn *Runner) awaitLinkTarget(ctx context.Context, l *receive.Incoming, sender topology.NodeID) (*roleRunner, error) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	for {
		rn.mu.Lock()
		rolesChanged := rn.rolesChanged
		rn.mu.Unlock()
		stateChanged := rn.Consensus.Changed()
		s := rn.Consensus.State()
		err := links.Validate(s, l, sender, rn.Self.ID)
		rr := rn.findRole(roleconfig.Key{Pipeline: l.Pipeline, Role: l.To})
		// The role must be running. If the pipeline runs on a schedule, the role and the sender must also be in the same one of
		// those runs. Otherwise keep waiting, because the role may start soon.
		if err == nil && rr != nil && rr.inlet != nil && rr.ctx.Err() == nil && rr.isInSameRun(s, l.Epoch) {
			return rr, nil
		}
		if err != nil && s.Epoch >= l.Epoch {
			return nil, err
		}
		rn.Hooks.Sometimes("a link waits for our state to catch up")
		select {
		case <-stateChanged:
		case <-rolesChanged:
		case <-ctx.Done():
			return nil, fmt.Errorf("sender epoch %d, receiver epoch %d: %w", l.Epoch, s.Epoch, errStaleState)
		}
	}
}
