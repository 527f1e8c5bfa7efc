package runner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/stream"
)

// A node that leaves emits the open window of each whole role with periods. Such a role reads on when the other taps have stopped.

// windowed reports whether this is a whole role with periods that still reads.
func (rr *roleRun) windowed() bool {
	return rr.state != nil && rr.state.Periodic() && rr.reading.Err() == nil
}

// computes reports whether the program of a role with a window to emit runs.
func (rr *roleRun) computes() bool {
	if !rr.windowed() {
		return false
	}
	_, when, _ := rr.state.Waits()
	return when == stream.WholeRuns
}

// holds reports whether a whole role has lines in its open input, and whether it has others whose results are not acked.
func (rr *roleRun) holds() (open, cut bool) {
	open, cut = rr.state.Holds() // first: a record is counted before the reader goes on
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return open, cut || slices.ContainsFunc(rr.partitions, func(p *partition) bool {
		return p.run != nil && p.run.source != nil && p.run.source.Stats().Read != p.run.source.Stats().Acked
	})
}

// windows ends the period of each role that gets no more records, and stops its reading when the result is acked. It returns the roles
// that are not so far as last. The arguments are those of Drain; stays says that the node cannot leave the roster, so that records keep coming.
//
// Records stop coming when the node has left the roster, but results cannot come back to it then. A role whose results may have to come
// back ends its period before that as well, and so does one with shards, which the leader may take from a node that has left.
// first are the roles that the leave of the roster waits for.
func (rn *Runner) windows(s *consensus.State, roles map[*roleRun]*progress, reads, fed []*roleRun, putting, stays bool) (first, last []*roleRun) {
	for _, rr := range rn.all() {
		at := roles[rr]
		if at == nil {
			continue
		}
		if !rr.windowed() || at.givenUp { // A role with shards learns only when it has begun that it has no periods.
			rr.stopReading()
			continue
		}
		p, _ := s.Pipeline(rr.key.Pipeline)
		upstream := p.Upstream(rr.key.Role)
		before := func(o *roleRun) bool { return o.key.Pipeline == p.Name && slices.Contains(upstream, o.key.Role) }
		reading := putting || slices.ContainsFunc(reads, before)
		gets := slices.Contains(fed, rr) || slices.ContainsFunc(fed, before)
		emits := slices.ContainsFunc(rn.all(), func(o *roleRun) bool { return before(o) && o.windowed() })
		_, in := s.Node(rn.Self.ID)
		switch early := gets && (stays || in && (rr.movable() || rn.comesBack(s, p, rr))); {
		case reading || emits && (!gets || stays):
		case early:
			if !at.cut && isClosed(rr.begun) {
				if open, _ := rr.state.Holds(); !open && rr.movable() { // A step with state has new output for as long as it gets records.
					at.until = time.Now().Add(LeaveTimeout)
				}
				rr.state.Cut()
				at.cut = true
			}
			if _, cut := rr.holds(); cut && (at.until.IsZero() || time.Now().Before(at.until)) {
				first = append(first, rr)
			} else if stays {
				rr.stopReading()
			}
		case !gets:
			rr.state.Cut()
			if open, cut := rr.holds(); !open && !cut {
				rr.stopReading()
			}
			first = append(first, rr)
		}
		last = append(last, rr)
	}
	return first, last
}

// comesBack reports whether the results of a role may pass another node on their way to a role of this one.
func (rn *Runner) comesBack(s *consensus.State, p consensus.Pipeline, rr *roleRun) bool {
	return slices.ContainsFunc(rn.all(), func(here *roleRun) bool {
		return here.key.Pipeline == p.Name && slices.ContainsFunc(p.Upstream(here.key.Role), func(between string) bool {
			return Served(s, p.Whole(), between, rn.Self.ID) && slices.Contains(p.Upstream(between), rr.key.Role)
		})
	})
}

// failLost fails the pipelines whose input, or what came of it, this node takes with it: no other node has that.
func (rn *Runner) failLost(ctx context.Context) {
	for _, rr := range rn.all() {
		if !rr.windowed() && rr.unkept() {
			rr.failLeft(ctx, "with its input")
		}
	}
}

// failEmptied is failLost for the roles with periods, when they have emitted what they could. No other node can take such a role over. So
// its pipeline also fails if a tap before it is still there after LeaveTimeout.
func (rn *Runner) failEmptied(ctx context.Context) {
	for _, rr := range rn.all() {
		if rr.state == nil || !rr.state.Periodic() || !rr.unkept() {
			continue
		}
		if open, cut := rr.holds(); open || cut {
			rr.failLeft(ctx, "with its input")
			continue
		}
		for until := time.Now().Add(LeaveTimeout); rr.tapped() && time.Now().Before(until) && ctx.Err() == nil; {
			time.Sleep(drainEvery)
		}
		if rr.tapped() {
			rr.failLeft(ctx, "after its last output, and no other node can take its place")
		}
	}
}

// tapped reports whether another node serves a role that may still read records for this one.
func (rr *roleRun) tapped() bool {
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	return slices.ContainsFunc(p.Upstream(rr.key.Role), func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind.Reads() && !r.Put && Served(s, p.Whole(), name, rr.Self.ID)
	})
}

// unkept reports whether this is a whole role that is at work, and whose files end with the node.
func (rr *roleRun) unkept() bool {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	claimed := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool {
		return c.Role == rr.key.Role && c.Holder == rr.Self.ID && (!c.Done || rr.more(c.Partition))
	})
	return rr.state != nil && !rr.state.Kept() && claimed && !rr.done() && rr.ctx.Err() == nil
}

// more reports whether a partition of a whole role has lines that it has not passed on.
func (rr *roleRun) more(partition string) bool {
	if rr.state == nil || rr.state.Tap(partition) == nil {
		return false
	}
	open, cut := rr.state.Tap(partition).Holds()
	return open || cut
}

// failLeft fails the pipeline since this node leaves. It gives up after LeaveTimeout.
func (rr *roleRun) failLeft(ctx context.Context, how string) {
	ctx, cancel := context.WithTimeout(ctx, LeaveTimeout)
	defer cancel()
	reason := fmt.Sprintf("role %s: node %s has left %s: start the run again, with --data-dir if nodes may leave", rr.key.Role, rr.Self.ID, how)
	rr.Log.Warn("a pipeline fails, since this node leaves", "pipeline", rr.key.Pipeline, "reason", reason)
	rr.proposeFailure(ctx, rr.key.Pipeline, reason, 1)
}
