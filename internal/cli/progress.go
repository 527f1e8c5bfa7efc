package cli

import (
	"cmp"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"weir/internal/base/terminal"
	"weir/internal/pipefile"
	"weir/internal/run"
	"weir/internal/runmonitor"
	"weir/node/api"
	"weir/node/tap"
)

// progress is what a progress line tells.
type progress struct {
	api.Pipeline
	Status    api.Status
	Nodes     int // started
	PerSecond float64
	Took      time.Duration
	Total     int64   // bytes that the taps have to read; 0 = not known
	Input     api.Lag // of all taps; where it is known, it takes the place of Total
}

// line says how far a pipeline is, in at most width characters where that can be: what matters
// less is left out first.
func (p progress) line(width int) string {
	took := fmt.Sprintf("%.0fs", p.Took.Seconds())
	switch {
	case p.RecordsIn == 0 && p.State == "running":
		return fmt.Sprintf("%s  nothing read yet on %s  %s", p.Name, plural(uint64(p.Nodes), "node"), took)
	case p.RecordsIn == 0: // a role without a node will soon have one
		return fmt.Sprintf("%s  starting %s  %s", p.Name, plural(uint64(p.Nodes), "node"), took)
	case p.State == "waiting":
		return fmt.Sprintf("%s waits: %s", p.Name, p.Reason)
	}
	leader := cmp.Or(p.Status.Leader, "none")
	parts := []string{
		p.Name, plural(p.LinesIn, "line") + " in", count(p.LinesOut) + " out", took + p.left(),
		count(uint64(p.PerSecond)) + "/s", "held " + api.Size(heldBytes(p.Status)), "leader " + leader,
	}
	for len(parts) > 1 && utf8.RuneCountInString(strings.Join(parts, "  ")) > width {
		parts = parts[:len(parts)-1]
	}
	return strings.Join(parts, "  ")
}

// left is how much is done or read, and how long the rest takes; "" where that is not known. Of input without an end, it is a large lag.
func (p progress) left() string {
	switch in := p.Input; {
	case in.Total > 0 && in.Behind > 0:
		done := fmt.Sprintf("  %d %% done", in.Percent())
		if in.CatchUpSeconds > 0 {
			done += ", " + api.Seconds(in.CatchUpSeconds) + " left"
		}
		return done
	case in.Total > 0:
		return "  all read"
	case in.Far:
		return "  " + in.Amount() + " behind"
	case p.Total == 0 || p.BytesIn == 0:
		return ""
	}
	share := float64(p.BytesIn) / float64(p.Total)
	if share >= 1 {
		return "  all read"
	}
	return fmt.Sprintf("  %.0f %% read, %.0fs left", 100*share, p.Took.Seconds()*(1-share)/share)
}

func heldBytes(st api.Status) int64 {
	var sum int64
	for _, n := range st.Nodes {
		sum += n.HeldBytes
	}
	return sum
}

// plural and count write figures as the nodes do.
var plural, count = api.Plural[uint64], api.Count

var pipelineOf = runmonitor.PipelineOf

// micros writes microseconds in the unit a reader expects.
func micros(us int64) string {
	switch d := time.Duration(us) * time.Microsecond; {
	case us <= 0:
		return "-"
	case d < time.Millisecond:
		return fmt.Sprintf("%d µs", us)
	case d < time.Second:
		return fmt.Sprintf("%.1f ms", float64(us)/1e3)
	default:
		return fmt.Sprintf("%.2f s", d.Seconds())
	}
}

// inputSize is how many bytes all taps have to read; 0 where one does not know.
func inputSize(f *pipefile.File) (sum int64) {
	for _, name := range f.Pipeline.Graph.Roles() {
		if t := f.Roles[name].Tap; t != nil {
			size := tap.Size(t)
			if size == 0 {
				return 0
			}
			sum += size
		}
	}
	return sum
}

// inputLag returns the lag of all input of a pipeline, if that is one figure. It has a total only if every tap has one.
func inputLag(p api.Pipeline) (in api.Lag) {
	if len(p.Lag) != 1 {
		return in
	}
	in = p.Lag[0]
	for _, t := range p.Taps {
		if !t.Lag.Known() && t.Read > 0 && !t.Done {
			in.Total = 0
		}
	}
	return in
}

// rateWeight is how much of the shown rate comes from the last poll: about a second's worth.
const rateWeight = 0.2

// meter follows the statuses of a run, for its progress line.
type meter struct {
	progress
	bars   bool         // a bar for each role goes below the line
	recent []api.Status // those of the last second, the oldest first
}

// add takes in a status that has the pipeline p.
func (m *meter) add(st api.Status, p api.Pipeline, took time.Duration) {
	if p.LinesIn < m.LinesIn { // a further pass has begun
		m.recent = nil
	} else if len(m.recent) > 0 {
		m.PerSecond += rateWeight * (float64(p.LinesIn-m.LinesIn)/(took-m.Took).Seconds() - m.PerSecond)
	}
	m.Status, m.Pipeline, m.Took = st, p, took
	m.Input = inputLag(p)
	m.recent = append(m.recent[max(0, len(m.recent)-int(time.Second/run.MaxPollInterval)):], st)
}

// draw shows the progress on a console.
func (m *meter) draw(con *terminal.Console) {
	text := m.line(con.Columns() - 1)
	if con.Live && m.bars && m.RecordsIn > 0 {
		text += roleBars(m.recent[0], m.Status, m.Pipeline)
	}
	con.SetProgress(text)
}
