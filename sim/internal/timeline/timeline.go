// Package timeline holds the faults, the elections and the throughput of a simulated run, and draws them as a text chart.
package timeline

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"weir/node/api"
	"weir/sim/internal/check"
)

// Timeline records the faults, the leader elections and the flow of records during a simulated run. "weir sim" prints it
// as a chart, so that a user can see how each fault affected the throughput. All times in this package are virtual time
// since the start of the run.
type Timeline struct {
	End       time.Duration
	Samples   []Sample // in time order, SampleInterval apart
	Elections []Election
	Faults    []Span // in the order in which they started
}

// Sample is the progress of a run at one moment.
type Sample struct {
	At    time.Duration
	Acked uint64 // records acked end to end so far
	Held  int64  // bytes of unacked records in the memory of all nodes
	Led   bool   // whether the cluster has a leader at that moment
}

// Election records that a node became the leader.
type Election struct {
	At     time.Duration
	Leader string
	Term   uint64
}

// Span is the period of one step, which is usually a fault. From and To are equal if it had no duration.
type Span struct {
	Step     string // the step of the scenario that caused the fault, as written there
	Text     string // the label in the chart: that step, with the nodes that it affected
	From, To time.Duration
	// Harmless marks a step that is listed, but is no fault: it was skipped, or it only states an expectation.
	Harmless bool
}

// CountFaults returns how many of the spans are faults that happened.
func CountFaults(spans []Span) (n int) {
	for _, s := range spans {
		if !s.Harmless {
			n++
		}
	}
	return n
}

// RecordElections fills in the elections from a history. Samples would miss a leader that lasts for less than
// SampleInterval.
func (t *Timeline) RecordElections(h *check.History) {
	for _, e := range h.All {
		if e.Kind == check.EventElected {
			t.Elections = append(t.Elections, Election{e.At, check.NameOf(e.Node), e.N})
		}
	}
}

// LeaderChanges counts the elections that a different node won than the one before.
func (t *Timeline) LeaderChanges() (changes int) {
	for i := 1; i < len(t.Elections); i++ {
		if t.Elections[i].Leader != t.Elections[i-1].Leader {
			changes++
		}
	}
	return changes
}

// SampleInterval is the time between samples. A run of one minute has 120 samples, which is enough to give each column
// of a typical terminal its own.
const SampleInterval = 500 * time.Millisecond

const (
	// labelWidth is the width of the labels to the left of the chart, in characters.
	labelWidth = 36
	// minAxisWidth is the width of the narrowest useful chart, in columns.
	minAxisWidth = 30
	// MaxFaultRows limits the faults that are shown. A random scenario has more than fit on a screen.
	MaxFaultRows = 24
)

