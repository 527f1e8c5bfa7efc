package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/terminal"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

// readsFiles reports whether every tap makes a record of each file.
func readsFiles(f *pipefile.File) bool {
	for _, r := range f.Roles {
		if r.Tap != nil && r.Records != "file" {
			return false
		}
	}
	return true
}

// writeSummary tells a person how a run went.
func writeSummary(w io.Writer, f session.RunStats, st api.Status, k supervisor.LeaderKill, cfg *runVerb) {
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
			b.WriteString("; --from-start reads it again")
		}
		b.WriteByte('\n')
	} else {
		fmt.Fprintf(b, "  read   %s%s\n", atLeast, amount(f.LinesIn, f.RecordsIn))
	}
	if cfg.again && f.Files != (api.Files{}) {
		fmt.Fprintf(b, "  files  %s\n", filesRead(f))
	}
	fmt.Fprintf(b, "  wrote  %s%s", atLeast, amount(f.LinesOut, f.RecordsOut))
	if f.Duplicates > 0 || f.Deduped == 0 { // These are redeliveries, and a 0 would seem to deny the next line.
		fmt.Fprintf(b, ", %s dropped", plural(f.Duplicates, "duplicate"))
	}
	b.WriteByte('\n')
	if f.Deduped > 0 {
		fmt.Fprintf(b, "  dedupe %s%s dropped\n", atLeast, plural(f.Deduped, "repeated line"))
	}
	b.WriteString(callsSummary(f.Calls))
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
			t.AddRow(e.From+" -> "+e.To, count(e.RecordsTotal), count(e.RedeliveredTotal), micros(e.P99US))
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

// filesRead says which files a run has read that is not the first in its data dir, and how many it has passed over.
func filesRead(f session.RunStats) string {
	passed := "passed over, which an earlier run has read"
	if f.State != "finished" {
		passed = "not read by this run"
	}
	var parts []string
	for i, n := range []int{f.Files.New, f.Files.Replaced, f.Files.Resumed, f.Files.Passed} {
		if n > 0 {
			parts = append(parts, count(uint64(n))+" "+[]string{"new", "replaced", "continued from an earlier run", passed}[i])
		}
	}
	return strings.Join(parts, "; ")
}

// writeResults says where the sinks have written, as far as that is a file.
func writeResults(w io.Writer, f *pipefile.File, nodes []plan.LocalNode) {
	for _, name := range f.Pipeline.Graph.Roles() {
		path := kinds.SinkTraits(f.Roles[name].Sink).Shown
		if path == "" {
			continue
		}
		if len(nodes) == 1 {
			path = strings.ReplaceAll(path, "{node}", nodes[0].ID)
		}
		if here, err := os.Getwd(); err == nil {
			if short, err := filepath.Rel(here, path); err == nil && !strings.HasPrefix(short, "..") {
				path = short
			}
		}
		fmt.Fprintf(w, "  result %s\n", path)
	}
}

// deadSummary is the lines of a summary about dead letters.
func deadSummary(f session.RunStats, cfg *runVerb) (text string) {
	switch r := f.Replayed; {
	case r == nil:
	case r.Of == 0:
		text = "  replay nothing: earlier runs have left no dead letters\n"
	default:
		text = fmt.Sprintf("  replay %s of %s, %s failed again\n", count(uint64(r.Letters)), letters(r.Of), count(uint64(r.Again)))
	}
	if f.FailedLines > 0 && f.FailedLines != uint64(f.DeadLetters) { // A letter may have many lines, or be of an earlier run.
		text += fmt.Sprintf("  failed %s\n", plural(f.FailedLines, "line"))
	}
	if f.DeadLetters > 0 {
		text += fmt.Sprintf("  kept   %s: weir dead list --data-dir %s\n", letters(f.DeadLetters), cfg.DataDir)
		text += deadAdvice(f.DeadLetters, cfg.stranded(f))
	}
	return text
}

// stranded counts the dead letters that no replay can merge again. Before a run has finished, their parts may still be in flight.
func (v *runVerb) stranded(f session.RunStats) int {
	if s := v.watchdog.Session(); s != nil && f.State == "finished" {
		return s.CountUnmergeable()
	}
	return 0
}

// deadAdvice says what to do about so many letters, of which some may be stranded.
func deadAdvice(all, stranded int) (text string) {
	if stranded < all {
		text = "         when their cause is mended, run this again with --replay-dead\n"
	}
	if stranded > 0 {
		text += fmt.Sprintf("         %s cannot be replayed, since the merge has not kept the other parts: when the cause is mended, "+
			"run this again with --from-start\n", count(uint64(stranded)))
	}
	return text
}
