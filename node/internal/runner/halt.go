package runner

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/internal/jobs"
	"weir/internal/responsecache"
	"weir/node/internal/hotswap"
	"weir/node/internal/quiesce"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

const (
	// haltLeaseTimeout is how long a role stays halted after the last halt request. Such requests come from a node that is
	// shutting down, which needs less time than this to leave. If the entire run ends with that node, the role never
	// resumes. If only that node was stopped, the role resumes after this timeout.
	haltLeaseTimeout = 15 * time.Second
	// journalSyncTimeout is how long one Halt request waits for halted roles to write their output journals.
	journalSyncTimeout = 500 * time.Millisecond
)

// haltState tracks the halt of a role.
//
// A normal drain processes every record in flight, which takes too long for a role with slow or expensive calls, such
// as requests to a model. Such a role halts instead: it finishes the calls that it has started, and starts no more.
// Its remaining records go to other nodes, or are read again by the next run.
type haltState struct {
	// blocked is set if the role's records are queued at a halted role downstream. They will not be acked, so a draining
	// node does not wait for them.
	blocked      atomic.Bool
	callTimeout  atomic.Int64 // how long a drain waits for the calls in flight, in nanoseconds
	isRestarting atomic.Bool  // the role drains, and will then restart with new settings
	// protectsCalls is set if the role's results are stored for the next run, or its calls have side effects.
	protectsCalls atomic.Bool
	hasFailed     atomic.Bool // the pipeline has failed, and the role only finishes its calls

	mu          sync.Mutex
	resumeTimer *time.Timer // resumes the role; nil until the first halt request; protected by mu
	holdsQueue  bool        // no other node can take the queued records; protected by mu
}

// Haltable returns the roles of a pipeline that can halt without losing any record.
func (rn *Runner) Haltable(p state.Pipeline) []string { return rn.haltableRoles(p) }

func (env *nodeEnv) haltableRoles(p state.Pipeline) []string {
	full := p.WithDraining() // the complete pipeline, including the roles that are draining
	hasState := slices.ContainsFunc(full.Roles, func(r topology.Role) bool { return r.Kind == topology.KindWhole })
	takesJobs := jobs.HasJobTap(full)
	// A node's Disk field says that it has a data directory.
	hasDisk := env.Self.Disk || slices.ContainsFunc(env.Consensus.State().Roster, func(n topology.Node) bool { return n.Disk })
	switch {
	case p.Failed != nil:
		return nil
	// A pipeline with an Owner belongs to a command such as weir run --join. Its state and jobs are deleted when that
	// command exits, so the next run would not find them.
	case p.Owner != "" && (hasState || takesJobs):
		return nil
	case takesJobs && !hasDisk: // The jobs exist only in memory.
		return nil
	}
	// The callback reports whether the next run could read the records of a source again.
	return quiesce.HaltableRoles(full, func(r topology.Role) bool {
		claimed := len(p.Partitions(r.Name)) > 0 // A tap that cannot reread its input makes no claims.
		return claimed && (r.Kind != topology.KindWhole || env.Self.Disk)
	})
}

