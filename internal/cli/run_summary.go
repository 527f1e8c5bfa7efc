package cli

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/terminal"
	"weir/internal/connector/kinds"
	"weir/internal/run/supervisor"
	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

// figures is what `up` tells at its end. The JSON names are stable; null means that there was
// nothing to measure.
type figures struct {
	Pipeline          string           `json:"pipeline"`
	State             string           `json:"state"` // finished, failed, interrupted
	Reason            string           `json:"reason,omitempty"`
	RecordsIn         uint64           `json:"records_in"`
	RecordsOut        uint64           `json:"records_out"`
	LinesIn           uint64           `json:"lines_in"`
	LinesOut          uint64           `json:"lines_out"`
	Files             api.Files        `json:"files,omitzero"` // of all taps; passed over: not read by this run
	Deliveries        uint64           `json:"deliveries"`
	Redelivered       uint64           `json:"redelivered"`
	Duplicates        uint64           `json:"duplicates"` // dropped
	DeadLetters       int              `json:"dead_letters"`
	FailedLines       uint64           `json:"failed_lines,omitempty"` // in the dead letters of this run
	SetAside          uint64           `json:"set_aside,omitempty"`
	LeaderChanges     int              `json:"leader_changes"`
	LeaderGapMS       *int64           `json:"leader_gap_ms"`       // from the kill to the next leader's first committed entry
	FirstRedeliveryMS *int64           `json:"first_redelivery_ms"` // from the kill to the first redelivered record's ack
	P99US             map[string]int64 `json:"p99_us"`              // per edge, from written to handled
	HeldBytesMax      int64            `json:"held_bytes_max"`      // the most one node was seen to hold
	Seconds           float64          `json:"seconds"`
	Nodes             int              `json:"nodes"`
	AtLeast           bool             `json:"at_least,omitempty"` // the nodes could not be asked at the end: counts are of a moment before

	Replayed *replayFigures `json:"replayed,omitempty"` // only with --replay-dead
	Missing  []api.Missing  `json:"missing,omitempty"`
	Sick     []api.SickNode `json:"sick_nodes,omitempty"`
}

// leaderGap is how long after k the next leader committed its first entry; false: not yet.
func leaderGap(elections []api.Election, k supervisor.Kill) (ms int64, ok bool) {
	for _, e := range elections {
		if e.Term > k.Term && !k.At.IsZero() {
			return max(e.CommittedMS-k.At.UnixMilli(), 0), true
		}
	}
	return 0, false
}

// leaderChanges counts how often another node led than before: one that runs late may be elected again.
func leaderChanges(elections []api.Election) (changes int) {
	for i, e := range elections {
		if i > 0 && e.Leader != elections[i-1].Leader {
			changes++
		}
	}
	return changes
}

// figuresOf reads a run's figures off the last status seen. It is pure.
func figuresOf(st api.Status, pipeline string, k supervisor.Kill) figures {
	f := figures{
		Pipeline:      pipeline,
		P99US:         make(map[string]int64),
		LeaderChanges: leaderChanges(st.Elections),
	}
	p := pipelineOf(st, pipeline)
	f.RecordsIn, f.RecordsOut = p.RecordsIn, p.RecordsOut
	f.LinesIn, f.LinesOut = p.LinesIn, p.LinesOut
	f.Duplicates, f.Missing = p.Duplicates, p.Missing
	f.FailedLines = p.FailedLines
	f.Sick = p.Sick
	for _, t := range p.Taps {
		f.Files = f.Files.Plus(t.Files)
		f.SetAside += t.SetAside
	}
	for _, d := range p.Dead {
		f.DeadLetters += d.Letters
	}
	first := int64(0)
	for _, e := range st.Edges {
		if e.Pipeline != pipeline {
			continue
		}
		f.Deliveries += e.DeliveriesTotal
		f.Redelivered += e.RedeliveredTotal
		f.P99US[e.From+" -> "+e.To] = e.P99US
		if ms := e.FirstRedeliveredMS; ms > 0 && (first == 0 || ms < first) {
			first = ms
		}
	}
	if ms, ok := leaderGap(st.Elections, k); ok {
		f.LeaderGapMS = &ms
	}
	if after := first - k.At.UnixMilli(); !k.At.IsZero() && first > 0 && after >= 0 {
		f.FirstRedeliveryMS = &after
	}
	return f
}

// allFailed reports whether every line of a run has become a dead letter. The counts alone do not tell, since a role may make many lines
// of one. Nor does the output, since an aggregate makes a row of nothing. It is pure.
func allFailed(st api.Status, pipeline string) bool {
	p := pipelineOf(st, pipeline)
	passedNothing := func(d api.DeadLetters) bool {
		var edges, records uint64
		for _, e := range st.Edges {
			if role, port, _ := strings.Cut(e.From, "."); e.Pipeline == pipeline && role == d.Role && port != topology.PortErr {
				edges++
				records += e.RecordsTotal
			}
		}
		return edges > 0 && records == 0
	}
	return p.LinesIn > 0 && p.FailedLines >= p.LinesIn && (p.LinesOut == 0 || slices.ContainsFunc(p.Dead, passedNothing))
}

// cutOff reports whether each path from a tap to a sink has a role in which every line has failed. That may be fewer lines than were
// read: blank ones are skipped, and a filter or an aggregate may be upstream. It is pure.
func cutOff(f *spec.File, st api.Status) bool {
	failing := pipelineOf(st, f.Pipeline.Name).FailingRoles
	fails := func(role string) bool { return slices.Contains(failing, role) }
	taps := slices.DeleteFunc(slices.Collect(maps.Keys(f.Roles)), func(role string) bool { return f.Roles[role].Tap == nil })
	for role := range f.Pipeline.Index().Downstream(fails, taps...) {
		if f.Roles[role].Sink != nil && !fails(role) {
			return false
		}
	}
	return len(failing) > 0
}

