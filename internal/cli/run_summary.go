package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/base/terminal"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/session"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

// The summary shows maxSummaryCauses causes of dead letters, and maxCauseWidth characters of each.
const (
	maxSummaryCauses = 3
	maxCauseWidth    = 160
)

// allTapsEmitFiles reports whether every tap of f emits each file as one record.
func allTapsEmitFiles(f *pipefile.File) bool {
	for _, r := range f.Roles {
		if r.Tap != nil && r.Records != "file" { // Records is the role's framing: "line", "block" or "file".
			return false
		}
	}
	return true
}

// writeRunSummary writes the summary that "weir run" and "weir up" print at the end: how much was read and written,
// dead letters, and a table of the edges. command holds the flags and the state of the subcommand. If
// --kill-orchestrator killed the leader to show a failover, leaderKill names that node.
func writeRunSummary(w io.Writer, stats session.RunStats, status api.Status, leaderKill supervisor.LeaderKill, command *pipelineRunner) {
	b := new(strings.Builder)
	atLeast := ""
	if stats.AtLeast { // The final poll failed, so the counts are lower bounds.
		atLeast = "at least "
	}
	amount := func(lines, records uint64) string {
		if command.recordsAreFiles {
			return formatPlural(records, "record")
		}
		return formatPlural(lines, "line") + " in " + formatPlural(records, "record")
	}
	fmt.Fprintf(b, "%s %s after %.1f s on %s\n", stats.Pipeline, stats.State, stats.Seconds, formatRunLocation(stats.Nodes, command.onCluster))
	if stats.RecordsIn == 0 && stats.State == "finished" && command.resumed {
		b.WriteString("  read   0 lines: all of it was read by an earlier run")
		if !command.ReplayDead && !command.Update && stats.DeadLetters == 0 && len(stats.MissingOutputs) == 0 { // --from-start would also delete the dead letters.
			b.WriteString("; --from-start reads it again")
		}
		b.WriteByte('\n')
	} else {
		fmt.Fprintf(b, "  read   %s%s\n", atLeast, amount(stats.LinesIn, stats.RecordsIn))
	}
	if command.resumed && stats.Files != (api.Files{}) {
		fmt.Fprintf(b, "  files  %s\n", formatFileCounts(stats))
	}
	b.WriteString(formatOutputProblems(stats, command.AdviceToUpdate()))
	fmt.Fprintf(b, "  wrote  %s%s", atLeast, amount(stats.LinesOut, stats.RecordsOut))
	// Duplicates counts the redelivered records that sinks dropped, and Deduped the lines that dedupe steps dropped. If a
	// dedupe step has dropped lines, "0 duplicates dropped" would look wrong to the user, so it is omitted.
	if stats.Duplicates > 0 || stats.Deduped == 0 {
		fmt.Fprintf(b, ", %s dropped", formatPlural(stats.Duplicates, "duplicate"))
	}
	b.WriteByte('\n')
	if stats.Deduped > 0 {
		fmt.Fprintf(b, "  dedupe %s%s dropped\n", atLeast, formatPlural(stats.Deduped, "repeated line"))
	}
	// Calls counts the calls that slow roles made to their programs and endpoints.
	b.WriteString(formatCallStats(stats.Calls, stats.RememberingRoles))
	b.WriteString(formatHostCalls(stats.NodeCalls))
	for _, sentence := range stats.StoreDetours {
		fmt.Fprintf(b, "  store  %s\n", terminal.Sanitize(sentence))
	}
	b.WriteString(formatDeadLetterSummary(stats, command))
	if leaderKill.Node != "" {
		fmt.Fprintf(b, "  killed %s, the leader\n", leaderKill.Node)
	} else if command.KillAfter > 0 {
		b.WriteString("  killed no leader: the run ended first, or the leader was the only node of its role\n")
	}
	if stats.LeaderGapMS != nil {
		fmt.Fprintf(b, "         the next leader, %s, committed after %s ms\n", stats.NextLeader, formatCount(uint64(*stats.LeaderGapMS)))
	}
	if stats.FirstRedeliveryMS != nil {
		fmt.Fprintf(b, "         the first redelivered record was processed after %s ms\n", formatCount(uint64(*stats.FirstRedeliveryMS)))
	}
	t := terminal.NewTable("edge", ">records", ">redelivered", ">p99") // ">" right-aligns a column.
	for _, e := range status.Edges {
		if e.Pipeline == stats.Pipeline {
			t.AddRow(e.From+" -> "+e.To, formatCount(e.RecordsTotal), formatCount(e.RedeliveredTotal), formatMicros(e.P99US))
		}
	}
	t.Render(b, "  ")
	for _, e := range status.Edges {
		if e.Pipeline == stats.Pipeline && e.Lossy {
			fmt.Fprintf(b, "  %s -> %s is lossy, and has dropped %s", e.From, e.To, formatPlural(e.DroppedTotal, "record"))
			if e.InflightRecords > 0 {
				fmt.Fprintf(b, "; %s more were not acked at the end", formatCount(uint64(e.InflightRecords)))
			}
			fmt.Fprintln(b)
		}
	}
	fmt.Fprint(w, b) // If stderr fails, there is nowhere to report that.
}

