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

// Report fills in what the runner knows for the report of its node. A put tap is reported by the nodes that took a put.
func (rn *Runner) Report(r *report.Node) {
	r.Epoch, r.Draining, r.Idle = rn.epoch.Load(), rn.leaving.Load(), rn.idles()
	r.SickDisk = rn.sickDisk()
	r.Programs = make(map[string]string)
	for _, role := range rn.Roles {
		if role.Program != "" {
			r.Programs[role.Name] = role.Program
		}
	}
	rn.adoptedPrograms(r.Programs)
	for _, rr := range rn.all() {
		if _, idle := r.Idle[rr.key.Pipeline+"/"+rr.key.Role]; !idle && !rr.leftOver() { // the end of the run does not wait for one that may not run
			r.Roles = append(r.Roles, rr.report())
		}
	}
	r.Roles = append(r.Roles, rn.injections.report()...)
}

// succeeder is a handler that knows whether it has processed any line without an error.
type succeeder interface{ Succeeded() bool }

// interpreter is a handler that knows which parts of its jq filters are not compiled.
type interpreter interface{ Interpreted() []string }

func (rr *roleRun) report() report.Role {
	out := report.Role{
		Pipeline: rr.key.Pipeline, Role: rr.key.Role, Tap: rr.cfg.Tap != nil, DeadWaits: rr.DeadWaits(rr.key.Pipeline, rr.key.Role),
		Round: rr.round, Remembers: rr.cfg.Remembers, StartedMS: rr.startedAt.UnixMilli(), Resumed: rr.resumed,
	}
	if rr.outlet != nil {
		stats := rr.outlet.Stats()
		for _, st := range stats {
			out.Edges = append(out.Edges, report.NewEdge(rr.key.Pipeline, st))
		}
		out.LacksMemory = rr.outlet.LacksMemory()
		out.Links, out.LossyLinks = rr.Links.Troubles(rr.key.Pipeline, rr.key.Role, stats)
	}
	if rr.input != nil {
		rr.reportInput(&out)
	}
	if h, ok := rr.cfg.Handler.(stream.HandlerWaiter); ok {
		out.Waits = h.Waits()
	}
	if h, ok := rr.cfg.Handler.(succeeder); ok {
		out.NoSuccess = !h.Succeeded()
	}
	if h, ok := rr.cfg.Handler.(interpreter); ok {
		out.Interpreted = h.Interpreted()
	}
	if h, ok := rr.cfg.Handler.(stream.StderrCounter); ok {
		out.ErrLost = h.ErrLost()
	}
	out.Calls = callsOf(rr.cfg.Handler)
	if c, ok := rr.cfg.Handler.(fieldpath.MissingCounter); ok {
		out.Fields = c.Missing()
	}
	if rr.inlet != nil {
		st := rr.inlet.Stats()
		out.Times, out.Handled, out.Bytes, out.Dead = rr.inlet.Times(), st.Handled, st.Bytes, st.Dead
		out.FailedLines = rr.failedLines.Load()
		out.Hung = st.Hung
		rr.reportHalt(&out)
		if st.Hangs {
			out.Stuck = st.Stuck
		}
		out.Waits, out.RateLimited = cmp.Or(out.Waits, st.Waits), st.Rests
	}
	if rr.can.Idle != nil {
		out.Idle = rr.can.Idle()
	}
	if rr.can.Waits != nil {
		out.Waits = cmp.Or(out.Waits, rr.can.Waits())
	}
	if rr.state != nil {
		rr.reportState(&out)
	}
	if out.Tap {
		rr.reportTap(&out)
	}
	return out
}

// reportInput adds what the role has written to its report.
func (rr *roleRun) reportInput(out *report.Role) {
	out.Fields = rr.input.Missing()
	for _, h := range rr.input.Handlers() {
		st := h.Stats()
		out.Records += st.Records
		out.Lines += st.Lines
		out.Dups += st.Duplicates
		out.Others += st.Nondeterministic
		out.Waits = cmp.Or(out.Waits, st.Waits)
		out.Written += h.BytesWritten()
		out.Buffered += h.RecordsBuffered()
		out.NoSuccess = out.Lines == 0 && out.Dups == 0
		out.Begun = isClosed(rr.begun)
	}
}

// reportState adds what the role has gathered to its report.
func (rr *roleRun) reportState(out *report.Role) {
	var fault string
	out.Gathered, out.Gathers, fault = rr.state.Waits()
	out.Waits = cmp.Or(out.Waits, fault)
	out.Deduped = rr.state.Dropped()
	if mark := rr.state.Watermark(); mark != nil {
		out.Watermark = &api.Watermark{HeldBy: mark.HeldBy, Silent: mark.Silent, Late: mark.Late}
		if !mark.Time.IsZero() {
			out.Watermark.Time = mark.Time.Format(time.RFC3339Nano)
		}
	}
}

