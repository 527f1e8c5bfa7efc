package shardhost

// A window with idle must tell a silent partition from one whose lines are held up on their way. A signal along the links would be
// stuck behind those lines, so the window's node asks the nodes that read.

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/topology"
)

const (
	// flowEvery is the pause between two rounds of questions. A partition becomes idle up to that much later.
	flowEvery = 200 * time.Millisecond
	// flowWait is how long a round waits for a node. That covers a round trip between continents.
	flowWait = 400 * time.Millisecond
)

// flowWatch keeps the newest Flow upstream of a role, while that role asks for it.
type flowWatch struct {
	wanted chan struct{} // a flag: another round is due
	newest atomic.Pointer[state.Flow]
}

func newFlowWatch() *flowWatch {
	w := &flowWatch{wanted: make(chan struct{}, 1)}
	w.newest.Store(new(state.Flow))
	return w
}

// get returns the result of the last round, and asks for another.
func (w *flowWatch) get() *state.Flow {
	wait.Notify(w.wanted)
	return w.newest.Load()
}

// watchFlow does the rounds until ctx is done.
func (r *Role) watchFlow(ctx context.Context) {
	ask := r.host.cfg.AskFlow
	for ask != nil && wait.For(ctx, r.flow.wanted) == nil {
		flow := state.Flow{Asked: time.Now()}
		for _, part := range ask(ctx, r.readersAbove(), r.cfg.Pipeline.Name, flowWait) {
			flow.Heads = append(flow.Heads, part.Heads...)
			flow.Cursors = append(flow.Cursors, part.Cursors...)
		}
		r.flow.newest.Store(&flow)
		_ = wait.Sleep(ctx, flowEvery) // The loop looks at ctx.
	}
}

// readersAbove returns the other nodes that may read records for the role. Any node may take a put.
func (r *Role) readersAbove() (others []topology.NodeID) {
	s := r.host.cfg.Ledger.State()
	p, _ := s.Pipeline(r.cfg.Pipeline.Name)
	whole := p.Whole()
	above := whole.Index().Upstream(nil, r.cfg.Role.Name)
	for _, n := range s.Roster {
		reads := func(role topology.Role) bool {
			return above[role.Name] && (role.Put || role.Kind.Reads() && whole.ServedBy(n, role.Name))
		}
		if n.ID != r.host.cfg.Self.ID && slices.ContainsFunc(whole.Roles, reads) {
			others = append(others, n.ID)
		}
	}
	return others
}