// formatRunLocation describes where a run took place. With --join or --on, nodes includes the temporary node of this
// process, which users do not count as one of their nodes.
func formatRunLocation(nodes int, onCluster bool) string {
	switch {
	case !onCluster:
		return formatPlural(uint64(nodes), "node")
	case nodes <= 1:
		return "this machine"
	}
	return formatPlural(uint64(nodes-1), "node")
}

// formatFileCounts describes the input of a resumed run: how many files were new, replaced, continued and skipped.
func formatFileCounts(stats session.RunStats) string {
	skipped := "skipped (read by an earlier run)"
	if stats.State != "finished" {
		skipped = "not read by this run"
	}
	var parts []string
	// Files.Passed counts the files that were skipped.
	for i, n := range []int{stats.Files.New, stats.Files.Replaced, stats.Files.Resumed, stats.Files.Passed} {
		if n > 0 {
			parts = append(parts, formatCount(uint64(n))+" "+[]string{"new", "replaced", "continued from an earlier run", skipped}[i])
		}
	}
	return strings.Join(parts, "; ")
}

// formatOutputProblems returns the lines of the summary about outputs that no longer exist, or are out of date.
func formatOutputProblems(stats session.RunStats, remedy string) (text string) {
	if n := len(stats.MissingOutputs); n > 0 {
		text = fmt.Sprintf("  missing %s of earlier runs: %s\n         to make %s again, %s\n",
			formatPlural(uint64(n), "output"), formatLocations(stats.MissingOutputs), []string{"it", "them"}[min(n, 2)-1], remedy)
	}
	if n := len(stats.StaleOutputs); n > 0 {
		text += fmt.Sprintf("  stale  %s that only an earlier version of the input has made: %s\n         to remove %s, %s\n",
			formatPlural(uint64(n), "output"), formatLocations(stats.StaleOutputs), []string{"it", "them"}[min(n, 2)-1], remedy)
	}
	for _, c := range stats.ChangedCode {
		text += fmt.Sprintf("  mixed  role %s has loaded other code than the run began with: %s\n         to use one version for all input, %s\n",
			c.Role, formatLocations(c.Files), remedy)
	}
	return text
}

// formatLocations lists paths relative to the current directory, and the addresses of objects.
func formatLocations(locations []string) string {
	cwd, _ := os.Getwd() // Without it, the paths stay absolute.
	names := make([]string, len(locations))
	for i, location := range locations {
		names[i] = location
		if rel, err := filepath.Rel(cwd, location); err == nil && filepath.IsLocal(rel) {
			names[i] = rel
		}
	}
	return terminal.Sanitize(connector.FormatNames(names))
}