// Halt halts the slow roles among those that req names, and reports the pipeline's progress on this node. The
// requesting node repeats the call until it exits.
func (rn *Runner) Halt(ctx context.Context, req quiesce.HaltRequest) (resp quiesce.HaltResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, journalSyncTimeout)
	defer cancel()
	roles := slices.DeleteFunc(rn.allRoles(), func(rr *roleRunner) bool { return rr.key.Pipeline != req.Pipeline || rr.ctx.Err() != nil })
	// Records that a leaving node abandons are processed again from its first role on. Without a journal, that would repeat
	// their side effects.
	mustFinish := !req.Ends && slices.ContainsFunc(roles, func(rr *roleRunner) bool { return rr.cfg.NonIdempotent && !rr.canJournal() })
	for _, rr := range roles {
		cannotReturn := !rn.Reads(req.Pipeline) && rr.isOnlyReceiverOf(roles)
		if cannotReturn && mustFinish {
			continue
		}
		// Only a role whose calls may be expensive can halt, and only such a role has a cfg.Version. But once some role has
		// halted (req.Begun), the cheap roles are notified too. Otherwise a merge would time out while it waits for the
		// outputs of the halted role.
		if slices.Contains(req.Roles, rr.key.Role) && (rr.cfg.Version != nil || req.Begun) {
			rr.renewHalt(req.Ends || cannotReturn) // Ends: the entire run is ending
		}
	}
	for _, rr := range roles {
		resp.Progress += rr.haltProgress()
		if rr.cfg.Tap != nil && rr.isBusy() {
			resp.Reading = append(resp.Reading, rr.key.Role) // the sources that are still busy
		}
		if rr.inlet == nil {
			continue
		}
		st := rr.inlet.HaltStatus(ctx)
		switch st.Halt {
		case datapath.HaltHolding: // halted, and keeps its queued records
			resp.Holding = append(resp.Holding, rr.key.Role)
		case datapath.HaltReturning: // halted, and returns its queued records to their senders
			resp.Returning = append(resp.Returning, rr.key.Role)
		default:
			resp.Open = append(resp.Open, rr.key.Role) // not halted
		}
		// st.Works means that the role is still processing records, and resp.Works that any role is. A halted role that is
		// still processing has calls in flight, which sets the flag resp.Calls.
		resp.Works = resp.Works || st.Works
		if st.Works && st.Halt != datapath.HaltNone {
			resp.Calls = true
			longest, _ := rr.inlet.LongestCall()
			resp.Longest = max(resp.Longest, longest)
		}
		// The flag resp.Buffers means that a sink has buffered records. req.Stores is a request to flush them, which the
		// requesting node makes once all other work has stopped.
		if rr.input != nil && slices.ContainsFunc(rr.input.Handlers(), func(h *sinkhandler.Handler) bool { return h.RecordsUnstored() > 0 }) {
			resp.Buffers = true
			if req.Stores {
				rr.inlet.FlushBuffer()
			}
		}
	}
	return resp, nil
}

// isOnlyReceiverOf reports whether one of these local roles has no link to another node of rr's role, and would send any
// returned record back to rr. A node that has left the roster gets no new links.
func (rr *roleRunner) isOnlyReceiverOf(senders []*roleRunner) bool {
	isOnlyLink := func(e datapath.EdgeStats) bool { return e.Edge.To == rr.key.Role && e.Links == 1 }
	return slices.ContainsFunc(senders, func(sender *roleRunner) bool {
		return sender.outlet != nil && slices.ContainsFunc(sender.outlet.Stats(), isOnlyLink)
	})
}

// renewHalt halts the role for another haltLeaseTimeout, if its calls are slow. The role returns its queued records to
// their senders, unless holdsQueue says that no other node could take them.
func (rr *roleRunner) renewHalt(holdsQueue bool) {
	h := &rr.halt
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.resumeTimer == nil {
		h.resumeTimer = time.AfterFunc(haltLeaseTimeout, func() { rr.inlet.Halt(datapath.HaltNone) })
		context.AfterFunc(rr.ctx, func() { h.resumeTimer.Stop() })
	}
	h.resumeTimer.Reset(haltLeaseTimeout)
	h.holdsQueue = h.holdsQueue || holdsQueue
	if h.holdsQueue {
		rr.inlet.Halt(datapath.HaltHolding)
	} else {
		rr.inlet.Halt(datapath.HaltReturning)
	}
}

// haltProgress returns the number of records that the role has handled, plus the acked records of its sources. A record
// that is returned to its sender counts as neither.
func (rr *roleRunner) haltProgress() (n uint64) {
	if rr.inlet != nil {
		n = rr.inlet.Stats().Handled
	}
	return n + rr.tap.AckedRecords()
}

// Reads reports whether records of a pipeline originate on this node: in a tap, a role with state, or a replay of dead
// letters.
func (rn *Runner) Reads(pipeline string) bool {
	return rn.Injections.ReplaysInto(pipeline) ||
		slices.ContainsFunc(rn.allRoles(), func(rr *roleRunner) bool { return rr.key.Pipeline == pipeline && rr.cfg.Tap != nil })
}

