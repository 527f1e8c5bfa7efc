package simcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/exact"
	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
	"weir/sim"
	"weir/sim/internal/simmodel"
	"weir/topology"
)

// maxConcurrentWhatIfs limits how many failures are simulated concurrently, to bound memory use.
const maxConcurrentWhatIfs = 4

// whatIfSummary is what --what-if --json prints. The JSON field names are stable.
type whatIfSummary struct {
	Failures []whatIfRow `json:"failures"`
	buildInfo
}

// A whatIfRow holds the cost of one simulated failure, such as the loss of a node. The cost is measured against the
// reference run, which has no faults.
type whatIfRow struct {
	Failure         string             `json:"failure"`
	Killed          []string           `json:"killed"`        // the nodes that the failure has killed
	Outcome         string             `json:"outcome"`       // "exact", "allowed" if the pipeline's settings permit the differences, or "violated"
	PauseSeconds    *float64           `json:"pause_seconds"` // how long the taps stalled; null if the pipeline did not finish
	simmodel.Counts                    // how many output lines were repeated, lost, delayed or changed
	MayRepeat       bool               `json:"may_repeat"`       // duplicates are possible, even if this run had none
	Findings        []simmodel.Finding `json:"findings"`         // the settings that cause repeats or loss, with remedies
	Calls           []api.RoleCalls    `json:"calls,omitempty"`  // how often slow roles called their programs or endpoints, and how many calls were repeats
	Digest          string             `json:"digest,omitempty"` // of the history; only in weir-sim

	referenceLines uint64      // how many lines the reference run wrote
	violatingRun   *sim.Result // the run's result if it violated a guarantee or was aborted; otherwise nil
}

// addWhatIfFlag adds --what-if. It must be called after the flags that conflict with it have been added.
func addWhatIfFlag(cmd *cobra.Command, cfg *config) {
	cmd.Flags().BoolVar(&cfg.WhatIf, "what-if", false, "try each single failure on FILE's pipeline, and print what it costs")
	for _, other := range []string{"chaos", "seeds", "check", "list", "html", "history"} {
		cmd.MarkFlagsMutuallyExclusive("what-if", other)
	}
}

// runWhatIf implements "weir sim FILE --what-if". It simulates each single failure that the pipeline can suffer, such
// as the loss of one node, in a separate run. It then prints what each one costs: how long the pipeline pauses, which
// lines are repeated or lost, and what would prevent that.
func runWhatIf(cfg config, stdout, stderr io.Writer) error {
	failures, err := enumerateFailures(cfg)
	if err != nil {
		return err
	}
	if cfg.Print { // With --print, only show the scenario of each failure.
		b := new(strings.Builder)
		for _, f := range failures {
			fmt.Fprintln(b, f.Text)
		}
		_, err := io.WriteString(stdout, b.String())
		return err
	}
	announceCalls(stderr, &failures[0].Scenario, uint64(len(failures)))
	rows := simulateFailures(cfg, failures, stderr)
	if exact.IsBusy() {
		return errStuck
	}
	return reportWhatIf(cfg, failures, rows, stdout, stderr)
}

// reportWhatIf prints the table of costs, and then explains and saves each run that violated a guarantee.
func reportWhatIf(cfg config, failures []sim.Failure, rows []whatIfRow, stdout, stderr io.Writer) error {
	for _, row := range rows {
		// ErrUndisturbed means that the pipeline has ended with an error even in the reference run, so there is nothing to
		// compare with.
		if res := row.violatingRun; res != nil && errors.Is(res.Err, sim.ErrUndisturbed) {
			return res.Err
		}
	}
	b := new(strings.Builder)
	fmt.Fprintf(b, "%s\n\n", whatIfHeadline(rows))
	writeWhatIfTable(b, &failures[0].Scenario, rows)
	for _, row := range rows {
		if row.Digest != "" {
			fmt.Fprintf(b, "digest if %s: %s\n", row.label(), row.Digest)
		}
	}
	build := writeBuildInfo(b, "")
	var result error
	for i, row := range rows {
		if row.violatingRun == nil {
			continue
		}
		r := &reporter{cfg: cfg, w: b, console: terminal.NewConsole(stderr), schedulerSeed: cfg.SchedulerSeeds.first}
		// A failure embeds its scenario, whose field Real is the user's pipeline. Describe lists which of its roles run their
		// real code, and which are replaced with models. The report shows that list.
		r.summary.Model = failures[i].Real.Describe()
		fmt.Fprintf(b, "\nWhat if %s:\n", row.label())
		// Show how to repeat this failure alone. That needs sample input from the user: without it, a scenario file would be
		// run with synthetic roles instead of the user's. The reporter builds the command to repeat the run from r.cfg, so
		// change those flags to run the saved scenario.
		if failures[i].Real.HasInput() {
			r.cfg.WhatIf = false
			r.cfg.Scenario = "failure.txt"
			r.cfg.Nodes = 0
			fmt.Fprintf(b, "To run this failure alone, save it as %s:\n%s\n", r.cfg.Scenario, failures[i].Text)
		}
		r.saveRun(failures[i].Scenario, row.violatingRun)
		// The command fails in any case. If there is no error in printing or saving, it exits without a further message.
		printErr := r.reportViolation(row.violatingRun, "")
		saveErr := r.files.finalError(result)
		result = cmp.Or(printErr, saveErr, exitcode.Wrap(exitcode.Failed, nil))
	}
	if cfg.JSON {
		if err := writeJSON(b, whatIfSummary{rows, build}); err != nil {
			return fmt.Errorf("encode the table: %w", err)
		}
	}
	if _, err := io.WriteString(stdout, b.String()); err != nil {
		return fmt.Errorf("write the table: %w", err)
	}
	return result
}