// Write renders the timeline as a text chart that is at most width characters wide. The chart exceeds a width that leaves
// fewer than minAxisWidth columns beside the labels.
func (t *Timeline) Write(w io.Writer, width int) error {
	a := timeAxis{end: max(t.End, time.Second), width: max(width-labelWidth-1, minAxisWidth)}
	b := new(strings.Builder)
	a.writeRow(b, "", a.formatScale())
	rates, held := t.columnValues(a)
	a.writeRow(b, fmt.Sprintf("records/s, at most %.0f", slices.Max(rates)), sparkline(rates, fullBarMedianMultiple*positiveMedian(rates)))
	a.writeRow(b, "buffered, at most "+formatBytes(slices.Max(held)), sparkline(held, slices.Max(held)))
	a.writeRow(b, fmt.Sprintf("elections, %d", len(t.Elections)), a.formatElections(t.Elections))
	shown := t.Faults[:min(len(t.Faults), MaxFaultRows)]
	for _, s := range shown {
		a.writeRow(b, s.Text, a.formatSpan(s))
	}
	if hidden := CountFaults(t.Faults[len(shown):]); hidden > 0 {
		fmt.Fprintf(b, "and %s, %d in all\n", api.Plural(hidden, "more fault"), CountFaults(t.Faults))
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// columnValues returns, for each column of the chart, the acked records per second and the peak of Sample.Held.
func (t *Timeline) columnValues(a timeAxis) (rates, held []float64) {
	rates, held = make([]float64, a.width), make([]float64, a.width)
	seconds := make([]float64, a.width)
	var last Sample
	for _, s := range t.Samples {
		i := a.column(s.At)
		rates[i] += float64(s.Acked - min(last.Acked, s.Acked))
		seconds[i] += (s.At - last.At).Seconds()
		held[i] = max(held[i], float64(s.Held))
		last = s
	}
	for i := range rates {
		switch {
		case seconds[i] > 0:
			rates[i] /= seconds[i]
		case i > 0: // a column without a sample repeats the previous one
			rates[i], held[i] = rates[i-1], held[i-1]
		}
	}
	return rates, held
}

// timeAxis maps the times from 0 to end onto the columns of a chart.
type timeAxis struct {
	end   time.Duration
	width int
}

func (a timeAxis) column(at time.Duration) int {
	return min(max(int(int64(at)*int64(a.width)/int64(a.end)), 0), a.width-1)
}

// writeRow writes one line of the chart. A label that is too long is truncated.
func (a timeAxis) writeRow(b *strings.Builder, label, drawing string) {
	if runes := []rune(label); len(runes) > labelWidth {
		label = string(runes[:labelWidth-1]) + "…"
	}
	fmt.Fprintf(b, "%-*s %s\n", labelWidth, label, strings.TrimRight(drawing, " "))
}

// formatScale returns the row of time labels, with one label about every twelve columns.
func (a timeAxis) formatScale() string {
	line := []rune(strings.Repeat(" ", a.width))
	step := roundTickInterval(a.end / time.Duration(max(a.width/12, 1)))
	for at := time.Duration(0); at <= a.end; at += step {
		text := []rune(FormatDuration(at))
		if i := a.column(at); i+len(text) <= a.width {
			copy(line[i:], text)
		}
	}
	return string(line)
}

// roundTickInterval rounds d up to a round number of seconds, minutes or hours.
func roundTickInterval(d time.Duration) time.Duration {
	for _, s := range []time.Duration{1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800} {
		if s *= time.Second; d <= s {
			return s
		}
	}
	return d.Round(time.Hour) + time.Hour
}

// formatElections returns a row with a marker at each election.
func (a timeAxis) formatElections(es []Election) string {
	line := []rune(strings.Repeat("─", a.width))
	for _, e := range es {
		line[a.column(e.At)] = '▲'
	}
	return string(line)
}

// formatSpan returns a row with a bar that covers the period of a fault.
func (a timeAxis) formatSpan(s Span) string {
	from, to := a.column(s.From), a.column(s.To)
	mark := "█"
	if s.To == s.From {
		mark = "▌"
	}
	return strings.Repeat(" ", from) + strings.Repeat(mark, to-from+1)
}

// fullBarMedianMultiple sets the scale of the throughput row: its bars reach their full height at this multiple of the
// median rate. Scaling to the maximum would let the peak after an outage make all other bars look empty.
const fullBarMedianMultiple = 2

// positiveMedian returns the median of the values above 0, or 0 if there are none.
func positiveMedian(xs []float64) float64 {
	positive := slices.DeleteFunc(slices.Clone(xs), func(x float64) bool { return x <= 0 })
	if len(positive) == 0 {
		return 0
	}
	slices.Sort(positive)
	return positive[len(positive)/2]
}

// sparkline renders values as bars of eight heights. Values of at least full get the highest bar, and only 0 gets none.
func sparkline(xs []float64, full float64) string {
	const heights = "▁▂▃▄▅▆▇█"
	out := new(strings.Builder)
	for _, x := range xs {
		if x <= 0 || full <= 0 {
			out.WriteByte(' ')
			continue
		}
		i := min(int(math.Round(x/full*8)), 8)
		out.WriteRune([]rune(heights)[max(i-1, 0)])
	}
	return out.String()
}

func formatBytes(bytes float64) string {
	switch {
	case bytes >= 1<<20:
		return fmt.Sprintf("%.1f MiB", bytes/(1<<20))
	case bytes >= 1<<10:
		return fmt.Sprintf("%.0f KiB", bytes/(1<<10))
	}
	return fmt.Sprintf("%.0f B", bytes)
}

// FormatDuration formats d without trailing zero units: 1m instead of 1m0s.
func FormatDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// Difference describes the first difference in the elections, or else in the numbers of acked records.
func Difference(a, b *Timeline) string {
	for i := range min(len(a.Elections), len(b.Elections)) {
		if x, y := a.Elections[i], b.Elections[i]; x != y {
			return fmt.Sprintf("election %d: %s in term %d at %v, then %s in term %d at %v",
				i+1, x.Leader, x.Term, x.At, y.Leader, y.Term, y.At)
		}
	}
	if len(a.Elections) != len(b.Elections) {
		return fmt.Sprintf("%d elections, then %d", len(a.Elections), len(b.Elections))
	}
	// Samples holds the run's progress, measured at regular intervals.
	for i := range min(len(a.Samples), len(b.Samples)) {
		if x, y := a.Samples[i], b.Samples[i]; x.Acked != y.Acked {
			return fmt.Sprintf("at %v: %d records acked, then %d", x.At, x.Acked, y.Acked)
		}
	}
	return ""
}
