package runner

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/internal/worker/workerconfig"
	"weir/node/internal/membership"
	"weir/topology"
)

const (
	// A draining node polls its roles to see whether they have finished. The interval grows from minDrainPollInterval to
	// drainPollInterval. The first one is short because links without records in flight close immediately.
	minDrainPollInterval = time.Millisecond
	drainPollInterval    = 20 * time.Millisecond
	// DrainQuiet is how long a draining node waits for a role whose records are stuck because another node is missing. A
	// missing node that is only restarting is usually back within that time. The wait also fits into the 10 s that
	// "docker stop" allows.
	DrainQuiet = 8 * time.Second
	// DrainIdle is how long a draining node waits for a role that is not stuck but finishes no record. If the wait times
	// out, other nodes reread or resend the records. The value is the default time for which a long-running program may be
	// silent before it is killed.
	DrainIdle = workerconfig.DeadlineDefault
	// DrainLost is the longer wait that replaces DrainIdle for a tap that cannot reread its input, because giving up loses
	// its records. The value is the default time for which a program may be silent in "mode: each", which starts a process
	// for each record.
	DrainLost = workerconfig.DeadlineEach
	// lossyDrainTimeout is how long a draining node waits for its lossy edges after it has finished everything else.
	lossyDrainTimeout = time.Second
	// drainWarnInterval is the time between two warnings about a role that makes no progress.
	drainWarnInterval = 5 * time.Second
	// LeaveTimeout is how long a leaving node waits for the Raft log if the cluster has no leader. It covers several
	// elections.
	LeaveTimeout = 2 * time.Second
)

