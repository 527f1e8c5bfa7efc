package simpage

import (
	"slices"
	"time"

	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/sim/internal/timeline"
)

const (
	// minStep is the shortest of the equal steps into which a chart may divide time. Simulated taps read in bursts at this
	// interval, so a step that is not a multiple of it would produce a sawtooth.
	minStep = 200 * time.Millisecond
	// maxSteps bounds the number of time steps, so that the page does not grow with the length of the run.
	maxSteps = 600
)

// pageData is the JSON from which a script renders the HTML report of a simulated run. It condenses the run's events into
// time series, each with one value per time step. All times are in seconds.
type pageData struct {
	Run                          // the scenario's name and description, and the command that reproduces the run
	Seed       uint64            `json:"seed,string"` // a string, since JavaScript numbers have only 53 bits
	Verdict    string            `json:"verdict"`     // the run's overall result, as a short label
	Headline   string            `json:"headline"`    // that result as one sentence
	Outcome    *simmodel.Outcome `json:"outcome"`     // the result of running the user's pipeline; nil if the simulator generated the workload
	Error      string            `json:"error"`
	Tally      check.Tally       `json:"tally"` // counts of the records read, acked, lost and duplicated
	Properties []check.Property  `json:"properties,omitempty"`
	Violations []violation       `json:"violations,omitempty"`

	Unacked       []string `json:"unacked"`     // why records were read but not acked
	FaultCount    int      `json:"fault_count"` // of those in Faults that happened
	LeaderChanges int      `json:"leader_changes"`

	End     float64     `json:"end"`               // the length of the run
	Step    float64     `json:"step"`              // the length of a time step
	Rate    []float64   `json:"rate"`              // records acked per second
	Memory  []int64     `json:"memory"`            // bytes of records held in memory
	Median  []float64   `json:"median"`            // latency from a record's first read to its ack; 0 if none was acked
	Slowest []float64   `json:"slowest"`           // the maximum of that latency
	Faults  []*span     `json:"faults,omitempty"`  // when each fault was active; a span is drawn as a bar on the time axis
	Leaders []*span     `json:"leaders,omitempty"` // the periods in which each Raft leader was in office
	Lanes   []*nodeLane `json:"lanes,omitempty"`   // a timeline row for each node

	Roles map[string]string `json:"roles"` // by node, the roles that it serves
}

// A violation is a broken guarantee, with the events of the affected record.
type violation struct {
	check.Entry
	Guarantee string        `json:"guarantee"`
	Path      []check.Entry `json:"path,omitempty"` // the history of the record
}

func newPageData(run Run) *pageData {
	res := run.Result
	page := &pageData{Run: run, Seed: res.Seed, Verdict: res.Verdict(), Outcome: res.Outcome, Tally: res.Tally, Properties: res.Properties}
	page.Headline, page.Unacked = Headline(res), ExplainUnacked(res.Tally)
	page.FaultCount, page.LeaderChanges = timeline.CountFaults(res.Timeline.Faults), res.LeaderChanges
	if res.Outcome == nil && res.Held() { // The simulator generated the workload, and all guarantees held.
		page.Verdict = "held"
	}
	if res.Err != nil {
		page.Error = res.Err.Error()
	}
	events := eventsBeforeShutdown(res.History)
	end := max(res.Timeline.End, minStep)
	if len(events) > 0 { // An aborted run may have no timeline.
		end = max(end, events[len(events)-1].At)
	}
	axis := timeAxis{end: end, step: (end/(maxSteps*minStep) + 1) * minStep}
	page.End, page.Step = axis.end.Seconds(), axis.step.Seconds()
	page.Rate = throughputSeries(axis, events)
	page.Memory = memorySeries(axis, res.Timeline.Samples)
	page.Median, page.Slowest = latencySeries(axis, events)
	page.Leaders = leaderTerms(axis, events, res.Timeline.Samples)
	page.Lanes = buildLanes(axis, events, res.Timeline.Faults)
	page.Roles = parsePlacement(run.Placement)
	for _, f := range res.Timeline.Faults {
		kind := "fault"
		if f.Harmless {
			kind = "harmless"
		}
		// f.Step is no time step, but the statement of the scenario that caused the fault.
		page.Faults = append(page.Faults, &span{From: f.From.Seconds(), To: f.To.Seconds(), Kind: kind, Text: f.Text, Of: f.Step})
	}
	for i := range res.Violations {
		viol := &res.Violations[i]
		entry := viol.Entry()
		entry.Text = viol.Text // the description alone, without the identifier of the violated property
		page.Violations = append(page.Violations, violation{entry, Guarantee(res, viol), res.History.Path(viol)})
	}
	return page
}

// eventsBeforeShutdown returns the events up to the end of the run. It omits the final shutdown, in which the simulator
// kills all nodes.
func eventsBeforeShutdown(h *check.History) (events []*check.Event) {
	if h == nil {
		return nil
	}
	for _, e := range h.All {
		if e.Kind == check.EventOver { // the end of the run
			break
		}
		events = append(events, e)
	}
	return events
}

// A timeAxis divides the time from 0 to end into steps of equal length.
type timeAxis struct{ end, step time.Duration }

func (a timeAxis) stepIndex(t time.Duration) int { return int(min(t, a.end-1) / a.step) }

func (a timeAxis) numSteps() int { return a.stepIndex(a.end) + 1 }

// throughputSeries returns the records acked per second in each step.
func throughputSeries(axis timeAxis, events []*check.Event) []float64 {
	rate := make([]float64, axis.numSteps())
	for _, e := range events {
		if e.Kind == check.EventAcked {
			rate[axis.stepIndex(e.At)] += 1 / axis.step.Seconds()
		}
	}
	return rate
}

// memorySeries returns the highest memory sample of each step, in bytes of unacked records (Held). A step without
// samples repeats the preceding sample.
func memorySeries(axis timeAxis, samples []timeline.Sample) []int64 {
	peakBytes := make([]int64, axis.numSteps())
	var last timeline.Sample
	for _, s := range samples {
		i := axis.stepIndex(s.At)
		for gap := axis.stepIndex(last.At) + 1; gap < i; gap++ {
			peakBytes[gap] = last.Held
		}
		peakBytes[i] = max(peakBytes[i], s.Held)
		last = s
	}
	return peakBytes
}

// latencySeries returns the median and the maximum latency of each step. A record counts toward the step in which it
// was first read, so that a delay appears next to the fault that caused it.
func latencySeries(axis timeAxis, events []*check.Event) (median, slowest []float64) {
	readAt := make(map[uint64]time.Duration)
	latencies := make([][]time.Duration, axis.numSteps())
	for _, e := range events {
		switch start, inFlight := readAt[e.Record]; {
		case e.Kind == check.EventRead && !inFlight:
			readAt[e.Record] = e.At
		case e.Kind == check.EventAcked && inFlight:
			i := axis.stepIndex(start)
			latencies[i] = append(latencies[i], max(e.At-start, time.Microsecond)) // never 0, which would mean that nothing was acked
			delete(readAt, e.Record)
		}
	}
	median = make([]float64, axis.numSteps())
	slowest = make([]float64, axis.numSteps())
	for i, times := range latencies {
		if len(times) > 0 {
			slices.Sort(times)
			median[i] = times[len(times)/2].Seconds()
			slowest[i] = times[len(times)-1].Seconds()
		}
	}
	return median, slowest
}
