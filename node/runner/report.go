package runner

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"weir/internal/base/fieldpath"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/node/report"
	"weir/stream"
)

// Report fills in the runner's part of a node's status report: stats and wait reasons for each role. weir status merges
// the reports of all nodes.
//
// The report also covers injections. An injection is a temporary source that feeds records into a pipeline from outside
// its running taps: the records of weir put, or replayed dead letters. No node serves the tap that weir put writes to,
// so that tap is reported by the nodes that have run an injection for it.
func (rn *Runner) Report(r *report.Node) {
	r.Epoch, r.Draining, r.Idle = rn.reconciledEpoch.Load(), rn.draining.Load(), rn.idleReasonsByName()
	r.SickDisk = rn.diskProblem()
	// Programs maps each role to a hash of its program.
	r.Programs = make(map[string]string)
	for _, role := range rn.Roles {
		if role.Program != "" {
			r.Programs[role.Name] = role.Program
		}
	}
	rn.addAdoptedPrograms(r.Programs) // the roles that take their settings from a pipeline in the Raft log
	for _, rr := range rn.allRoles() {
		// Omit roles that are not allowed to run, so that the end of the run does not wait for them.
		if _, idle := r.Idle[rr.key.Pipeline+"/"+rr.key.Role]; !idle && !rr.isFromFailedRun() {
			r.Roles = append(r.Roles, rr.report())
		}
	}
	r.Roles = append(r.Roles, rn.injections.report()...)
}

// successReporter is a handler that knows whether it has processed any line without an error.
type successReporter interface{ Succeeded() bool }

// interpretedReporter is a handler that knows which parts of its jq filters are interpreted instead of compiled.
type interpretedReporter interface{ Interpreted() []string }

func (rr *roleRunner) report() report.Role {
	// DeadWaits is why dead letters cannot be stored yet. Round identifies the current run of a pipeline with a cron
	// schedule. Remembers means that the role has a response cache, and Resumed that it continues an earlier run.
	out := report.Role{
		Pipeline: rr.key.Pipeline, Role: rr.key.Role, Tap: rr.cfg.Tap != nil, DeadWaits: rr.DeadWaits(rr.key.Pipeline, rr.key.Role),
		Round: rr.scheduledRunID, Remembers: rr.cfg.Remembers, StartedMS: rr.startedAt.UnixMilli(), Resumed: rr.resumed,
	}
	if rr.outlet != nil {
		stats := rr.outlet.Stats()
		for _, st := range stats {
			out.Edges = append(out.Edges, report.NewEdge(rr.key.Pipeline, st))
		}
		out.LacksMemory = rr.outlet.LacksMemory()
		out.Links, out.LossyLinks = rr.Links.Troubles(rr.key.Pipeline, rr.key.Role, stats) // links that do not work, although their peers are alive
	}
	if rr.input != nil { // the role is a sink, or has state
		rr.reportInput(&out)
	}
	if h, ok := rr.cfg.Handler.(stream.HandlerWaiter); ok {
		out.Waits = h.Waits() // Throughout, Waits is the reason why something is waiting or retrying, or "".
	}
	if h, ok := rr.cfg.Handler.(successReporter); ok {
		out.NoSuccess = !h.Succeeded()
	}
	if h, ok := rr.cfg.Handler.(interpretedReporter); ok {
		out.Interpreted = h.Interpreted()
	}
	if h, ok := rr.cfg.Handler.(stream.StderrCounter); ok {
		out.ErrLost = h.ErrLost() // stderr lines that could not be emitted
	}
	out.Calls = callStats(rr.cfg.Handler)
	if c, ok := rr.cfg.Handler.(fieldpath.MissingCounter); ok {
		out.Fields = c.Missing() // field paths that lines have lacked
	}
	if rr.inlet != nil {
		st := rr.inlet.Stats()
		// Times is how long the handlers have been busy, blocked and idle.
		out.Times, out.Handled, out.Bytes, out.Dead = rr.inlet.Times(), st.Handled, st.Bytes, st.Dead
		out.FailedLines, out.NewDeadLines = rr.failedLines.Load(), rr.deadLimit.lines.Load()
		out.Hung = st.Hung // how long a sink's current write has been running, if it is slow
		rr.reportHalt(&out)
		// Stuck describes the handlers that have missed their deadline. Report them only once they keep the role from taking
		// records (Hangs).
		if st.Hangs {
			out.Stuck = st.Stuck
		}
		out.Waits, out.RateLimited = cmp.Or(out.Waits, st.Waits), st.Rests // Rests: records are waiting for the rate limit
	}
	// caps holds the optional methods of the role's tap. Idle explains why it has nothing to read.
	if rr.caps.Idle != nil {
		out.Idle = rr.caps.Idle()
	}
	if rr.caps.Waits != nil {
		out.Waits = cmp.Or(out.Waits, rr.caps.Waits())
	}
	if rr.state != nil {
		rr.reportState(&out)
	}
	if out.Tap {
		rr.reportTap(&out)
	}
	return out
}