// Drain finishes the node's work before a graceful shutdown. It returns when all records that this node has read are
// acked, and no other node sends to it. It does not wait for roles that have timed out. Nor does it wait for roles
// whose records are queued at a halted role downstream, since a halted role starts no more work.
//
//  1. The node's shards move to other nodes.
//  2. The node leaves the roster, so that it gets no more records. Unacked records of its own taps may still need one
//     of its other roles, though. While there are such records, it therefore leaves only if other nodes can take over
//     those taps and serve all its roles.
//  3. The node drains the outgoing links of each finished role. The node at the other end may be leaving too, and
//     cannot finish until those links have closed.
//
// Meanwhile each role that aggregates its input in time windows closes its open window, and Drain waits for the result.
//
// If all nodes stop at the same time, there may be no leader to accept the departure. Drain then returns an error after
// LeaveTimeout, by which time the nodes that send to this one have stopped too.
func (rn *Runner) Drain(ctx context.Context) error {
	defer rn.awaitFailedRoles(ctx)
	rn.awaitShardsMoved(ctx)
	// If a role has stored input or results only on this node, they are about to be lost, so mark its pipeline as failed.
	// The last node skips this: nobody is left to learn of a failure, which would only stop roles that can still finish.
	if len(rn.Consensus.State().Roster) > 1 {
		rn.failIfStateLost(ctx)
	}
	// Roles with time windows get the same check at the end, after they have emitted what they could.
	defer rn.failIfWindowsLost(ctx)
	var leaveErr error // why the Raft log did not accept the departure
	roles := make(map[*roleRunner]*drainProgress)
	// Injected records come from "weir put" or from a replay of dead letters, instead of from a running tap.
	injectionProgress := newDrainProgress(0)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	var leaveResult chan error // nil unless Withdraw is running
	backoff := wait.Backoff{Min: minDrainPollInterval, Max: drainPollInterval}
	for {
		s := rn.Consensus.State()
		busyTaps, receiving, done := rn.classifyRoles(s, roles)
		// Wait for injected records for as long as they keep being acked.
		injecting := rn.Injections.IsBusy() && injectionProgress.observe(rn.Injections.AckedRecords()) <= DrainIdle
		if injecting {
			injectionProgress.warnIfStalled(rn.Log, "put", DrainIdle)
		}
		// flushing has the roles that are still emitting a time window. leaveBlockers has those that must finish before the node
		// leaves the roster.
		leaveBlockers, flushing := rn.flushWindows(s, roles, busyTaps, receiving, injecting, leaveErr != nil)
		if busyTaps = append(busyTaps, leaveBlockers...); len(flushing) == 0 && (leaveErr != nil || len(busyTaps) == 0 && len(receiving) == 0 && !injecting) {
			return leaveErr
		}
		if _, inRoster := s.Node(rn.Self.ID); !inRoster {
			rn.requestLinkDrain(ctx, done)
		} else if leaveResult == nil && leaveErr == nil && len(receiving) > 0 && !injecting && (len(busyTaps) == 0 || rn.othersCanTakeOver(s, busyTaps)) {
			leaveResult = make(chan error, 1) // buffered, because Drain may have returned
			wg.Go(func() { leaveResult <- rn.Withdraw(ctx) })
		}
		select {
		case leaveErr = <-leaveResult:
			leaveResult = nil
			backoff.Reset()
		case <-time.After(backoff.Next()):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// classifyRoles updates the progress of all roles and sorts them into three groups: taps with unacked records, roles
// that other nodes still send to, and roles that have finished or timed out. A role may be in none of the groups.
func (rn *Runner) classifyRoles(s *state.State, roles map[*roleRunner]*drainProgress) (busyTaps, receiving, done []*roleRunner) {
	for _, rr := range rn.allRoles() {
		if roles[rr] == nil {
			roles[rr] = newDrainProgress(rr.finishedRecords())
		}
		hasSenders := rr.inlet != nil && rr.inlet.HasRemoteInput(rn.Self.ID)
		if hasSenders || rr.isBusy() {
			roles[rr].busyAt = time.Now()
		}
		lossy := time.Since(roles[rr].busyAt) < lossyDrainTimeout && rr.hasLossyInFlight()
		switch {
		case rn.shouldAbandon(s, rr, roles[rr]):
			done = append(done, rr)
		case rr.emitsWindows():
			if hasSenders {
				receiving = append(receiving, rr)
			}
		case rr.cfg.Tap != nil && (rr.isBusy() || lossy):
			busyTaps = append(busyTaps, rr)
		case hasSenders || lossy:
			receiving = append(receiving, rr)
		case !rr.isBusy() && (rr.inlet == nil || !rr.inlet.HasRemoteInput("")): // No node has a link to it, not even this one.
			done = append(done, rr)
		}
	}
	for _, rr := range slices.Concat(busyTaps, receiving) {
		// A halted role is not stalled while a call that it has already started may still be running.
		if time.Since(roles[rr].progressAt) >= time.Duration(rr.halt.callTimeout.Load()) {
			roles[rr].warnIfStalled(rn.Log, rr.key.Pipeline+"/"+rr.key.Role, rr.drainTimeout())
		}
	}
	return busyTaps, receiving, done
}

// requestLinkDrain asks Runner.Run to drain the links that start at these roles.
func (rn *Runner) requestLinkDrain(ctx context.Context, roles []*roleRunner) {
	for _, rr := range roles {
		select {
		case rn.drainRequests <- rr.key:
		case <-ctx.Done():
			return
		}
	}
}

// othersCanTakeOver reports whether other nodes can resume the partitions of these taps, and serve all roles of this
// node.
func (rn *Runner) othersCanTakeOver(s *state.State, taps []*roleRunner) bool {
	// Other nodes can resume a tap only if it is Shared, which means that they see the same input.
	return !slices.ContainsFunc(taps, func(rr *roleRunner) bool { return !rr.caps.Shared }) &&
		!slices.ContainsFunc(rn.allRoles(), func(rr *roleRunner) bool {
			p, _ := s.Pipeline(rr.key.Pipeline)
			return rr.ctx.Err() == nil && !membership.Served(s, p.WithDraining(), rr.key.Role, rn.Self.ID)
		})
}

// drainProgress tracks one role while its node drains.
type drainProgress struct {
	numFinished    uint64
	progressAt     time.Time // when finished last changed
	stuck          bool
	unstuckAt      time.Time // the last time at which the role was not stuck
	warnedAt       time.Time
	busyAt         time.Time // the last time at which the role had work other than records on lossy edges
	abandoned      bool
	windowClosed   bool      // the role's window was closed while other nodes still sent to it
	outputDeadline time.Time // when to stop waiting for that window's output; zero means once it is acked
}

func newDrainProgress(finished uint64) *drainProgress {
	now := time.Now()
	return &drainProgress{numFinished: finished, progressAt: now, unstuckAt: now, warnedAt: now, busyAt: now}
}

// observe records the current count of finished records, and returns for how long that count has not changed.
func (p *drainProgress) observe(finished uint64) time.Duration {
	if finished != p.numFinished {
		before := *p
		*p = *newDrainProgress(finished)
		p.busyAt = before.busyAt
		p.windowClosed = before.windowClosed
		p.outputDeadline = before.outputDeadline
	}
	return time.Since(p.progressAt)
}

// warnIfStalled logs, once per drainWarnInterval, that a role makes no progress and how much longer the node will wait.
func (p *drainProgress) warnIfStalled(log *slog.Logger, role string, limit time.Duration) {
	if time.Since(p.warnedAt) < drainWarnInterval {
		return
	}
	p.warnedAt = time.Now()
	idle := time.Since(p.progressAt)
	remaining := limit - idle
	if p.stuck {
		remaining = min(remaining, DrainQuiet-time.Since(p.unstuckAt))
	}
	log.Warn("still draining: no record was finished", "role", role, "for", idle.Round(time.Second), "gives_up_in", remaining.Round(time.Second))
}

// shouldAbandon updates p and reports whether the node stops waiting for the role.
func (rn *Runner) shouldAbandon(s *state.State, rr *roleRunner, p *drainProgress) bool {
	idle := p.observe(rr.finishedRecords())
	if p.stuck = rn.isStuck(s, rr); !p.stuck {
		p.unstuckAt = time.Now()
	}
	if rr.halt.blocked.Load() {
		p.abandoned = true
		return true
	}
	wasAbandoned := p.abandoned
	p.abandoned = idle > rr.drainTimeout() || time.Since(p.unstuckAt) > DrainQuiet
	if p.abandoned && !wasAbandoned && rr.isBusy() {
		rn.Log.Warn("drain abandoned with records in flight", "role", rr.key.Pipeline+"/"+rr.key.Role, "lost", rr.caps.ReadsOnce)
	}
	return p.abandoned
}

// drainTimeout returns how long a draining node waits while the role finishes no record.
func (rr *roleRunner) drainTimeout() time.Duration {
	base := DrainIdle
	if rr.caps.ReadsOnce || rr.isComputingWindow() {
		base = DrainLost
	}
	// Deadline is how long the role's handler may make no progress before its records fail. callTimeout is how long the calls
	// that a halted role has already started may take.
	return max(base, rr.cfg.Deadline, rr.cfg.DrainTimeout, time.Duration(rr.halt.callTimeout.Load()))
}

// isStuck reports whether the records of a role are waiting for a missing node. That is so if an edge of the role, or
// of a role downstream, has no link or leads to a role that no node serves. Edges from the port "dead" are ignored,
// because few records take them. Records that can be neither resent nor reread never count as stuck, because this node
// has to finish them.
func (rn *Runner) isStuck(s *state.State, rr *roleRunner) bool {
	if rr.inlet == nil && rr.caps.ReadsOnce {
		return false
	}
	p, _ := s.Pipeline(rr.key.Pipeline)
	pipeline := p.WithDraining()
	served := func(role string) bool { return membership.Served(s, pipeline, role, "") }
	downstream := []string{rr.key.Role}
	for i := 0; i < len(downstream); i++ {
		local := rn.findRole(roleconfig.Key{Pipeline: p.Name, Role: downstream[i]})
		if local != nil && local.outlet != nil && slices.ContainsFunc(local.outlet.Stats(), isDisconnected) {
			return true
		}
		if local != nil && local.state != nil && local.state.Stalled() != "" {
			return true
		}
		for _, e := range pipeline.Graph.Out(downstream[i]) {
			to := rn.findRole(roleconfig.Key{Pipeline: p.Name, Role: e.To})
			// The edges of the role itself (i == 0) were checked through its outlet above. Further downstream, an edge is stuck
			// if no node in the roster serves its target. There is one exception, because this node keeps its links after leaving
			// the roster. If both roles of the edge run here, and no node in the roster serves its upstream role either, the
			// records cross the edge within this node.
			if i > 0 && e.Port != topology.PortDead && !served(e.To) && (local == nil || to == nil || served(e.From)) {
				return true
			}
			if !slices.Contains(downstream, e.To) {
				downstream = append(downstream, e.To)
			}
		}
	}
	return false
}

// commitContext limits the wait for the last proposals of a node or a role. LeaveTimeout applies only if the cluster has
// no leader. One that has a leader is merely slow, and gets DrainIdle.
func (rn *Runner) commitContext(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, DrainIdle)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer cancel()
		for delay := LeaveTimeout + rn.Slack(); wait.Sleep(ctx, delay) == nil && rn.Consensus.Quorum(); {
			delay = drainPollInterval
		}
	})
	return ctx, func() { cancel(); watcher.Wait() }
}

// Withdraw removes this node from the roster. Without a leader, it gives up after LeaveTimeout.
func (rn *Runner) Withdraw(ctx context.Context) error {
	ctx, cancel := rn.commitContext(ctx)
	defer cancel()
	hasLeft := func(s *state.State) bool { _, inRoster := s.Node(rn.Self.ID); return !inRoster }
	// The argument true marks the eviction as a graceful departure.
	if err := rn.Consensus.ProposeUntil(ctx, state.Evict(true, rn.Self.ID), hasLeft); err != nil {
		return fmt.Errorf("leave the cluster: no leader has responded in time: %w", err)
	}
	return nil
}
