package simpage

import (
	"slices"
	"time"

	"weir/sim"
	"weir/sim/check"
)

const (
	// stepLeast is the shortest step of a chart: the time between two samples of a timeline.
	stepLeast = 500 * time.Millisecond
	// stepsMax bounds the points of a chart or a lane, so that they do not grow with the run's length.
	stepsMax = 600
)

// view is what the page's script gets. Times are in seconds, and each series has one value for each step.
type view struct {
	Run
	Seed       uint64           `json:"seed,string"` // JavaScript's numbers have only 53 bits.
	Held       bool             `json:"held"`
	Error      string           `json:"error"`
	Tally      check.Tally      `json:"tally"`
	Properties []check.Property `json:"properties,omitempty"`
	Violations []violation      `json:"violations,omitempty"`

	End     float64   `json:"end"`
	Step    float64   `json:"step"`
	Rate    []float64 `json:"rate"`   // records acked a second
	Memory  []int64   `json:"memory"` // bytes
	Median  []float64 `json:"median"` // from a record's first read to its ack; 0 = none was acked
	Slowest []float64 `json:"slowest"`
	Faults  []*span   `json:"faults,omitempty"`
	Leaders []*span   `json:"leaders,omitempty"`
	Lanes   []*lane   `json:"lanes,omitempty"`
}

type violation struct {
	check.Entry
	Path []check.Entry `json:"path,omitempty"`
}

func viewOf(run Run) *view {
	res := run.Result
	v := &view{Run: run, Seed: res.Seed, Held: res.Held(), Tally: res.Tally, Properties: res.Properties}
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
	v.Rate, v.Memory = flow(a, res.Timeline.Samples)
	v.Median, v.Slowest = latency(a, events)
	v.Leaders = leaders(a, events, res.Timeline.Samples)
	v.Lanes = lanes(a, events, res.Timeline.Faults)
	for _, f := range res.Timeline.Faults {
		v.Faults = append(v.Faults, &span{From: f.From.Seconds(), To: f.To.Seconds(), Kind: "fault", Text: f.Text, Of: f.Step})
	}
	for i := range res.Violations {
		found := &res.Violations[i]
		v.Violations = append(v.Violations, violation{found.Entry(), res.History.Path(found)})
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

// axis cuts a run into steps. A step includes its end, since a sample counts what came before it.
type axis struct{ end, step time.Duration }

func (a axis) index(at time.Duration) int { return int((min(at, a.end) - 1) / a.step) }

func (a axis) steps() int { return a.index(a.end) + 1 }

func flow(a axis, samples []sim.Sample) (rate []float64, memory []int64) {
	rate = make([]float64, a.steps())
	memory = make([]int64, a.steps())
	var acked uint64
	for _, s := range samples {
		i := a.index(s.At)
		rate[i] += float64(s.Acked-min(acked, s.Acked)) / a.step.Seconds()
		memory[i] = max(memory[i], s.Held)
		acked = s.Acked
	}
	return rate, memory
}

// latency counts each record in the step of its ack.
func latency(a axis, events []*check.Event) (median, slowest []float64) {
	read := make(map[uint64]time.Duration)
	took := make([][]time.Duration, a.steps())
	for _, e := range events {
		switch since, waits := read[e.Record]; {
		case e.Kind == check.EventRead && !waits:
			read[e.Record] = e.At
		case e.Kind == check.EventAcked && waits:
			i := a.index(e.At)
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
