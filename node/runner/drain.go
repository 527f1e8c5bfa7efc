package runner

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/node/worker"
	"weir/topology"
)

const (
	// drainEvery is how often a node that leaves looks whether it has finished. It begins with drainFirst, since idle links end at once.
	drainFirst = time.Millisecond
	drainEvery = 20 * time.Millisecond
	// DrainQuiet is how long a node that leaves waits for a role whose records are stuck. A node that restarts is mostly back by then.
	// docker stop gives a node 10 s.
	DrainQuiet = 8 * time.Second
	// DrainIdle is how long the node waits while a role finishes no record, though none is stuck: as long as a program that stays may
	// be silent. Other nodes read or send the records again.
	DrainIdle = worker.DeadlineDefault
	// DrainLost is the same for a tap that cannot read its records again, since they are lost then: as long as a program that runs for
	// each record may be silent.
	DrainLost = worker.DeadlineEach
	// drainLossy is how long a node that leaves waits for its lossy edges, when it has finished all else.
	drainLossy = time.Second
	// drainWarn is how often the log names a role that finishes nothing.
	drainWarn = 5 * time.Second
	// LeaveTimeout is how long a node waits for the log to take its leave: several elections, and less than the 5 s after which weir up
	// kills a node.
	LeaveTimeout = 2 * time.Second
)