// pipelineOf finds a pipeline in a status; the zero value with its name if it is not there yet.
func pipelineOf(st api.Status, name string) api.Pipeline {
	for _, p := range st.Pipelines {
		if p.Name == name {
			return p
		}
	}
	return api.Pipeline{Name: name}
}

// readsFiles reports whether every tap makes a record of each file.
func readsFiles(f *spec.File) bool {
	for _, r := range f.Roles {
		if r.Tap != nil && r.Records != "file" {
			return false
		}
	}
	return true
}

// writeSummary tells a person how a run went.
func writeSummary(w io.Writer, f figures, st api.Status, k supervisor.Kill, cfg runConfig) {
	b := new(strings.Builder)
	atLeast := ""
	if f.AtLeast {
		atLeast = "at least "
	}
	amount := func(lines, records uint64) string {
		if cfg.files {
			return plural(records, "record")
		}
		return plural(lines, "line") + " in " + plural(records, "record")
	}
	fmt.Fprintf(b, "%s %s after %.1f s on %s\n", f.Pipeline, f.State, f.Seconds, plural(uint64(f.Nodes), "node"))
	if f.RecordsIn == 0 && f.State == "finished" && cfg.again {
		b.WriteString("  read   0 lines: all of it was read by an earlier run")
		if !cfg.ReplayDead && f.DeadLetters == 0 { // the letters would go too
			fmt.Fprintf(b, "; remove %s to start over", cfg.DataDir)
		}
		b.WriteByte('\n')
	} else {
		fmt.Fprintf(b, "  read   %s%s\n", atLeast, amount(f.LinesIn, f.RecordsIn))
	}
	if cfg.again && f.Files != (api.Files{}) {
		fmt.Fprintf(b, "  files  %s\n", filesRead(f))
	}
	fmt.Fprintf(b, "  wrote  %s%s, %s dropped\n", atLeast, amount(f.LinesOut, f.RecordsOut), plural(f.Duplicates, "duplicate"))
	b.WriteString(deadSummary(f, cfg))
	fmt.Fprintf(b, "  held   at most %s on one node\n", api.Size(f.HeldBytesMax))
	if k.Node != "" {
		fmt.Fprintf(b, "  killed %s, which led\n", k.Node)
	}
	if f.LeaderGapMS != nil {
		fmt.Fprintf(b, "         the next leader committed after %s ms\n", count(uint64(*f.LeaderGapMS)))
	}
	if f.FirstRedeliveryMS != nil {
		fmt.Fprintf(b, "         the first record sent again was done after %s ms\n", count(uint64(*f.FirstRedeliveryMS)))
	}
	t := terminal.NewTable("edge", ">records", ">redelivered", ">p99")
	for _, e := range st.Edges {
		if e.Pipeline == f.Pipeline {
			t.Add(e.From+" -> "+e.To, count(e.RecordsTotal), count(e.RedeliveredTotal), micros(e.P99US))
		}
	}
	t.Render(b, "  ")
	for _, e := range st.Edges {
		if e.Pipeline == f.Pipeline && e.Lossy {
			fmt.Fprintf(b, "  %s -> %s is lossy, and has dropped %s", e.From, e.To, plural(e.DroppedTotal, "record"))
			if e.InflightRecords > 0 {
				fmt.Fprintf(b, "; %s more had no ack at the end", count(uint64(e.InflightRecords)))
			}
			fmt.Fprintln(b)
		}
	}
	fmt.Fprint(w, b) // stderr is gone if it fails: there is nobody to tell
}

// warnMissing names the keys, columns and fields of aggregates that most lines lacked.
func warnMissing(w io.Writer, missing []api.Missing) {
	for _, m := range missing {
		fmt.Fprintf(w, "weir: warning: %s\n", missingText(m))
	}
}

func missingText(m api.Missing) string {
	share := "all"
	if m.Missing < m.Lines {
		share = fmt.Sprintf("%d%%", m.Missing*100/m.Lines)
	}
	text := fmt.Sprintf("%s had no value in %s of %s", m.What, share, plural(m.Lines, "line"))
	if m.Near != "" {
		text += ": did you mean " + m.Near + "?"
	}
	return text
}

// filesRead says which files a run has read that is not the first in its data dir, and how many it has passed over.
func filesRead(f figures) string {
	passed := "passed over, which an earlier run has read"
	if f.State != "finished" {
		passed = "not read by this run"
	}
	var parts []string
	for i, n := range []int{f.Files.New, f.Files.Replaced, f.Files.Resumed, f.Files.Passed} {
		if n > 0 {
			parts = append(parts, count(uint64(n))+" "+[]string{"new", "replaced", "read on behind an earlier run", passed}[i])
		}
	}
	return strings.Join(parts, "; ")
}

// writeResults says where the sinks have written, as far as that is a file.
func writeResults(w io.Writer, f *spec.File, plan []supervisor.Node) {
	for _, name := range f.Pipeline.Graph.Roles() {
		path := kinds.OfSink(f.Roles[name].Sink).Shown
		if path == "" {
			continue
		}
		if len(plan) == 1 {
			path = strings.ReplaceAll(path, "{node}", plan[0].ID)
		}
		if here, err := os.Getwd(); err == nil {
			if short, err := filepath.Rel(here, path); err == nil && !strings.HasPrefix(short, "..") {
				path = short
			}
		}
		fmt.Fprintf(w, "  result %s\n", path)
	}
}
