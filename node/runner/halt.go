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
	// haltLeaseTimeout is how long a role stays halted after the last request. A node that is shutting down requests the
	// halt, and needs less time than this to leave. If the entire run ends with it, the role never resumes. If only that
	// node was stopped, the lease expires and the role resumes.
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
	blocked     atomic.Bool  // the role's records wait at a halted role downstream, so a draining node does not wait for their acks
	callTimeout atomic.Int64 // how long the calls in flight may plausibly take, in nanoseconds

	mu        sync.Mutex
	lease     *time.Timer // nil until the first halt request; protected by mu
	runEnding bool        // a request said that the entire run is ending; protected by mu
}

// Haltable returns the roles of a pipeline that can halt without losing any record.
func (rn *Runner) Haltable(p consensus.Pipeline) []string { return rn.haltableRoles(p) }

func (env *nodeEnv) haltableRoles(p consensus.Pipeline) []string {
	full := p.Whole() // the complete pipeline, including the roles that are draining
	hasState := slices.ContainsFunc(full.Roles, func(r topology.Role) bool { return r.Kind == topology.KindWhole })
	takesJobs := jobs.HasJobTap(full)
	// A node's Disk field says that it has a data directory.
	hasDisk := env.Self.Disk || slices.ContainsFunc(env.Consensus.State().Roster, func(n topology.Node) bool { return n.Disk })
	switch {
	case p.Failed != nil:
		return nil
	// A pipeline with an Owner belongs to a command such as weir run --join. Its state and jobs are deleted when that
	// command exits.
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
func (rn *Runner) Halt(ctx context.Context, req quiesce.Halt) (resp quiesce.Halted, _ error) {
	ctx, cancel := context.WithTimeout(ctx, journalSyncTimeout)
	defer cancel()
	roles := slices.DeleteFunc(rn.allRoles(), func(rr *roleRunner) bool { return rr.key.Pipeline != req.Pipeline || rr.ctx.Err() != nil })
	for _, rr := range roles {
		// cfg.Version is set only for a role whose calls may be expensive. Once any role has halted (req.Begun), the other
		// roles get the request too, so that merges do not time out on missing parts.
		if slices.Contains(req.Roles, rr.key.Role) && (rr.cfg.Version != nil || req.Begun) {
			rr.renewHalt(req.Ends) // Ends: the entire run is ending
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
		case stream.HaltHolding: // halted, and keeps its queued records
			resp.Holding = append(resp.Holding, rr.key.Role)
		case stream.HaltReturning: // halted, and returns its queued records to their senders
			resp.Returning = append(resp.Returning, rr.key.Role)
		default:
			resp.Open = append(resp.Open, rr.key.Role) // not halted
		}
		// The Works fields are set while a role is still processing records. In a halted role, that means calls in flight,
		// which resp.Calls reports.
		resp.Works = resp.Works || st.Works
		if st.Works && st.Halt != stream.HaltNone {
			resp.Calls = true
			longest, _ := rr.inlet.LongestCall()
			resp.Longest = max(resp.Longest, longest)
		}
		// resp.Buffers reports a sink with records that it has not stored yet. The requester sets req.Stores once all other
		// work has stopped, to have those records flushed.
		if rr.input != nil && slices.ContainsFunc(rr.input.Handlers(), func(h *stream.SinkHandler) bool { return h.RecordsUnstored() > 0 }) {
			resp.Buffers = true
			if req.Stores {
				rr.inlet.FlushBuffer()
			}
		}
	}
	return resp, nil
}

// renewHalt halts the role for another haltLeaseTimeout, if its calls are slow. The role returns its queued records to
// their senders, unless the run is ending and no other node could take them.
func (rr *roleRunner) renewHalt(runEnding bool) {
	h := &rr.halt
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lease == nil {
		h.lease = time.AfterFunc(haltLeaseTimeout, func() { rr.inlet.Halt(stream.HaltNone) })
		context.AfterFunc(rr.ctx, func() { h.lease.Stop() })
	}
	h.lease.Reset(haltLeaseTimeout)
	h.runEnding = h.runEnding || runEnding
	if h.runEnding {
		rr.inlet.Halt(stream.HaltHolding)
	} else {
		rr.inlet.Halt(stream.HaltReturning)
	}
}

// haltProgress returns the number of records that the role has handled, plus the acked records of its sources. A record
// that is returned to its sender counts as neither.
func (rr *roleRunner) haltProgress() (n uint64) {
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

// Reads reports whether records of a pipeline originate on this node: in a tap, a role with state, or a replay of dead
// letters.
func (rn *Runner) Reads(pipeline string) bool {
	// An Injection is a temporary source that brings records into a pipeline, such as a replay of dead letters.
	return rn.injections.anyRunning(func(in *Injection) bool { return in.isReplayInto(pipeline) }) ||
		slices.ContainsFunc(rn.allRoles(), func(rr *roleRunner) bool { return rr.key.Pipeline == pipeline && rr.cfg.Tap != nil })
}

// Block marks roles of a pipeline as blocked: their records are held up by a halted role, so the node's drain must not
// wait for them. sources has the taps and the roles with state among them, and others has the rest. longest is the
// duration of the longest call so far.
func (rn *Runner) Block(pipeline string, sources, others map[string]bool, longest time.Duration) {
	rn.injections.markBlocked(pipeline, sources)
	for _, rr := range rn.allRoles() {
		if rr.key.Pipeline != pipeline {
			continue
		}
		rr.halt.callTimeout.Store(int64(2 * longest))
		if sources[rr.key.Role] || rr.cfg.Tap == nil && others[rr.key.Role] {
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
	if rr.calls.fingerprint == nil || rr.calls.hasJournal {
		return
	}
	var journal responsecache.Journal
	// rr.Answers stores both output journals and response caches. A role with a response cache (cfg.Remembers) needs no
	// journal. The call with a zero fingerprint only tests whether a journal is available.
	if !rr.cfg.Remembers && rr.Answers != nil && rr.Answers.Journal(rr.key.Pipeline, rr.key.Role, [16]byte{}) != nil {
		journal = rr.Answers.Journal(rr.key.Pipeline, rr.key.Role, rr.calls.fingerprint()) // Computing the fingerprint reads the role's files.
	}
	rr.calls.hasJournal = journal != nil
	quota, handler := rr.cfg.CallQuota, rr.cfg.Handler
	// WatchCalls lets the inlet halt and use the journal while calls are slow. With a response cache, or with the quota
	// of calls that --limit sets, they count as slow however long they take.
	rr.inlet.WatchCalls(journal, rr.cfg.Remembers || quota != nil)
	if quota != nil {
		rr.inlet.LimitCalls(func() int64 {
			// Calls that are known to repeat earlier ones do not count against the quota.
			return quota.Left(int64(callStats(handler).Made) - int64(rr.inlet.Repeats().Certain()))
		})
	}
}

// reportHalt adds the counts of repeated and avoided calls and the halt status to a role's report. A run needs them
// when it ends. The role must have an inlet.
func (rr *roleRunner) reportHalt(out *report.Role) {
	out.Calls = out.Calls.Plus(rr.inlet.Repeats().Calls())
	out.Calls.Remembered += rr.inlet.Recalled() // calls that were avoided because the output journal had their outputs
	out.Halted = rr.inlet.Halted()
	out.Ahead = rr.inlet.Ahead() // A sink may have results of records that a restart would read again.
	longest, slow := rr.inlet.LongestCall()
	if slow {
		out.CallWait = max(rr.drainTimeout(), 2*longest) // how long to wait for the calls in flight
	}
}
