package cli

import (
	"cmp"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"weir/internal/base/ratemeter"
	"weir/internal/base/terminal"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/run"
	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// runProgress holds the data of the progress line that "weir run", "weir up" and "weir mapreduce" keep updating on a
// terminal.
type runProgress struct {
	api.Pipeline
	Status    api.Status
	Nodes     int           // nodes started so far
	PerSecond float64       // finished lines per second
	Took      time.Duration // time since the run started
	// There are two ways to tell how much input is left. Input is the lag that the taps report, summed over all of them, and
	// is preferred. Otherwise the bytes read so far are compared with Total, the size of the input in bytes as measured
	// before the run, which is 0 if unknown.
	Total int64
	Input api.Lag
}

// formatLine returns the progress line. It drops the least important fields until the line fits in width characters,
// as far as that is possible.
func (p runProgress) formatLine(width int) string {
	elapsed := fmt.Sprintf("%.0fs", p.Took.Seconds())
	switch {
	case p.RecordsIn == 0 && p.State == "running":
		return fmt.Sprintf("%s  nothing read yet on %s  %s", p.Name, formatPlural(uint64(p.Nodes), "node"), elapsed)
	case p.RecordsIn == 0: // A role may still have no node, but that is normal during startup.
		return fmt.Sprintf("%s  starting %s  %s", p.Name, formatPlural(uint64(p.Nodes), "node"), elapsed)
	case p.State == "waiting":
		return fmt.Sprintf("%s is waiting: %s", p.Name, p.Reason)
	}
	leader := cmp.Or(p.Status.Leader, "none")
	in, out := formatAmounts(p.Pipeline)
	parts := []string{
		p.Name, in, out, elapsed + p.formatRemaining(),
		// "buffered" is the memory that unacked records take up.
		p.Rate(p.PerSecond), "buffered " + api.Size(totalHeldBytes(p.Status)), "leader " + leader,
	}
	for len(parts) > 1 && utf8.RuneCountInString(strings.Join(parts, "  ")) > width {
		parts = parts[:len(parts)-1]
	}
	return strings.Join(parts, "  ")
}

// formatAmounts describes how much a pipeline has read and written: in lines, or in files and bytes.
func formatAmounts(p api.Pipeline) (in, out string) {
	if !p.ReadsFiles {
		return formatPlural(p.LinesIn, "line") + " in", formatCount(p.LinesOut) + " out"
	}
	return fmt.Sprintf("%s (%s) in", formatPlural(p.LinesIn, "file"), api.Size(int64(p.BytesIn))),
		fmt.Sprintf("%s (%s) out", formatCount(p.LinesOut), api.Size(int64(p.BytesOut)))
}

// formatRemaining returns the percentage that is done or read and an estimate of the remaining time, or "" if these are
// unknown. For unbounded input it returns the lag, but only if that is large.
func (p runProgress) formatRemaining() string {
	// lag.Behind is the input that is not yet acked. lag.Total is the size of the entire input, or 0 if that is unbounded.
	switch lag := p.Input; {
	case lag.Total > 0 && lag.Behind > 0:
		done := fmt.Sprintf("  %d %% done", lag.Percent())
		if lag.CatchUpSeconds > 0 {
			done += ", " + api.Seconds(lag.CatchUpSeconds) + " left"
		}
		return done
	case lag.Total > 0:
		return "  all read"
	case lag.Far: // The taps are far behind: their lag amounts to more than 10 seconds of work.
		return "  " + lag.Amount() + " behind"
	case p.Total == 0 || p.BytesIn == 0:
		return ""
	}
	fraction := float64(p.BytesIn) / float64(p.Total)
	if fraction >= 1 {
		return "  all read"
	}
	return fmt.Sprintf("  %.0f %% read, %.0fs left", 100*fraction, p.Took.Seconds()*(1-fraction)/fraction)
}

// totalHeldBytes returns the bytes of unacked records that all nodes hold in memory.
func totalHeldBytes(st api.Status) int64 {
	var sum int64
	for _, n := range st.Nodes {
		sum += n.HeldBytes
	}
	return sum
}

// findPipeline returns the named pipeline of a status. If there is no such pipeline, only the result's Name is set.
var findPipeline = runmonitor.PipelineOf

// totalInputBytes returns how many bytes the taps of f have to read, or 0 if that is unknown for any of them.
func totalInputBytes(f *pipefile.File) (sum int64) {
	for _, name := range f.Pipeline.Graph.Roles() {
		if t := f.Roles[name].Tap; t != nil {
			size := kinds.InputSize(t)
			if size == 0 {
				return 0
			}
			sum += size
		}
	}
	return sum
}

// totalInputLag returns the lag of all of a pipeline's taps, or the zero value if they measure it in different units. If
// an active tap does not report its lag, the size of the entire input is unknown, so lag.Total is set to zero.
func totalInputLag(p api.Pipeline) (lag api.Lag) {
	// p.Lag has one sum for each unit, such as bytes or rows.
	if len(p.Lag) != 1 {
		return lag
	}
	lag = p.Lag[0]
	for _, t := range p.Taps {
		if !t.Lag.Known() && t.Read > 0 && !t.Done {
			lag.Total = 0
		}
	}
	return lag
}

// A progressMeter turns the statuses that are polled during a run into its progress display.
type progressMeter struct {
	runProgress
	showBars bool         // below the line, show a bar for each role that indicates how busy it is
	recent   []api.Status // the statuses of the last second, oldest first

	ackRate *ratemeter.Meter // observes ackedLines
}

// update records a new status st. p is the run's pipeline in st.
func (m *progressMeter) update(st api.Status, p api.Pipeline, elapsed time.Duration) {
	if m.ackRate == nil || p.LinesIn < m.LinesIn { // The counters are reset if the run starts to read its input again.
		m.recent, m.ackRate = nil, new(ratemeter.Meter)
	}
	// Both rates count finished lines. Acks come only for complete blocks and files, and a filter or an aggregate writes little,
	// so the display has the higher one.
	m.PerSecond = max(m.ackRate.Observe(time.Time{}.Add(elapsed), uint64(ackedLines(p))), p.LinesOutPerSecond)
	m.Status, m.Pipeline, m.Took = st, p, elapsed
	m.Input = totalInputLag(p)
	// A status arrives about once per run.MaxPollInterval, so this keeps those of the last second.
	m.recent = append(m.recent[max(0, len(m.recent)-int(time.Second/run.MaxPollInterval)):], st)
}

// ackedLines estimates how many lines of the input are acked. Taps count their acks in records.
func ackedLines(p api.Pipeline) float64 {
	var read, acked uint64
	for _, t := range p.Taps {
		read, acked = read+t.Read, acked+t.Acked
	}
	return float64(p.LinesIn) * float64(acked) / float64(max(read, 1))
}

// render shows the current progress on console.
func (m *progressMeter) render(console *terminal.Console) {
	text := m.formatLine(console.Columns() - 1)
	if console.Live && m.showBars && m.RecordsIn > 0 { // Live is true if the console can redraw lines in place.
		text += formatRoleBars(m.recent[0], m.Status, m.Pipeline)
	}
	console.SetProgress(text)
}
