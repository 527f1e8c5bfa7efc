package why

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/node/api"
	"weir/topology"
)

// limits says that the role limits its pipeline, with its figures and a reason.
func (r *role) limits(cause api.Cause, advice, reason string, args ...any) *api.Limit {
	figures := fmt.Sprintf("%s, busy %s, %s", api.Plural(len(r.parts), "node"), api.Percent(r.busy()), rate(r.perSecond))
	if pressure := r.pressure(); pressure >= heldUp {
		figures += "; upstream blocked " + api.Percent(pressure)
	}
	text := fmt.Sprintf("%s limits it (%s). %s", r.Name, figures, fmt.Sprintf(reason, args...))
	return &api.Limit{Cause: cause, Role: r.Name, Text: text, Advice: advice}
}

// limits says that the edge limits its pipeline, with its figures and a reason.
func (e *edge) limits(cause api.Cause, advice, reason string, args ...any) *api.Limit {
	text := fmt.Sprintf("the edge %s -> %s limits it (%s; %s blocked %s, %s busy %s). %s", e.From, e.To, rate(e.PerSecond),
		e.from.Name, api.Percent(e.from.blocked()), e.To, api.Percent(e.to.busy()), fmt.Sprintf(reason, args...))
	return &api.Limit{Cause: cause, Role: e.To, Text: text, Advice: advice}
}

// withInterpreted names the parts of a step's filters that are not compiled, if the limit is the time that this step computes.
func (p *pipeline) withInterpreted(limit api.Limit) api.Limit {
	r, ok := find(p.roles, func(r *role) bool { return r.Name == limit.Role })
	if !ok || !slices.Contains([]api.Cause{api.CauseCPU, api.CauseFewHandlers, api.CauseSlowProgram}, limit.Cause) {
		return limit
	}
	if at, ok := find(r.parts, func(at part) bool { return len(at.after.Interpreted) > 0 }); ok {
		limit.Text += fmt.Sprintf(" Its filter interprets `%s`, which is slower than compiled jq.", strings.Join(at.after.Interpreted, "` and `"))
	}
	return limit
}

// keepsUp says that nothing limits the pipeline, and which records do not arrive all the same.
func (p *pipeline) keepsUp() string {
	read, but := p.intake()
	return fmt.Sprintf("nothing limits it: it keeps up with its input (%s).%s", rate(read), but)
}

// intake returns how many records a second the taps read, and sentences about those that do not arrive.
func (p *pipeline) intake() (read float64, but string) {
	for _, r := range p.all {
		if r.Kind == topology.KindTap {
			read += r.perSecond
		}
		if n := r.buffered(); n > 0 {
			but += fmt.Sprintf(" %s has %s in an open object, and acks when that is closed.", r.Name, api.Plural(n, "record"))
		}
		if slices.ContainsFunc(r.parts, func(p part) bool { return p.after.Dead > p.before.Dead }) {
			but += fmt.Sprintf(" But %s gives records up as dead letters.", r.Name)
		}
		if e, ok := find(r.in, func(e *edge) bool { return e.drops }); ok {
			but += fmt.Sprintf(" But the lossy edge %s -> %s drops records.", e.From, e.To)
		}
	}
	return read, but
}

// pace says how long a handler of the role takes for a record.
func (r *role) pace() string {
	switch total := r.total(); {
	case r.records >= few*uint64(max(r.Handlers, 1)):
		return short(r.each()) + " a record"
	case total.records > 0:
		return short(total.each()) + " a record so far"
	}
	return "no record is done yet"
}

func (r *role) isProgram() bool {
	return r.Kind == topology.KindEach || r.Kind == topology.KindLine || r.Kind == topology.KindFrame
}

// worker is what does the work of the role.
func (r *role) worker() string {
	switch {
	case r.isProgram():
		return "program"
	case r.Kind == topology.KindHTTP:
		return "endpoint"
	case r.Kind.Ends():
		return "store"
	}
	return "handler"
}

// knob is the key of a pipeline file that gives the role more handlers.
func (r *role) knob() string {
	if r.isProgram() {
		return "procs"
	}
	return "capacity"
}

func rate(perSecond float64) string { return api.Count(uint64(perSecond+0.5)) + " records/s" }

// short writes a time with two digits, as 20 ms.
func short(d time.Duration) string {
	unit := time.Nanosecond
	for d >= 100*unit {
		unit *= 10
	}
	if d = d.Round(unit); d >= time.Minute {
		return fmt.Sprintf("%.0f s", d.Seconds())
	}
	return strings.NewReplacer("ns", " ns", "µs", " µs", "ms", " ms", "s", " s").Replace(d.String())
}
