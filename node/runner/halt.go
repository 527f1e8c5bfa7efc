package runner

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/internal/jobs"
	"weir/internal/responsecache"
	"weir/node/internal/quiesce"
	"weir/node/report"
	"weir/stream"
	"weir/topology"
)

const (
	// haltLease is how long a role stays halted after the last request. The node that has asked takes less to leave, and then the run
	// ends. If that node was stopped by itself, the role goes on.
	haltLease = 15 * time.Second
	// journalWait is how long a role that has halted waits for its journal in one round.
	journalWait = 500 * time.Millisecond
)

// halt is the state of a role's halt.
type halt struct {
	blocked atomic.Bool  // Its records wait at a role that has halted, so Drain does not wait for them.
	awaits  atomic.Int64 // The calls in flight may well take so many nanoseconds.

	mu    sync.Mutex
	lease *time.Timer // It is nil until the role is asked to halt.
	ends  bool        // It was asked for the end of the whole run.
}

// Haltable returns the roles of a pipeline that may halt, since no record would be lost.
func (rn *Runner) Haltable(p consensus.Pipeline) []string {
	whole := p.Whole()
	hasState := slices.ContainsFunc(whole.Roles, func(r topology.Role) bool { return r.Kind == topology.KindWhole })
	takesJobs := jobs.HasJobTap(whole)
	hasDisk := rn.Self.Disk || slices.ContainsFunc(rn.Consensus.State().Roster, func(n topology.Node) bool { return n.Disk })
	switch {
	case p.Failed != nil:
		return nil
	case p.Owner != "" && (hasState || takesJobs): // These end with the command's run.
		return nil
	case takesJobs && !hasDisk: // The jobs are only in memory.
		return nil
	}
	return quiesce.HaltableRoles(whole, func(r topology.Role) bool {
		claimed := len(p.Partitions(r.Name)) > 0 // A tap that cannot read again makes no claims.
		return claimed && (r.Kind != topology.KindWhole || rn.Self.Disk)
	})
}

// Halt halts the slow ones among the roles of a request, and says how far the pipeline is on this node.
func (rn *Runner) Halt(ctx context.Context, q quiesce.Halt) (a quiesce.Halted, _ error) {
	ctx, cancel := context.WithTimeout(ctx, journalWait)
	defer cancel()
	roles := slices.DeleteFunc(rn.all(), func(rr *roleRun) bool { return rr.key.Pipeline != q.Pipeline || rr.ctx.Err() != nil })
	for _, rr := range roles {
		if slices.Contains(q.Roles, rr.key.Role) && (rr.cfg.Version != nil || q.Begun) {
			rr.renewHalt(q.Ends)
		}
	}
	for _, rr := range roles {
		a.Progress += rr.settled()
		if rr.cfg.Tap != nil && rr.busy() {
			a.Reading = append(a.Reading, rr.key.Role)
		}
		if rr.inlet == nil {
			continue
		}
		st := rr.inlet.HaltStatus(ctx)
		switch st.Halt {
		case stream.HaltHolding:
			a.Holding = append(a.Holding, rr.key.Role)
		case stream.HaltReturning:
			a.Returning = append(a.Returning, rr.key.Role)
		default:
			a.Open = append(a.Open, rr.key.Role)
		}
		a.Works = a.Works || st.Works
		if st.Works && st.Halt != stream.HaltNone {
			a.Calls = true
			longest, _ := rr.inlet.LongestCall()
			a.Longest = max(a.Longest, longest)
		}
		if rr.input != nil && slices.ContainsFunc(rr.input.Handlers(), func(h *stream.SinkHandler) bool { return h.RecordsUnstored() > 0 }) {
			a.Buffers = true
			if q.Stores {
				rr.inlet.FlushBuffer()
			}
		}
	}
	return a, nil
}

// renewHalt halts the role for haltLease, if it is slow.
func (rr *roleRun) renewHalt(ends bool) {
	h := &rr.halt
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lease == nil {
		h.lease = time.AfterFunc(haltLease, func() { rr.inlet.Halt(stream.HaltNone) })
		context.AfterFunc(rr.ctx, func() { h.lease.Stop() })
	}
	h.lease.Reset(haltLease)
	h.ends = h.ends || ends
	if h.ends {
		rr.inlet.Halt(stream.HaltHolding)
	} else {
		rr.inlet.Halt(stream.HaltReturning)
	}
}

// settled adds up the records that the role has handled, and those of its sources that are acked. A record that comes back is neither.
func (rr *roleRun) settled() (n uint64) {
	if rr.inlet != nil {
		n = rr.inlet.Stats().Handled
	}
	rr.mu.Lock()
	defer rr.mu.Unlock()
	for _, p := range rr.partitions {
		n += p.stats().Acked
	}
	return n
}

// Reads reports whether this node has a tap, a role with state or a replay of a pipeline.
func (rn *Runner) Reads(pipeline string) bool {
	return rn.injections.some(func(in *Injection) bool { return in.replays(pipeline) }) ||
		slices.ContainsFunc(rn.all(), func(rr *roleRun) bool { return rr.key.Pipeline == pipeline && rr.cfg.Tap != nil })
}

// Block tells Drain that it must not wait for these roles of a pipeline. sources has the taps and the roles with state among them, and
// others the rest. longest is the time of the longest call so far.
func (rn *Runner) Block(pipeline string, sources, others map[string]bool, longest time.Duration) {
	rn.injections.block(pipeline, sources)
	for _, rr := range rn.all() {
		if rr.key.Pipeline != pipeline {
			continue
		}
		rr.halt.awaits.Store(int64(2 * longest))
		if sources[rr.key.Role] || rr.cfg.Tap == nil && others[rr.key.Role] {
			rr.halt.blocked.Store(true)
		}
	}
}

// costly is what a role has whose calls may be costly. Only Runner.Run uses it.
type costly struct {
	version    func() [16]byte // It is the Version of the newest handler, or nil if the role is cheap.
	journalled bool
}

// watchCalls lets a costly role halt, and gives it a journal as soon as some node can keep one.
func (rr *roleRun) watchCalls() {
	if rr.costly.version == nil || rr.costly.journalled {
		return
	}
	var journal responsecache.Journal
	if !rr.cfg.Remembers && rr.Answers != nil && rr.Answers.Journal(rr.key.Pipeline, rr.key.Role, [16]byte{}) != nil {
		journal = rr.Answers.Journal(rr.key.Pipeline, rr.key.Role, rr.costly.version()) // That reads the role's files.
	}
	rr.costly.journalled = journal != nil
	quota, handler := rr.cfg.CallQuota, rr.cfg.Handler
	rr.inlet.WatchCalls(journal, rr.cfg.Remembers || quota != nil)
	if quota != nil {
		rr.inlet.LimitCalls(func() int64 {
			return quota.Left(int64(callsOf(handler).Made) - int64(rr.inlet.Repeats().Certain()))
		})
	}
}

// reportHalt adds what a run must know at its end to the report of a role with an inlet.
func (rr *roleRun) reportHalt(out *report.Role) {
	out.Calls = out.Calls.Plus(rr.inlet.Repeats().Calls())
	out.Calls.Remembered += rr.inlet.Recalled()
	out.Halted = rr.inlet.Halted()
	out.Ahead = rr.inlet.Ahead()
	longest, slow := rr.inlet.LongestCall()
	if slow {
		out.CallWait = max(rr.patience(), 2*longest)
	}
}
