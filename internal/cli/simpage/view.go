package simpage

import (
	"slices"
	"time"

	"weir/internal/simmodel"
	"weir/sim"
	"weir/sim/check"
)

const (
	// stepLeast is the shortest step of a chart. Simulated taps read in bursts this far apart, so other steps would draw a sawtooth.
	stepLeast = 200 * time.Millisecond
	// stepsMax bounds the points of a chart or a lane, so that they do not grow with the run's length.
	stepsMax = 600
)

// view is what the page's script gets. Times are in seconds, and each series has one value for each step.
type view struct {
	Run
	Seed       uint64            `json:"seed,string"` // JavaScript's numbers have only 53 bits.
	Verdict    string            `json:"verdict"`
	Headline   string            `json:"headline"`
	Outcome    *simmodel.Outcome `json:"outcome"` // nil = the work was synthetic
	Error      string            `json:"error"`
	Tally      check.Tally       `json:"tally"`
	Properties []check.Property  `json:"properties,omitempty"`
	Violations []violation       `json:"violations,omitempty"`

	End     float64   `json:"end"`
	Step    float64   `json:"step"`
	Rate    []float64 `json:"rate"`   // records acked a second
	Memory  []int64   `json:"memory"` // bytes
	Median  []float64 `json:"median"` // from a record's first read to its ack; 0 = none was acked
	Slowest []float64 `json:"slowest"`
	Faults  []*span   `json:"faults,omitempty"`
	Leaders []*span   `json:"leaders,omitempty"`
	Lanes   []*lane   `json:"lanes,omitempty"`

	Roles map[string]string `json:"roles"` // by node
}

type violation struct {
	check.Entry
	Guarantee string        `json:"guarantee"`
	Path      []check.Entry `json:"path,omitempty"`
}

func viewOf(run Run) *view {
	res := run.Result
	v := &view{Run: run, Seed: res.Seed, Verdict: res.Verdict(), Outcome: res.Outcome, Tally: res.Tally, Properties: res.Properties}
	v.Headline = Headline(res)
	if res.Outcome == nil && res.Held() {
		v.Verdict = "held"
	}
	if res.Err != nil {
		v.Error = res.Err.Error()
	}
	events := eventsOf(res.History)
	end := max(res.Timeline.End, stepLeast)
	if len(events) > 0 { // A run that broke may have no timeline.
		end = max(end, events[len(events)-1].At)
	}
	a := axis{end: end, step: (end/(stepsMax*stepLeast) + 1) * stepLeast}
	v.End, v.Step = a.end.Seconds(), a.step.Seconds()
	v.Rate = throughput(a, events)
	v.Memory = memory(a, res.Timeline.Samples)
	v.Median, v.Slowest = latency(a, events)
	v.Leaders = leaders(a, events, res.Timeline.Samples)
	v.Lanes = lanes(a, events, res.Timeline.Faults)
	v.Roles = rolesOf(run.Placement)
	for _, f := range res.Timeline.Faults {
		v.Faults = append(v.Faults, &span{From: f.From.Seconds(), To: f.To.Seconds(), Kind: "fault", Text: f.Text, Of: f.Step})
	}
	for i := range res.Violations {
		found := &res.Violations[i]
		entry := found.Entry()
		entry.Text = found.Text // without the rule's code
		v.Violations = append(v.Violations, violation{entry, Guarantee(res, found), res.History.Path(found)})
	}
	return v
}

// eventsOf returns the events before the end of a run, after which the simulator kills all nodes.
func eventsOf(h *check.History) (events []*check.Event) {
	if h == nil {
		return nil
	}
	for _, e := range h.All {
		if e.Kind == check.EventOver {
			break
		}
		events = append(events, e)
	}
	return events
}

// axis cuts a run into steps.
type axis struct{ end, step time.Duration }

func (a axis) index(at time.Duration) int { return int(min(at, a.end-1) / a.step) }

func (a axis) steps() int { return a.index(a.end) + 1 }

func throughput(a axis, events []*check.Event) []float64 {
	rate := make([]float64, a.steps())
	for _, e := range events {
		if e.Kind == check.EventAcked {
			rate[a.index(e.At)] += 1 / a.step.Seconds()
		}
	}
	return rate
}

// memory gives each step its highest sample, or the sample before it if it has none.
func memory(a axis, samples []sim.Sample) []int64 {
	held := make([]int64, a.steps())
	var last sim.Sample
	for _, s := range samples {
		i := a.index(s.At)
		for gap := a.index(last.At) + 1; gap < i; gap++ {
			held[gap] = last.Held
		}
		held[i] = max(held[i], s.Held)
		last = s
	}
	return held
}

// latency counts each record in the step of its first read, so that a delay is drawn at the fault that caused it.
func latency(a axis, events []*check.Event) (median, slowest []float64) {
	read := make(map[uint64]time.Duration)
	took := make([][]time.Duration, a.steps())
	for _, e := range events {
		switch since, waits := read[e.Record]; {
		case e.Kind == check.EventRead && !waits:
			read[e.Record] = e.At
		case e.Kind == check.EventAcked && waits:
			i := a.index(since)
			took[i] = append(took[i], max(e.At-since, time.Microsecond))
			delete(read, e.Record)
		}
	}
	median = make([]float64, a.steps())
	slowest = make([]float64, a.steps())
	for i, times := range took {
		if len(times) > 0 {
			slices.Sort(times)
			median[i] = times[len(times)/2].Seconds()
			slowest[i] = times[len(times)-1].Seconds()
		}
	}
	return median, slowest
}
