package supervisor

import (
	"context"
	"slices"

	"weir/internal/exitcode"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
)

// drain is how far a run has come after the first Ctrl-C. The taps end first, then the roles with a time window, then all others.
type drain struct {
	begun    bool
	awaited  bool     // the last status of the first node is still to come
	emitting children // nodes of roles with every that were told to end
}

// onSignal drains at the first Ctrl-C and stops at the second.
func (f *Supervisor) onSignal(ctx context.Context) {
	switch {
	case f.drain.begun || f.stopping():
		f.out.Cut = true
		f.stop(exitcode.ErrInterrupted)
		f.children.each((*child).kill)
	case len(f.children) < len(f.Nodes): // nothing flows yet
		f.stop(exitcode.ErrInterrupted)
	case !slices.ContainsFunc(f.children, f.isTap): // only what is put flows
		f.drain.begun = true
		f.drainOn()
	default:
		f.drain.begun, f.drain.awaited = true, true
		f.Console.PrintLine("weir: interrupted: finishing what is in flight; interrupt again to stop at once")
		f.wg.Go(func() { f.askLast(ctx) })
	}
}

// askLast asks the first node, which is a tap, for the status at its end. Only then does it have the taps told to end.
func (f *Supervisor) askLast(ctx context.Context) {
	var st api.Status
	await, err := api.AtEnd(ctx, "unix:"+f.Socket)
	f.inLoop(ctx, func() {
		if !f.stopping() { // a second signal would not let them finish
			f.children.running(f.isTap).each((*child).terminate)
		}
	})
	if err == nil {
		st, err = await()
	}
	f.inLoop(ctx, func() { f.onLast(st, err) })
}

// onLast takes in what the first node said at its end. Its counts are exact if no other tap went on.
func (f *Supervisor) onLast(st api.Status, err error) {
	f.drain.awaited = false
	if p := runmonitor.PipelineOf(st, f.Plan.File().Pipeline.Name); p.State != "" && err == nil && !f.stopping() {
		f.out.Last, f.out.Exact = &st, !slices.ContainsFunc(f.children[1:], f.isTap)
		if p.State == "failed" {
			f.stop(&node.FailedError{Pipeline: p})
		}
	}
	f.drainOn()
}

// drainOn takes the next step once the taps have ended. The nodes of roles with every end upstream ones first: each emits its open
// window while the nodes downstream still run. The nodes of one role end in turn, so that the last has all its shards.
// When none of them is left, the run stops.
func (f *Supervisor) drainOn() {
	if f.drain.awaited || len(f.children.running(f.isTap)) > 0 {
		return
	}
	left := f.children.running(func(c *child) bool { return f.Plan.File().Roles[f.Plan.StateOwner(c.Role)].Every != 0 })
	for i, c := range left {
		first := !slices.ContainsFunc(left[:i], func(o *child) bool { return o.Role == c.Role })
		fed := slices.ContainsFunc(left, func(o *child) bool { return o.Role != c.Role && f.Plan.Downstream(o.Role)[c.Role] })
		if first && !fed && !slices.Contains(f.drain.emitting, c) {
			f.drain.emitting, f.out.Exact = append(f.drain.emitting, c), false // the node that counted has ended
			c.terminate()
		}
	}
	if len(left) == 0 {
		f.stop(exitcode.ErrInterrupted)
	}
}