// Block marks roles of a pipeline as blocked: their records may be queued at a halted role, so the node's drain must not
// wait for them.
//
// stuckInCluster holds the roles that are blocked according to the reports of all nodes, and all of them are marked.
// stuckLocally holds those that are blocked according to this node alone. Of these, sources (taps and roles with state)
// are not marked. longest is the duration of the longest call so far.
func (rn *Runner) Block(pipeline string, stuckInCluster, stuckLocally map[string]bool, longest time.Duration) {
	rn.Injections.MarkBlocked(pipeline, stuckInCluster)
	for _, rr := range rn.allRoles() {
		if rr.key.Pipeline != pipeline {
			continue
		}
		rr.halt.callTimeout.Store(int64(2 * longest))
		if stuckInCluster[rr.key.Role] || rr.cfg.Tap == nil && stuckLocally[rr.key.Role] {
			rr.halt.blocked.Store(true)
		}
	}
}

// slowCallConfig is the setup of a role whose calls may be expensive. Only the goroutine of Runner.Run uses it.
type slowCallConfig struct {
	fingerprint func() [16]byte // hashes all that determines the current handler's outputs; nil if calls are cheap
	hasJournal  bool
}

// configureSlowCalls allows a role with expensive calls to halt. As soon as some node can store an output journal, it also
// gives the role one, so that a redelivered record does not repeat its call.
func (rr *roleRunner) configureSlowCalls() {
	if rr.slowCalls.fingerprint == nil || rr.slowCalls.hasJournal {
		return
	}
	var journal responsecache.Journal
	// A role with a response cache (cfg.Remembers) needs no journal, unless its calls must not be repeated even after an
	// edit.
	needsJournal := !rr.cfg.Remembers || rr.cfg.NonIdempotent
	if needsJournal && rr.canJournal() {
		journal = rr.ResponseCache.Journal(rr.key.Pipeline, rr.key.Role, rr.slowCalls.fingerprint())
	}
	rr.slowCalls.hasJournal = journal != nil
	rr.halt.protectsCalls.Store(journal != nil || rr.cfg.Remembers || rr.cfg.NonIdempotent)
	quota, handler := rr.cfg.CallQuota, rr.cfg.Handler
	// WatchCalls makes the inlet time the handler's calls. It obeys halt requests and uses the journal only while they are
	// slow. The second argument treats them as slow regardless of their duration. That applies to a role with a response
	// cache, to one that is not idempotent, and to one whose number of calls is limited by the flag --limit.
	rr.inlet.WatchCalls(journal, rr.cfg.Remembers || rr.cfg.NonIdempotent || quota != nil)
	if quota != nil {
		rr.inlet.LimitCalls(func() int64 {
			// Calls that are known for certain to repeat earlier ones do not count against the quota.
			return quota.Left(int64(hotswap.CallStats(handler).Made) - int64(rr.inlet.Repeats().Certain()))
		})
	}
}

// canJournal reports whether some node can store an output journal for the role. It passes a zero fingerprint, because
// computing the real one reads the role's files.
func (rr *roleRunner) canJournal() bool {
	return rr.ResponseCache.Journal(rr.key.Pipeline, rr.key.Role, [16]byte{}) != nil
}

// reportHalt adds the counts of repeated and avoided calls and the halt status to a role's report. A run needs them
// when it ends. The role must have an inlet.
func (rr *roleRunner) reportHalt(out *report.Role) {
	out.Calls = out.Calls.Plus(rr.inlet.Repeats().Calls())
	out.Calls.Remembered += rr.inlet.Recalled() // calls that were avoided because the output journal had their outputs
	out.Halted, out.FinishesCalls = rr.inlet.Halted(), rr.finishesCalls()
	// Ahead is set if the role's sink may have stored results beyond the tap's checkpoint, whose records a restart would
	// read again.
	out.Ahead = rr.inlet.Ahead()
	longest, slow := rr.inlet.LongestCall()
	if slow {
		out.CallWait = max(rr.drainTimeout(), 2*longest) // how long to wait for the calls in flight
	}
}