// Drain waits until all records that this node read are acked, and no other node sends to it. It does not wait for roles that it has
// given up, nor for those that Block has named.
//
// To get no more records, the node leaves the roster. While its taps have un-acked records, it does so only if other nodes can read on
// and serve all its roles, since these records may come back here. After that it drains the links of each finished role: the node at the
// other end may be leaving too, and wait for that.
//
// Shards move to other nodes first. A whole role with periods ends its period, and Drain waits for the result: see windows.
//
// If all nodes stop at the same time, there may be no leader to take the leave. Then Drain returns an error after LeaveTimeout, when the
// nodes that send to this one have ended too.
func (rn *Runner) Drain(ctx context.Context) error {
	rn.moveShards(ctx)
	if len(rn.Consensus.State().Roster) > 1 { // else nobody is left to hear of it, and a failure would end the roles that can still finish
		rn.failLost(ctx)
	}
	defer rn.failEmptied(ctx)
	var stays error // why the log has not taken the leave
	roles := make(map[*roleRun]*progress)
	puts := newProgress(0)
	ctx, cancel := context.WithCancel(ctx)
	var leave sync.WaitGroup
	defer leave.Wait()
	defer cancel()
	var left chan error // the result of Withdraw; nil: it does not run
	pause := wait.Backoff{Min: drainFirst, Max: drainEvery}
	for {
		s := rn.Consensus.State()
		reads, fed, done := rn.unfinished(s, roles)
		putting := rn.injections.busy() && puts.idle(rn.injections.acked()) <= DrainIdle
		if putting {
			puts.warn(rn.Log, "put", DrainIdle)
		}
		first, last := rn.windows(s, roles, reads, fed, putting, stays != nil)
		if reads = append(reads, first...); len(last) == 0 && (stays != nil || len(reads) == 0 && len(fed) == 0 && !putting) {
			return stays
		}
		if _, in := s.Node(rn.Self.ID); !in {
			rn.drainLinks(ctx, done)
		} else if left == nil && stays == nil && len(fed) > 0 && !putting && (len(reads) == 0 || rn.handsOver(s, reads)) {
			left = make(chan error, 1) // length 1: we may have returned
			leave.Go(func() { left <- rn.Withdraw(ctx) })
		}
		select {
		case stays = <-left:
			left = nil
			pause.Reset()
		case <-time.After(pause.Next()):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// unfinished returns taps with un-acked records, roles to which other nodes send, and roles that are finished or given up.
func (rn *Runner) unfinished(s *consensus.State, roles map[*roleRun]*progress) (reads, fed, done []*roleRun) {
	for _, rr := range rn.all() {
		if roles[rr] == nil {
			roles[rr] = newProgress(rr.finished())
		}
		isFed := rr.inlet != nil && rr.inlet.Fed(rn.Self.ID)
		if isFed || rr.busy() {
			roles[rr].worked = time.Now()
		}
		lossy := time.Since(roles[rr].worked) < drainLossy && rr.holdsLossy()
		switch {
		case rn.givesUp(s, rr, roles[rr]):
			done = append(done, rr)
		case rr.windowed():
			if isFed {
				fed = append(fed, rr)
			}
		case rr.cfg.Tap != nil && (rr.busy() || lossy):
			reads = append(reads, rr)
		case isFed || lossy:
			fed = append(fed, rr)
		case !rr.busy() && (rr.inlet == nil || !rr.inlet.Fed("")):
			done = append(done, rr)
		}
	}
	for _, rr := range slices.Concat(reads, fed) {
		if time.Since(roles[rr].last) >= time.Duration(rr.halt.awaits.Load()) {
			roles[rr].warn(rn.Log, rr.key.Pipeline+"/"+rr.key.Role, rr.patience())
		}
	}
	return reads, fed, done
}

// drainLinks drains the links that start at these roles.
func (rn *Runner) drainLinks(ctx context.Context, roles []*roleRun) {
	for _, rr := range roles {
		select {
		case rn.retire <- rr.key:
		case <-ctx.Done():
			return
		}
	}
}

// handsOver reports whether other nodes can read on what these taps read, and serve all roles of this node.
func (rn *Runner) handsOver(s *consensus.State, reads []*roleRun) bool {
	return !slices.ContainsFunc(reads, func(rr *roleRun) bool { return !rr.can.Shared }) &&
		!slices.ContainsFunc(rn.all(), func(rr *roleRun) bool {
			p, _ := s.Pipeline(rr.key.Pipeline)
			return rr.ctx.Err() == nil && !Served(s, p.Whole(), rr.key.Role, rn.Self.ID)
		})
}

// progress is how far a role is while its node leaves.
type progress struct {
	finished uint64    // records
	last     time.Time // when the last one was finished
	stuck    bool
	unstuck  time.Time // when its records were last not stuck
	warned   time.Time // when the log last named the role
	worked   time.Time // when it last had more than records on lossy edges
	givenUp  bool
	cut      bool      // its period was ended while other nodes still sent to it
	until    time.Time // when the wait for the output of that period ends; zero: when it is acked
}

func newProgress(finished uint64) *progress {
	now := time.Now()
	return &progress{finished: finished, last: now, unstuck: now, warned: now, worked: now}
}

// idle returns for how long no record was finished.
func (p *progress) idle(finished uint64) time.Duration {
	if finished != p.finished {
		before := *p
		*p = *newProgress(finished)
		p.worked = before.worked
		p.cut = before.cut
		p.until = before.until
	}
	return time.Since(p.last)
}

// warn logs every drainWarn that a role finishes nothing, and how long the node still waits.
func (p *progress) warn(log *slog.Logger, role string, limit time.Duration) {
	if time.Since(p.warned) < drainWarn {
		return
	}
	p.warned = time.Now()
	idle := time.Since(p.last)
	left := limit - idle
	if p.stuck {
		left = min(left, DrainQuiet-time.Since(p.unstuck))
	}
	log.Warn("still draining: no record was finished", "role", role, "for", idle.Round(time.Second), "gives_up_in", left.Round(time.Second))
}

// givesUp reports whether the node no longer waits for a role.
func (rn *Runner) givesUp(s *consensus.State, rr *roleRun, p *progress) bool {
	idle := p.idle(rr.finished())
	if p.stuck = rn.stuck(s, rr); !p.stuck {
		p.unstuck = time.Now()
	}
	if rr.halt.blocked.Load() {
		p.givenUp = true
		return true
	}
	before := p.givenUp
	p.givenUp = idle > rr.patience() || time.Since(p.unstuck) > DrainQuiet
	if p.givenUp && !before && rr.busy() {
		rn.Log.Warn("given up with records in flight", "role", rr.key.Pipeline+"/"+rr.key.Role, "lost", rr.can.ReadsOnce)
	}
	return p.givenUp
}

// patience returns how long a node that leaves waits while the role finishes no record.
func (rr *roleRun) patience() time.Duration {
	least := DrainIdle
	if rr.can.ReadsOnce || rr.computes() {
		least = DrainLost
	}
	return max(least, rr.cfg.Deadline, rr.cfg.Patience, time.Duration(rr.halt.awaits.Load()))
}

// stuck reports whether the records of a role wait for a node that is not there. Then an edge of the role, or of one behind it, has no
// link or leads to a role without nodes. Records that cannot be sent or read again are never stuck: the node has to finish them.
//
// This node may have left the roster and still have its links. Edges of port dead do not count, since few records take them.
func (rn *Runner) stuck(s *consensus.State, rr *roleRun) bool {
	if rr.inlet == nil && rr.can.ReadsOnce {
		return false
	}
	p, _ := s.Pipeline(rr.key.Pipeline)
	whole := p.Whole()
	served := func(role string) bool { return Served(s, whole, role, "") }
	behind := []string{rr.key.Role}
	for i := 0; i < len(behind); i++ {
		here := rn.get(Key{p.Name, behind[i]})
		if here != nil && here.outlet != nil && slices.ContainsFunc(here.outlet.Stats(), cutOff) {
			return true
		}
		if here != nil && here.state != nil && here.state.Stalled() != "" {
			return true
		}
		for _, e := range whole.Graph.Out(behind[i]) {
			to := rn.get(Key{p.Name, e.To})
			if i > 0 && e.Port != topology.PortDead && !served(e.To) && (here == nil || to == nil || served(e.From)) {
				return true
			}
			if !slices.Contains(behind, e.To) {
				behind = append(behind, e.To)
			}
		}
	}
	return false
}

// Withdraw removes this node from the roster. It gives up after LeaveTimeout.
func (rn *Runner) Withdraw(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, LeaveTimeout)
	defer cancel()
	left := func(s *consensus.State) bool { _, in := s.Node(rn.Self.ID); return !in }
	if err := rn.Consensus.ProposeUntil(ctx, consensus.Evict(true, rn.Self.ID), left); err != nil {
		return fmt.Errorf("leave the roster: %w", err)
	}
	return nil
}

// Served reports whether any node of the roster serves a role, apart from the node except.
func Served(s *consensus.State, p topology.Pipeline, role string, except topology.NodeID) bool {
	return slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return n.ID != except && p.ServedBy(n, role) })
}
