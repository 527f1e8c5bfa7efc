package runner

import (
	"cmp"
	"context"
	"errors"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
	"weir/internal/failure/reasoncode"
	"weir/node/api"
	"weir/node/internal/hotswap"
	"weir/node/internal/lag"
	"weir/node/internal/report"
	"weir/stream"
)

// Report fills in the runner's part of a node's status report: stats and wait reasons for each role. weir status merges
// the reports of all nodes.
//
// The report also covers injections. An injection is a temporary source that feeds records into a pipeline from outside
// its running taps: the records of weir put, or replayed dead letters. No node serves the tap that weir put writes to,
// so that tap is reported by the nodes that have run an injection for it.
func (rn *Runner) Report(r *report.Node) {
	r.Epoch, r.Draining = rn.reconciledEpoch.Load(), rn.draining.Load()
	rn.reportIdleRoles(r)
	r.SickDisk = rn.diskProblem() // why this node's disk cannot store state, if it cannot
	// Programs maps each role to a hash of its program.
	r.Programs = make(map[string]string)
	for _, role := range rn.Roles {
		if role.Program != "" {
			r.Programs[role.Name] = role.Program
		}
	}
	// Some roles take their settings from a pipeline in the Raft log. Add their hashes under the key "pipeline/role".
	rn.addAdoptedPrograms(r.Programs)
	for _, rr := range rn.allRoles() {
		// The end of a run waits for the roles that appear in reports, so omit those that are not going to run: the idle ones,
		// and those that a failure of an earlier run has stopped.
		if _, idle := r.Idle[rr.key.Pipeline+"/"+rr.key.Role]; !idle && !rr.isLeftOverFromFailedRun() {
			r.Roles = append(r.Roles, rr.report())
		}
	}
	r.Roles = append(r.Roles, rn.Injections.Report()...)
}

// reportIdleRoles adds the reason for each role that this node serves but is not running, or not in its current version.
func (rn *Runner) reportIdleRoles(r *report.Node) {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	r.Idle, r.IdleCodes, r.IdleRuns = make(map[string]string), make(map[string]reasoncode.Code), make(map[string]uint64)
	r.Outdated = make(map[string]string)
	for key, reason := range rn.outdatedReasons {
		r.Outdated[key.Pipeline+"/"+key.Role] = reason.Error()
	}
	for key, reason := range rn.idleReasons {
		name := key.Pipeline + "/" + key.Role
		r.Idle[name], r.IdleCodes[name] = reason.Error(), reasoncode.Of(reason)
		if failed, ok := errors.AsType[*runStartError](reason); ok {
			r.IdleRuns[name] = failed.run
		}
	}
}

// loadingReporter is a handler that knows how its processes load their code.
type loadingReporter interface {
	LoadingTime() time.Duration // 0 if no process is loading
	EditedModules() []string
}

// successReporter is a handler that knows whether it has processed any line without an error.
type successReporter interface{ Succeeded() bool }

// interpretedReporter is a handler that knows which parts of its jq filters are interpreted instead of compiled.
type interpretedReporter interface{ Interpreted() []string }

// functionReporter is a handler that may call a function. See report.Role.IsFunction.
type functionReporter interface {
	DescribeFunction() (isFunction, hasBody bool)
}