// writeOutputPaths prints the output path of each sink that writes objects, or has files.
func writeOutputPaths(w io.Writer, f *pipefile.File, nodes []plan.LocalNode) {
	for _, name := range f.Pipeline.Graph.Roles() {
		path := kinds.SinkTraits(f.Roles[name].Sink).Shown // the sink's output path as users see it; empty if it has none
		if path == "" {
			continue
		}
		if isNumberedObject := strings.HasPrefix(path, "s3://") && strings.Contains(path, "{n}"); len(nodes) == 1 && !isNumberedObject {
			path = strings.ReplaceAll(path, "{node}", nodes[0].ID)
		}
		if filepath.IsAbs(path) && len(glob.FindIn("", glob.JoinByWildcards(strings.Split(strings.ReplaceAll(path, "{node}", "*"), "*")))) == 0 {
			continue
		}
		if cwd, err := os.Getwd(); err == nil {
			if rel, err := filepath.Rel(cwd, path); err == nil && !strings.HasPrefix(rel, "..") {
				path = rel
			}
		}
		fmt.Fprintf(w, "  result %s\n", path)
	}
}

// formatDeadLetterSummary returns the lines of the summary about dead letters.
func formatDeadLetterSummary(stats session.RunStats, command *pipelineRunner) (text string) {
	// stats.Replayed is set after a run with --replay-dead. Such a run has found r.Of dead letters and replayed r.Letters of
	// them, of which r.Again have failed again.
	switch r := stats.Replayed; {
	case r == nil:
	case r.Of == 0:
		text = "  replay nothing: earlier runs have left no dead letters\n"
	default:
		text = fmt.Sprintf("  replay %s of %s, %s failed again\n", formatCount(uint64(r.Letters)), formatDeadLetterCount(r.Of), formatCount(uint64(r.Again)))
		if r.Skipped > 0 {
			text += fmt.Sprintf("         skipped %s whose key a later line has written\n", formatPlural(uint64(r.Skipped), "line"))
		}
	}
	// Print the failed lines only if their number differs from that of the dead letters. It can differ because a dead
	// letter may have many lines, or be from an earlier run.
	if stats.FailedLines > 0 && stats.FailedLines != uint64(stats.DeadLetters) {
		text += fmt.Sprintf("  failed %s\n", formatPlural(stats.FailedLines, "line"))
	}
	if stats.DeadLetters > 0 {
		text += fmt.Sprintf("  kept   %s: weir dead list --data-dir %s\n", formatDeadLetterCount(stats.DeadLetters), command.DataDir)
		records := stats.DeadLetters // Input that a tap has skipped is no record, so no replay sends it.
		if s := command.watchdog.Session(); s != nil {
			text += formatCauses(s.CountCauses())
			records -= s.CountInvalidInput()
		}
		text += formatReplayAdvice(records, command.unreplayableCount(stats))
	}
	return text
}

// formatCauses returns the lines of the summary that count the dead letters by their most common causes.
func formatCauses(counts []session.CauseCount) string {
	t, others := terminal.NewTable(">letters", "role", "cause"), 0
	for i, c := range counts {
		if i < maxSummaryCauses {
			t.AddRow(formatCount(uint64(c.Letters)), c.Role, truncateToLine(c.Cause, maxCauseWidth))
		} else {
			others += c.Letters
		}
	}
	if others > 0 {
		t.AddRow(formatCount(uint64(others)), "", formatPlural(uint64(len(counts)-maxSummaryCauses), "other cause"))
	}
	b := new(strings.Builder)
	if !t.IsEmpty() {
		t.Render(b, "         ")
	}
	return b.String()
}

// unreplayableCount counts the dead letters that cannot be replayed. Such a record has failed on one branch of a fork,
// and the merge has not kept the results of the other branches. The count is 0 unless the run has finished, because
// until then those results may still be on their way to the merge.
func (r *pipelineRunner) unreplayableCount(stats session.RunStats) int {
	if s := r.watchdog.Session(); s != nil && stats.State == "finished" { // The session manages the run's data directory.
		return s.CountUnmergeable()
	}
	return 0
}

// formatReplayAdvice tells the user how to reprocess total dead letters, of which unreplayable cannot be replayed.
func formatReplayAdvice(total, unreplayable int) (text string) {
	if unreplayable < total {
		text = "         when their cause is fixed, run this again with --replay-dead\n"
	}
	if unreplayable > 0 {
		text += fmt.Sprintf("         %s cannot be replayed, since the merge has not kept the other parts: when the cause is fixed, "+
			"run this again with --from-start\n", formatCount(uint64(unreplayable)))
	}
	return text
}
