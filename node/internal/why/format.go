package why

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/node/api"
	"weir/topology"
)

// blame returns a diagnosis that names the role as its pipeline's bottleneck. The type of a diagnosis is api.Limit, since
// it says what limits the throughput.
//
// `weir why` measures all roles and edges over a short interval, called the sample. A roleLoad, edgeLoad or pipelineLoad
// holds those measurements. The text of the diagnosis gives the role's load during the sample, followed by the formatted
// reason.
func (r *roleLoad) blame(cause api.Cause, advice, reason string, args ...any) *api.Limit {
	stats := fmt.Sprintf("%s, busy %s, %s", api.Plural(len(r.instances), "node"), api.Percent(r.busy()), r.formatRate())
	// blocked is the largest fraction of its time that an upstream role spent under backpressure.
	if blocked := r.upstreamBlocked(); blocked >= minBlocked {
		stats += "; upstream blocked " + api.Percent(blocked)
	}
	text := fmt.Sprintf("%s limits it (%s). %s", r.Name, stats, fmt.Sprintf(reason, args...))
	return &api.Limit{Cause: cause, Role: r.Name, Text: text, Advice: advice}
}

// blame returns a diagnosis that names the edge as its pipeline's bottleneck, with its load and the formatted reason.
func (e *edgeLoad) blame(cause api.Cause, advice, reason string, args ...any) *api.Limit {
	text := fmt.Sprintf("the edge %s -> %s limits it (%s; %s blocked %s, %s busy %s). %s", e.From, e.To, e.to.formatRate(),
		e.from.Name, api.Percent(e.from.blocked()), e.To, api.Percent(e.to.busy()), fmt.Sprintf(reason, args...))
	return &api.Limit{Cause: cause, Role: e.To, Text: text, Advice: advice}
}

// withSlowJQHint extends a diagnosis with the parts of a step's jq filters that weir cannot compile, and runs in a slower
// interpreter. It only does so if that step's compute time is the bottleneck.
func (p *pipelineLoad) withSlowJQHint(diagnosis api.Limit) api.Limit {
	// blockingRoles are the roles whose backpressure can reach the taps, because no lossy edge leads to them.
	r, ok := find(p.blockingRoles, func(r *roleLoad) bool { return r.Name == diagnosis.Role })
	if !ok || !slices.Contains([]api.Cause{api.CauseCPU, api.CauseFewHandlers, api.CauseSlowProgram}, diagnosis.Cause) {
		return diagnosis
	}
	// An instance is the role on one node. before and after are its reports at the start and the end of the sample.
	if inst, ok := find(r.instances, func(inst roleInstance) bool { return len(inst.after.Interpreted) > 0 }); ok {
		diagnosis.FilterHint = fmt.Sprintf(" Its filter interprets `%s`, which is slower than compiled jq.", strings.Join(inst.after.Interpreted, "` and `"))
		diagnosis.Text += diagnosis.FilterHint
	}
	return diagnosis
}

// withLongestFile extends a diagnosis with the file that has been running longest. file is nil if there is none.
func withLongestFile(diagnosis api.Limit, file *api.RunningFile) api.Limit {
	if file != nil {
		diagnosis.Text += " " + strings.ToUpper(file.Text[:1]) + file.Text[1:] + "."
	}
	return diagnosis
}

// describeKeepingUp returns the text for a pipeline without a bottleneck. It mentions any records that nevertheless do
// not reach their destination.
func (p *pipelineLoad) describeKeepingUp(status api.Pipeline) string {
	rate, caveats := p.inputRate()
	if len(status.RejectedRequests) > 0 {
		return fmt.Sprintf("nothing limits it at the moment (%s).%s", p.formatRate(rate), caveats)
	}
	return fmt.Sprintf("nothing limits it: it keeps up with its input (%s).%s", p.formatRate(rate), caveats)
}

// inputRate returns the lines per second that the taps read. caveats has a sentence for each place where records are
// buffered, dead-lettered or dropped.
func (p *pipelineLoad) inputRate() (perSecond float64, caveats string) {
	for _, r := range p.allRoles {
		if r.Kind == topology.KindTap {
			perSecond += r.linesPerSecond
		}
		// A sink cannot ack records until the file or object that it is writing them to is complete.
		if n := r.bufferedRecords(); n > 0 {
			caveats += fmt.Sprintf(" %s has %s in an open object, and acks when that is closed.", r.Name, api.Plural(n, "record"))
		}
		if slices.ContainsFunc(r.instances, func(inst roleInstance) bool { return inst.after.Dead > inst.before.Dead }) { // Dead counts dead letters
			caveats += fmt.Sprintf(" But %s is producing dead letters.", r.Name)
		}
		if e, ok := find(r.in, func(e *edgeLoad) bool { return e.dropped }); ok { // r.in has the role's incoming edges
			caveats += fmt.Sprintf(" But the lossy edge %s -> %s drops records.", e.From, e.To)
		}
	}
	return perSecond, caveats
}

// describeSpeed describes the role's time per record. If the sample has too few records, it uses the average since the
// role started.
func (r *roleLoad) describeSpeed() string {
	switch total := r.sinceStart(); {
	case r.records >= minSignificant*uint64(max(r.Handlers, 1)): // enough records for each handler that the average is more than noise
		return formatDuration(r.timePerRecord()) + " a record"
	case total.records > 0:
		return formatDuration(total.timePerRecord()) + " a record so far"
	}
	return "no record is done yet"
}

// isProgram reports whether the role runs an external program for its records. The program is started once for each
// record (KindEach), or keeps running and exchanges lines (KindLine) or records with their metadata (KindFrame).
func (r *roleLoad) isProgram() bool {
	return r.Kind == topology.KindEach || r.Kind == topology.KindLine || r.Kind == topology.KindFrame
}

// workerNoun returns the word that messages use for whatever does the role's work.
func (r *roleLoad) workerNoun() string {
	switch {
	case r.isProgram():
		return "program"
	case r.Kind == topology.KindHTTP:
		return "endpoint"
	case r.Kind.IsDestination(): // records end at this role: it is a sink or a whole-input role
		return "store"
	}
	return "handler"
}

// concurrencyKey returns the name of the setting in the pipeline file that gives the role's number of handlers.
func (r *roleLoad) concurrencyKey() string {
	if r.isProgram() {
		return "procs"
	}
	return "capacity"
}

func (r *roleLoad) formatRate() string {
	return api.Pipeline{ReadsFiles: r.readsFiles}.Rate(r.linesPerSecond)
}

func (p *pipelineLoad) formatRate(linesPerSecond float64) string {
	return api.Pipeline{ReadsFiles: p.readsFiles}.Rate(linesPerSecond)
}

// formatDuration formats a duration with two significant digits, such as "20 ms".
func formatDuration(d time.Duration) string {
	unit := time.Nanosecond
	for d >= 100*unit {
		unit *= 10
	}
	if d = d.Round(unit); d >= time.Minute {
		return fmt.Sprintf("%.0f s", d.Seconds())
	}
	return strings.NewReplacer("ns", " ns", "µs", " µs", "ms", " ms", "s", " s").Replace(d.String())
}