// whatIfHeadline summarizes the table of failures for the first line of the report.
func whatIfHeadline(rows []whatIfRow) string {
	var violating, losing, stopping int
	for _, row := range rows {
		if row.violatingRun != nil {
			violating++
		}
		if slices.ContainsFunc(row.Findings, causesLoss) {
			losing++
		}
		if row.PauseSeconds == nil {
			stopping++
		}
	}
	if violating > 0 {
		return fmt.Sprintf("A guarantee was violated in %d of %d failures.", violating, len(rows))
	}
	return fmt.Sprintf("No guarantee was violated. Of %d failures, %d can lose data, and %d would stop the pipeline.", len(rows), losing, stopping)
}

// enumerateFailures loads the pipeline file and the optional scenario that describes its nodes, and returns the
// failures to simulate.
func enumerateFailures(cfg config) ([]sim.Failure, error) {
	if cfg.File == "" {
		return nil, exitcode.Errorf(exitcode.Usage, "--what-if needs a pipeline file, as in: weir sim weir.yaml --what-if")
	}
	// Without sample input, the simulator would normally replace all roles with generic stubs. AnyInput makes it imitate
	// the file's own taps and sinks even then, because their behavior determines what a failure costs.
	cfg.AnyInput = true
	shape, err := clusterShape(cfg) // the nodes and the pipeline to simulate
	if err != nil {
		return nil, err
	}
	name, text := "what-if", ""
	code := exitcode.Usage
	if cfg.Scenario != "" {
		code = exitcode.Config
		if name, text, err = loadScenarioText(cfg, 0, shape); err != nil {
			return nil, err
		}
	}
	failures, err := sim.Failures(name, text, shape)
	if err != nil {
		return nil, exitcode.Wrap(code, err)
	}
	return failures, nil
}

// simulateFailures simulates the failures concurrently, and returns a row for each.
func simulateFailures(cfg config, failures []sim.Failure, stderr io.Writer) []whatIfRow {
	debug.SetGCPercent(simGCPercent)
	useHugePages()
	console := terminal.NewConsole(stderr)
	defer console.SetProgress("")
	log := slog.New(cfg.NewLogHandler(stderr, cfg.LogLevel))
	rows := make([]whatIfRow, len(failures))
	semaphore := make(chan struct{}, min(runtime.GOMAXPROCS(0), maxConcurrentWhatIfs)) // weir-sim has one processor
	var runs sync.WaitGroup
	var referenceFailed atomic.Bool // The pipeline fails even without faults.
	for i, f := range failures {
		semaphore <- struct{}{}
		if referenceFailed.Load() || exact.IsBusy() {
			break
		}
		console.SetProgress(fmt.Sprintf("failure %d of %d: %s", i+1, len(failures), f.About)) // About is the failure's description.
		runs.Go(func() {
			res := sim.Run(sim.Config{
				Scenario: f.Scenario, Seed: cfg.Seeds.first, SchedulerSeed: cfg.SchedulerSeeds.first, Realtime: cfg.Realtime, Log: log,
			})
			rows[i] = newWhatIfRow(&f, res)
			if errors.Is(res.Err, sim.ErrUndisturbed) {
				referenceFailed.Store(true)
			}
			<-semaphore
		})
	}
	runs.Wait()
	return rows
}

func newWhatIfRow(f *sim.Failure, res *sim.Result) whatIfRow {
	cost := f.Cost(res)
	row := whatIfRow{
		referenceLines: cost.Compared,
		Failure:        f.About,
		Killed:         append([]string{}, cost.Killed...),
		Outcome:        res.Verdict(),
		Counts:         cost.Counts,
		MayRepeat:      cost.MayRepeat || cost.Repeated > 0,
		Findings:       append([]simmodel.Finding{}, cost.Findings...),
		Calls:          cost.Calls,
	}
	if res.Err == nil && cost.Stuck == "" { // Stuck is the reason why the pipeline has not finished.
		row.PauseSeconds = new(cost.Pause.Round(100 * time.Millisecond).Seconds())
	}
	if exact.Enabled {
		row.Digest = historyDigest(res)
	}
	if !res.Held() { // A guarantee was violated, or the run was aborted.
		row.violatingRun = res
	}
	return row
}