// reportInput adds to the report what a sink, or a role with state, has written.
func (rr *roleRunner) reportInput(out *report.Role) {
	out.Fields = rr.input.Missing()
	for _, h := range rr.input.Handlers() {
		st := h.Stats()
		out.Records += st.Records
		out.Lines += st.Lines
		out.Dups += st.Duplicates
		out.Others += st.Nondeterministic // redelivered with different content
		out.Waits = cmp.Or(out.Waits, st.Waits)
		out.Written += h.BytesWritten()
		out.Buffered += h.RecordsBuffered()
		out.NoSuccess = out.Lines == 0 && out.Dups == 0
		out.Begun = isClosed(rr.ready) // The output is open.
	}
}

// reportState adds to the report how much input a role with state has collected, and what it is waiting for.
func (rr *roleRunner) reportState(out *report.Role) {
	var problem string
	out.Gathered, out.Gathers, problem = rr.state.Waits() // bytes collected, and when they will be processed
	out.Waits = cmp.Or(out.Waits, problem)
	out.Deduped = rr.state.Dropped()
	if mark := rr.state.Watermark(); mark != nil {
		// HeldBy names the input that holds the watermark back, and Late counts the lines that arrived after their window closed.
		out.Watermark = &api.Watermark{HeldBy: mark.HeldBy, Silent: mark.Silent, Late: mark.Late}
		if !mark.Time.IsZero() {
			out.Watermark.Time = mark.Time.Format(time.RFC3339Nano)
		}
	}
}

// reportTap adds to the report what the role has read, in total and for each partition.
func (rr *roleRunner) reportTap(out *report.Role) {
	out.Times = out.Times.Plus(rr.outlet.Times())
	out.Done, out.Over = rr.isInputDone(), rr.hasStoppedReading() // Over: this node will read nothing more
	rr.mu.Lock()
	defer rr.mu.Unlock()
	out.Waits = cmp.Or(out.Waits, rr.claimRejection, rr.blockedReason)
	if rr.leaseExpired && !rr.paused {
		out.Waits = cmp.Or(out.Waits, "no leader is heard, and another node may read its shared partitions by now")
	}
	// retiredStats holds the totals of the partitions that the role no longer tracks.
	out.Records += rr.retiredStats.Read
	out.Lines += rr.retiredStats.Lines
	out.Bytes += rr.retiredStats.Bytes
	for _, p := range rr.partitions {
		st := p.stats()
		tapStats := api.Tap{Partition: p.name, Read: st.Read, Acked: st.Acked, Done: p.done, Idle: out.Idle}
		// A tap that can find more input in a finished partition also counts its files. corrected subtracts those that the
		// tap has counted twice.
		if tap := rr.caps.Rereads; tap != nil {
			tapStats.Files = p.counts.corrected(tap.Input(p.localName))
		}
		if rr.caps.Unreadable != nil {
			tapStats.Files.Unreadable, tapStats.Unreadable = rr.caps.Unreadable(p.localName)
		}
		if rr.caps.OpenBytes != nil && p.done {
			tapStats.OpenBytes = rr.caps.OpenBytes() // incomplete lines at the end of the input, which are left for the next run
		}
		tapStats.SetAside, tapStats.SetAsideReason = p.skipped.Stats() // bad input that was skipped
		tapStats.Lag, tapStats.LagError = p.lag.status(st, p.done)
		// Lag.Far flags a partition that is far behind. Clear the flag if the lag is only what a downstream sink has buffered
		// and not yet acked.
		if tapStats.Lag.Far && rr.outlet.FeedsBuffer() && p.lag.isLagInFlight(st) {
			tapStats.Lag.Far = false
		}
		if p.run != nil { // this node is reading the partition
			out.Blocks = out.Blocks.Plus(p.lag.lastBlocks()) // counters for estimating the progress within large blocks
		}
		out.Taps = append(out.Taps, tapStats)
		out.Records += st.Read
		out.Lines += st.Lines
		out.Bytes += st.Bytes
	}
}