// report returns the status of one role on this node. Here and below, each field or method whose name ends in Waits
// gives the reason why something is waiting or retrying, or "" if nothing is.
func (rr *roleRunner) report() report.Role {
	// DeadWaits is why the role's dead letters cannot be stored yet. Round identifies the current run of a pipeline with a
	// cron schedule. Remembers means that the role has a response cache, and Resumed that it continues an earlier run.
	out := report.Role{
		Pipeline: rr.key.Pipeline, Role: rr.key.Role, Tap: rr.cfg.Tap != nil, DeadWaits: rr.DeadLetters.WaitsOf(rr.key.Pipeline, rr.key.Role),
		Round: rr.scheduledRunID, Remembers: rr.cfg.Remembers, StartedMS: rr.startedAt.UnixMilli(), Resumed: rr.resumed,
	}
	if rr.outlet != nil {
		stats := rr.outlet.Stats()
		for _, st := range stats {
			out.Edges = append(out.Edges, report.NewEdge(rr.key.Pipeline, st))
		}
		out.LacksMemory = rr.outlet.LacksMemory()
		// Report a message for each link that carries no records although its peer is alive. Lossy edges have their own list.
		out.Links, out.LossyLinks = rr.Links.Troubles(rr.key.Pipeline, rr.key.Role, stats)
	}
	// rr.input stores the records that a sink or a role with state receives. Other roles have none.
	if rr.input != nil {
		rr.reportInput(&out)
	}
	if h, ok := rr.cfg.Handler.(stream.HandlerWaiter); ok {
		out.Waits = h.Waits()
	}
	running := hotswap.Running(rr.cfg.Handler)
	if h, ok := running.(loadingReporter); ok {
		out.Loading, out.EditedModules = h.LoadingTime(), h.EditedModules()
	}
	if h, ok := rr.cfg.Handler.(successReporter); ok {
		out.NoSuccess = !h.Succeeded()
	}
	if h, ok := running.(functionReporter); ok {
		out.IsFunction, out.HasBody = h.DescribeFunction()
	}
	if h, ok := running.(interpretedReporter); ok {
		out.Interpreted = h.Interpreted()
	}
	if h, ok := running.(stream.StderrCounter); ok {
		out.ErrLost = h.ErrLost() // not an error, but the number of stderr lines that could not be emitted
	}
	out.LongestFile, out.LongestFileTime = rr.fileScope.LongestRunning()
	out.Calls = hotswap.CallStats(rr.cfg.Handler)
	if version, _ := rr.codeVersion.Load().(func() string); version != nil {
		out.Code = version()
	}
	if c, ok := running.(fieldpath.MissingCounter); ok {
		out.Fields = c.Missing() // field paths that lines have lacked
	}
	out.FinishedLines = rr.finishedLines()
	out.LinesPerSecond = rr.lineRate.Observe(time.Now(), out.FinishedLines)
	out.FailedLines, out.NewDeadLines = rr.failedLines.Load(), rr.deadLimit.lines.Load()
	if rr.inlet != nil {
		st := rr.inlet.Stats()
		// Times is how long the handlers have been busy, blocked and idle.
		out.Times, out.Handled, out.Bytes, out.Dead = rr.inlet.Times(), st.Handled, st.Bytes, st.Dead
		out.DeadPortLines = rr.deadLimit.portLines.Load()
		out.Hung = st.Hung // how long a sink's current write has been running, if it is slow
		out.Unfinished = st.Unfinished
		rr.reportHalt(&out)
		// Stuck counts the handlers that have missed their deadline and not returned. That matters only if st.Hangs is set,
		// which means that all handlers are stuck, so that the role takes no more records.
		if st.Hangs {
			out.Stuck = st.Stuck
		}
		out.Waits, out.RateLimited = cmp.Or(out.Waits, st.Waits), st.IsThrottled
	}
	// rr.caps holds the capabilities, or optional methods, of the role's tap. Its Idle explains why the tap has no input.
	if rr.caps.Idle != nil {
		out.Idle = rr.caps.Idle()
	}
	if server, ok := rr.cfg.Tap.(interface{ RejectedRequests() map[int]uint64 }); ok {
		out.RejectedRequests = server.RejectedRequests()
	}
	if server, ok := rr.cfg.Tap.(interface{ EmptyGets() uint64 }); ok {
		out.EmptyGets = server.EmptyGets()
	}
	if rr.caps.Waits != nil {
		out.Waits = cmp.Or(out.Waits, rr.caps.Waits())
	}
	if rr.state != nil {
		rr.reportState(&out)
	}
	if out.Tap {
		rr.tap.Report(&out)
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
		out.Others += st.Nondeterministic // records that were written again, because they were redelivered with other content
		out.Waits = cmp.Or(out.Waits, st.Waits)
		out.Written += h.BytesWritten()
		out.Buffered += h.RecordsBuffered()
		out.BufferedLines += h.LinesBuffered()
		out.NoSuccess = out.Lines == 0 && out.Dups == 0
		out.Begun = wait.Poll(rr.ready) // The sink has opened its file or other destination for this run.
	}
}

// reportState adds to the report how much input a role with state has collected, and what it is waiting for.
func (rr *roleRunner) reportState(out *report.Role) {
	var problem string
	// A role with state returns two more results: how many bytes of input it has collected (Gathered), and a text that says
	// when they will be processed (Gathers).
	out.Gathered, out.Gathers, problem = rr.state.Waits()
	out.Waits = cmp.Or(out.Waits, problem)
	out.Deduped = rr.state.Dropped()
	if mark := rr.state.Watermark(); mark != nil {
		// HeldBy names the input that holds the watermark back, and Silent means that this input has produced no line yet.
		// Late counts the lines that arrived after their window closed.
		out.Watermark = &api.Watermark{HeldBy: mark.HeldBy, Silent: mark.Silent, Late: mark.Late}
		if !mark.Time.IsZero() {
			out.Watermark.Time = mark.Time.Format(time.RFC3339Nano)
		}
	}
}

// countFailedLines wraps the function that stores dead letters, so that it counts their lines. One dead letter may have
// many. It returns nil if store is nil.
func (rr *roleRunner) countFailedLines(store func(context.Context, stream.Letter) error) func(context.Context, stream.Letter) error {
	if store == nil {
		return nil
	}
	return func(ctx context.Context, l stream.Letter) error {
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

// MeasureLag has the taps measure their lag for the next reports; see lag.MeasureAll.
func (rn *Runner) MeasureLag(maxAge, timeout time.Duration) {
	var meters []*lag.Meter
	for _, rr := range rn.allRoles() {
		meters = append(meters, rr.tap.LagMeter())
	}
	lag.MeasureAll(meters, maxAge, timeout)
}