// writeWhatIfTable describes the simulated cluster, and writes the table of costs followed by their causes. A failure
// takes one table line for each remedy.
func writeWhatIfTable(b *strings.Builder, s *sim.Scenario, rows []whatIfRow) {
	disks := "No node has a data directory"
	if s.Disks {
		disks = "Each node has a data directory"
	}
	// Placement lists which node runs which roles, unless each node simply has one role.
	fmt.Fprintf(b, "%s\n\n%s%s, and the taps read %d lines a second.\n\n", strings.Join(s.Real.Describe(), "\n"), s.Placement(), disks, s.Rate)
	t := terminal.NewTable("WHAT IF", ">PAUSE", ">REPEATED", "CAN BE LOST", "REMEDY") // ">" right-aligns a column.
	var causes []string
	for _, row := range rows {
		cells := []string{row.label(), "stops", row.formatRepeated(), "nothing", "-"}
		if row.PauseSeconds != nil {
			cells[1] = fmt.Sprintf("%.1f s", *row.PauseSeconds)
		}
		if row.violatingRun != nil {
			t.AddRow(row.label(), "?", "?", "?", "VIOLATED: see below")
			continue
		}
		if len(row.Findings) == 0 {
			t.AddRow(cells...)
		}
		for _, f := range sortLossesFirst(row.Findings) {
			cells[3] = cmp.Or(describeLoss(f, s.Real), cells[3])
			cells[4] = cmp.Or(f.Role, "cluster") + ": " + f.Remedy
			t.AddRow(cells...)
			cells = make([]string, len(cells))
			if !slices.Contains(causes, f.Text) {
				causes = append(causes, f.Text)
			}
		}
	}
	t.Render(b, "")
	writeWhatIfCallStats(b, rows)
	for _, role := range s.Roles {
		if role.Kind == topology.KindWhole {
			fmt.Fprintf(b, "\nPAUSE is how long the taps stop. Role %s stores its input, so a failure downstream of it shows none:\n"+
				"results that are due then wait for as long as the failure lasts.\n", role.Name)
		}
	}
	if rows[0].referenceLines == 0 && rows[0].violatingRun == nil {
		b.WriteString("\nwarning: no line of this input reaches a sink, so the table shows little: try --input or --programs\n")
	}
	if len(causes) > 0 {
		fmt.Fprintf(b, "\nwhy:\n  %s\n", strings.Join(causes, "\n  "))
	}
}

// label returns the name of the failure, with the nodes that were killed unless the name already says so.
func (r *whatIfRow) label() string {
	killed := strings.Join(r.Killed, ", ")
	if killed == "" || strings.HasPrefix(r.Failure, killed+" dies") {
		return r.Failure
	}
	return r.Failure + " (" + killed + ")"
}

// formatRepeated returns the number of repeated lines, or "possible" if this run had none but another one might.
func (r *whatIfRow) formatRepeated() string {
	if r.Repeated == 0 && r.MayRepeat {
		return "possible"
	}
	return api.Count(r.Repeated)
}

// causesLoss reports whether the setting that f describes can lose data, or has lost lines in this run.
func causesLoss(f simmodel.Finding) bool { return f.Loses || f.Lost > 0 }

func sortLossesFirst(all []simmodel.Finding) []simmodel.Finding {
	losses := slices.DeleteFunc(slices.Clone(all), func(f simmodel.Finding) bool { return !causesLoss(f) })
	return append(losses, slices.DeleteFunc(slices.Clone(all), causesLoss)...)
}

// describeLoss says what can be lost because of the setting that f describes, and how many lines were lost in this run.
// It returns "" if nothing can be lost.
func describeLoss(f simmodel.Finding, p *simmodel.Pipeline) string {
	what := "lines of "
	switch {
	case !causesLoss(f):
		return ""
	case p.HasState(f.Role):
		return "the state of " + f.Role
	case p.File.Roles[f.Role].Tap != nil:
		what = "unacked lines of "
	}
	if f.Lost > 0 {
		return fmt.Sprintf("%s%s (%s)", what, f.Role, api.Count(f.Lost))
	}
	return what + f.Role
}

// writeWhatIfCallStats writes the calls that expensive roles have made under each failure, if there are such roles.
func writeWhatIfCallStats(b *strings.Builder, rows []whatIfRow) {
	t := terminal.NewTable("WHAT IF", "ROLE", ">CALLS", ">REPEATED", ">REMEMBERED") // ">" right-aligns a column.
	for _, row := range rows {
		label := row.label()
		for _, c := range row.Calls {
			t.AddRow(label, c.Role, api.Count(c.Made), api.Count(c.Repeated), api.Count(c.Remembered))
			label = "" // Name the failure only beside its first role.
		}
	}
	if !t.IsEmpty() {
		b.WriteByte('\n')
		t.Render(b, "")
	}
}