// markStarted sets the outlet and source of an injection, which makes it appear in reports.
func (reg *injectionRegistry) markStarted(in *Injection, o *stream.Outlet, s *stream.Source) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	in.outlet, in.source = o, s
}

// addToTotals adds the counters of a finished injection to those of earlier ones, and discards its gauges.
func (reg *injectionRegistry) addToTotals(in *Injection) {
	// Only an injection for weir put has a tap. A replay of dead letters uses edges that are in no graph, and is not reported.
	if in.Tap == "" {
		return
	}
	r := in.report()
	for i := range r.Edges {
		r.Edges[i].Links, r.Edges[i].InflightRecords, r.Edges[i].CreditUsed, r.Edges[i].CreditLimit = 0, 0, 0, 0
		// Cramped describes a link that is limited by memory, and Sick lists unhealthy receivers.
		r.Edges[i].SuspectRecords, r.Edges[i].RetryRecords, r.Edges[i].WaitingSlots, r.Edges[i].Cramped = 0, 0, 0, report.Cramped{}
		r.Edges[i].Sick = healthreport.MarkRecovered(r.Edges[i].Sick)
	}
	key := Key{in.Pipeline, in.Tap}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if before, known := reg.totals[key]; known {
		r = before.Plus(r)
	}
	r.Over = true // nothing more is being read
	reg.totals[key] = r
}

// report returns a report for each put tap, covering finished and running injections.
func (reg *injectionRegistry) report() (reports []report.Role) {
	reg.mu.Lock()
	all := maps.Clone(reg.totals)
	running := slices.Collect(maps.Keys(reg.running))
	running = slices.DeleteFunc(running, func(in *Injection) bool { return in.Tap == "" || in.outlet == nil })
	reg.mu.Unlock()
	for _, in := range running {
		key := Key{in.Pipeline, in.Tap}
		r, known := all[key]
		if !known {
			r = report.Role{Pipeline: in.Pipeline, Role: in.Tap, Tap: true}
		}
		r = r.Plus(in.report())
		r.Over = false
		all[key] = r
	}
	for _, key := range slices.SortedFunc(maps.Keys(all), Key.Compare) {
		reports = append(reports, all[key])
	}
	return reports
}

func (in *Injection) report() report.Role {
	st := in.source.Stats()
	r := report.Role{Pipeline: in.Pipeline, Role: in.Tap, Tap: true, Records: st.Read, Lines: st.Lines, Bytes: st.Bytes}
	r.Times, r.LacksMemory = in.outlet.Times(), in.outlet.LacksMemory()
	for _, st := range in.outlet.Stats() {
		st.Edge.Port = "" // The injection sends from a port of its own, which the edge in the graph does not have.
		r.Edges = append(r.Edges, report.NewEdge(in.Pipeline, st))
	}
	return r
}

// countFailedLines wraps the function that stores dead letters, so that it counts their lines. One dead letter may have
// many. It returns nil if store is nil.
func (rr *roleRunner) countFailedLines(store func(context.Context, stream.Letter) error) func(context.Context, stream.Letter) error {
	if store == nil {
		return nil
	}
	return func(ctx context.Context, l stream.Letter) error {
		// Count before the write, during which a quick role would take many more records. A dead letter that exists belongs to
		// a record that an earlier run has left unacked.
		if rr.MaxDead != nil && !rr.DeadExists(l) {
			rr.countTowardsDeadLimit(l.Record.Out)
		}
		// For a pipeline with a cron schedule, record in the Raft log that this run has had a dead letter.
		if err := rr.recordRunHadDeadLetter(ctx); err != nil {
			return err
		}
		err := store(ctx, l)
		if err == nil {
			rr.failedLines.Add(failedLinesOf(l.Record.Out))
		}
		return err
	}
}