// reportTap adds what the role has read to its report.
func (rr *roleRun) reportTap(out *report.Role) {
	out.Times = out.Times.Plus(rr.outlet.Times())
	out.Done, out.Over = rr.done(), rr.over()
	rr.mu.Lock()
	defer rr.mu.Unlock()
	out.Waits = cmp.Or(out.Waits, rr.refused, rr.held)
	if rr.lapsed && !rr.paused {
		out.Waits = cmp.Or(out.Waits, "no leader is heard, and another node may read its shared partitions by now")
	}
	out.Records += rr.retired.Read
	out.Lines += rr.retired.Lines
	out.Bytes += rr.retired.Bytes
	for _, p := range rr.partitions {
		st := p.stats()
		t := api.Tap{Partition: p.name, Read: st.Read, Acked: st.Acked, Done: p.done, Idle: out.Idle}
		if tap := rr.can.Rereads; tap != nil {
			t.Files = p.counts.files(tap.Input(p.here))
		}
		if rr.can.Unreadable != nil {
			t.Files.Unreadable, t.Unreadable = rr.can.Unreadable(p.here)
		}
		if rr.can.OpenBytes != nil && p.done {
			t.OpenBytes = rr.can.OpenBytes()
		}
		t.SetAside, t.SetAsideReason = p.aside.Stats()
		t.Lag, t.LagError = p.lag.lag(st, p.done)
		if t.Lag.Far && rr.outlet.FeedsBuffer() && p.lag.inFlight(st) {
			t.Lag.Far = false
		}
		if p.run != nil {
			out.Blocks = out.Blocks.Plus(p.lag.lastBlocks())
		}
		out.Taps = append(out.Taps, t)
		out.Records += st.Read
		out.Lines += st.Lines
		out.Bytes += st.Bytes
	}
}

// show adds an injection to the reports.
func (is *injections) show(in *Injection, o *stream.Outlet, s *stream.Source) {
	is.mu.Lock()
	defer is.mu.Unlock()
	in.outlet, in.source = o, s
}

// count adds the totals of an ended injection to those of earlier ones.
func (is *injections) count(in *Injection) {
	if in.Tap == "" {
		return // no graph has its edges
	}
	r := in.report()
	for i := range r.Edges {
		r.Edges[i].Links, r.Edges[i].InflightRecords, r.Edges[i].CreditUsed, r.Edges[i].CreditLimit = 0, 0, 0, 0
		r.Edges[i].SuspectRecords, r.Edges[i].RetryRecords, r.Edges[i].WaitingSlots, r.Edges[i].Cramped = 0, 0, 0, report.Cramped{}
		r.Edges[i].Sick = healthreport.MarkRecovered(r.Edges[i].Sick)
	}
	key := Key{in.Pipeline, in.Tap}
	is.mu.Lock()
	defer is.mu.Unlock()
	if before, known := is.past[key]; known {
		r = before.Plus(r)
	}
	r.Over = true
	is.past[key] = r
}

// report returns the report of each put tap.
func (is *injections) report() (rs []report.Role) {
	is.mu.Lock()
	all := maps.Clone(is.past)
	running := slices.Collect(maps.Keys(is.running))
	running = slices.DeleteFunc(running, func(in *Injection) bool { return in.Tap == "" || in.outlet == nil })
	is.mu.Unlock()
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
		rs = append(rs, all[key])
	}
	return rs
}

func (in *Injection) report() report.Role {
	st := in.source.Stats()
	r := report.Role{Pipeline: in.Pipeline, Role: in.Tap, Tap: true, Records: st.Read, Lines: st.Lines, Bytes: st.Bytes}
	r.Times, r.LacksMemory = in.outlet.Times(), in.outlet.LacksMemory()
	for _, st := range in.outlet.Stats() {
		st.Edge.Port = "" // the port in the graph
		r.Edges = append(r.Edges, report.NewEdge(in.Pipeline, st))
	}
	return r
}

// countFailed wraps the store of dead letters, if there is one, and counts their lines. One letter may have many.
func (rr *roleRun) countFailed(store func(context.Context, stream.Letter) error) func(context.Context, stream.Letter) error {
	if store == nil {
		return nil
	}
	return func(ctx context.Context, l stream.Letter) error {
		lines := uint64(1)
		if !l.Record.IsFile() {
			lines = stream.Lines(l.Record.Body)
		}
		if err := rr.flawRun(ctx); err != nil {
			return err
		}
		err := store(ctx, l)
		if err == nil {
			rr.failedLines.Add(lines)
		}
		return err
	}
}
