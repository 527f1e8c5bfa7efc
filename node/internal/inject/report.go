package inject

import (
	"maps"
	"slices"
	"time"

	"weir/internal/base/ratemeter"
	"weir/internal/roleconfig"
	"weir/node/internal/healthreport"
	"weir/node/internal/report"
	"weir/stream/send"
)

// markStarted sets the outlet and source of an injection, which makes it appear in reports.
func (reg *Registry) markStarted(in *Injection, o *send.Outlet, s *send.Source) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	in.outlet, in.source = o, s
}

// addToTotals adds the counters of a finished injection to those of earlier ones, and discards its gauges.
func (reg *Registry) addToTotals(in *Injection) {
	// An injection for weir put is reported under the tap that it writes to. A replay of dead letters has no tap, and sends
	// directly to a role. The pipeline's graph has no edge for that, so a replay is not reported.
	if in.Tap == "" {
		return
	}
	r := in.report()
	for i := range r.Edges {
		r.Edges[i].Links, r.Edges[i].InflightRecords, r.Edges[i].CreditUsed, r.Edges[i].CreditLimit = 0, 0, 0, 0
		r.Edges[i].SuspectRecords, r.Edges[i].RetryRecords, r.Edges[i].WaitingSlots, r.Edges[i].MemoryLimited = 0, 0, 0, report.MemoryLimited{}
		r.Edges[i].Unhealthy = healthreport.MarkRecovered(r.Edges[i].Unhealthy)
	}
	key := roleconfig.Key{Pipeline: in.Pipeline, Role: in.Tap}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if before, known := reg.totals[key]; known {
		r = before.Plus(r)
	}
	r.Over = true // nothing more is being read
	reg.totals[key] = r
}

// Report returns a report for each tap that weir put has written to, covering finished and running injections.
func (reg *Registry) Report() (reports []report.Role) {
	reg.mu.Lock()
	all := maps.Clone(reg.totals)
	running := slices.Collect(maps.Keys(reg.running))
	running = slices.DeleteFunc(running, func(in *Injection) bool { return in.Tap == "" || in.outlet == nil })
	reg.mu.Unlock()
	for _, in := range running {
		key := roleconfig.Key{Pipeline: in.Pipeline, Role: in.Tap}
		r, known := all[key]
		if !known {
			r = report.Role{Pipeline: in.Pipeline, Role: in.Tap, Tap: true}
		}
		r = r.Plus(in.report())
		r.Over = false
		all[key] = r
	}
	for _, key := range slices.SortedFunc(maps.Keys(all), roleconfig.Key.Compare) {
		r := all[key]
		meter, _ := reg.lineRates.LoadOrStore(key, new(ratemeter.Meter))
		r.LinesPerSecond = meter.(*ratemeter.Meter).Observe(time.Now(), r.Lines)
		reports = append(reports, r)
	}
	return reports
}

func (in *Injection) report() report.Role {
	st := in.source.Stats()
	r := report.Role{Pipeline: in.Pipeline, Role: in.Tap, Tap: true, Records: st.Read, Lines: st.Lines, Bytes: st.Bytes}
	r.Times, r.LacksMemory = in.outlet.Times(), in.outlet.LacksMemory()
	for _, st := range in.outlet.Stats() {
		// Concurrent injections tell their edges apart by port names such as "put-1". Remove the name, so that the edge equals
		// the one in the pipeline's graph.
		st.Edge.Port = ""
		r.Edges = append(r.Edges, report.NewEdge(in.Pipeline, st))
	}
	return r
}
