package cli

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

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/internal/simmodel"
	"weir/node/api"
	"weir/sim"
	"weir/topology"
)

// whatIfAtOnce is how many failures run at once at most. It bounds the memory.
const whatIfAtOnce = 4

// whatIfSum is what --what-if --json prints. The field names are stable.
type whatIfSum struct {
	Failures []whatIfRow `json:"failures"`
}

// whatIfRow is what one failure costs.
type whatIfRow struct {
	Failure      string   `json:"failure"`
	Killed       []string `json:"killed"`
	Outcome      string   `json:"outcome"`       // exact, allowed or violated
	PauseSeconds *float64 `json:"pause_seconds"` // null = the pipeline has not finished
	simmodel.Counts
	MayRepeat bool               `json:"may_repeat"`
	Findings  []simmodel.Finding `json:"findings"`
	Calls     []api.RoleCalls    `json:"calls,omitempty"`

	compared uint64 // lines of the undisturbed run
	violated *sim.Result
}

// addWhatIf adds the flag --what-if, after the flags that it excludes.
func addWhatIf(cmd *cobra.Command, cfg *simConfig) {
	cmd.Flags().BoolVar(&cfg.WhatIf, "what-if", false, "try each single failure on FILE's pipeline, and print what it costs")
	for _, other := range []string{"chaos", "seeds", "check", "list", "html", "history"} {
		cmd.MarkFlagsMutuallyExclusive("what-if", other)
	}
}

// whatIf runs each single failure, and prints a table of their costs.
func whatIf(cfg simConfig, stdout, stderr io.Writer) error {
	failures, err := whatIfFailures(cfg)
	if err != nil {
		return err
	}
	if cfg.Print {
		b := new(strings.Builder)
		for _, f := range failures {
			fmt.Fprintln(b, f.Text)
		}
		_, err := io.WriteString(stdout, b.String())
		return err
	}
	return reportWhatIf(cfg, failures, tryFailures(cfg, failures, stderr), stdout, stderr)
}

// reportWhatIf prints the table, and then explains and saves each violation.
func reportWhatIf(cfg simConfig, failures []sim.Failure, rows []whatIfRow, stdout, stderr io.Writer) error {
	for _, row := range rows {
		if res := row.violated; res != nil && errors.Is(res.Err, sim.ErrUndisturbed) {
			return res.Err
		}
	}
	b := new(strings.Builder)
	fmt.Fprintf(b, "%s\n\n", whatIfHeadline(rows))
	writeWhatIf(b, &failures[0].Scenario, rows)
	var verdict error
	for i, row := range rows {
		if row.violated == nil {
			continue
		}
		r := &simReport{cfg: cfg, w: b, con: terminal.NewConsole(stderr)}
		r.sum.Model = failures[i].Real.Describe()
		fmt.Fprintf(b, "\nWhat if %s:\n", row.label())
		if failures[i].Real.HasInput() { // Otherwise a scenario would run synthetic roles.
			r.cfg.WhatIf = false
			r.cfg.Scenario = "failure.txt"
			r.cfg.Nodes = 0
			fmt.Fprintf(b, "To run this failure alone, save it as %s:\n%s\n", r.cfg.Scenario, failures[i].Text)
		}
		r.save(failures[i].Scenario, row.violated)
		verdict = cmp.Or(r.blame(row.violated, ""), r.saved.outcome(verdict), exitcode.Wrap(exitcode.Failed, nil))
	}
	if cfg.JSON {
		if err := writeJSON(b, whatIfSum{rows}, false); err != nil {
			return fmt.Errorf("encode the table: %w", err)
		}
	}
	if _, err := io.WriteString(stdout, b.String()); err != nil {
		return fmt.Errorf("write the table: %w", err)
	}
	return verdict
}

// whatIfHeadline sums up the table in one plain sentence.
func whatIfHeadline(rows []whatIfRow) string {
	var violating, losing, stopping int
	for _, row := range rows {
		if row.violated != nil {
			violating++
		}
		if slices.ContainsFunc(row.Findings, loses) {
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

// whatIfFailures reads the pipeline file, and the scenario that describes its nodes.
func whatIfFailures(cfg simConfig) ([]sim.Failure, error) {
	if cfg.File == "" {
		return nil, exitcode.Errorf(exitcode.Usage, "--what-if needs a pipeline file, as in: weir sim weir.yaml --what-if")
	}
	cfg.AnyInput = true
	shape, err := simShape(cfg)
	if err != nil {
		return nil, err
	}
	name, text := "what-if", ""
	code := exitcode.Usage
	if cfg.Scenario != "" {
		code = exitcode.Config
		if name, text, err = simText(cfg, 0, shape); err != nil {
			return nil, err
		}
	}
	failures, err := sim.Failures(name, text, shape)
	if err != nil {
		return nil, exitcode.Wrap(code, err)
	}
	return failures, nil
}

// tryFailures runs the failures side by side.
func tryFailures(cfg simConfig, failures []sim.Failure, stderr io.Writer) []whatIfRow {
	debug.SetGCPercent(simGC)
	useHugePages()
	con := terminal.NewConsole(stderr)
	defer con.SetProgress("")
	log := slog.New(logHandler(stderr, cfg.LogLevel))
	rows := make([]whatIfRow, len(failures))
	slots := make(chan struct{}, min(runtime.GOMAXPROCS(0), whatIfAtOnce))
	var runs sync.WaitGroup
	var hopeless atomic.Bool // The pipeline fails by itself.
	for i, f := range failures {
		slots <- struct{}{}
		if hopeless.Load() {
			break
		}
		con.SetProgress(fmt.Sprintf("failure %d of %d: %s", i+1, len(failures), f.About))
		runs.Go(func() { // It ends with its run.
			res := sim.Run(sim.Config{Scenario: f.Scenario, Seed: cfg.Seeds.first, Realtime: cfg.Realtime, Log: log})
			rows[i] = newWhatIfRow(&f, res)
			if errors.Is(res.Err, sim.ErrUndisturbed) {
				hopeless.Store(true)
			}
			<-slots
		})
	}
	runs.Wait()
	return rows
}

func newWhatIfRow(f *sim.Failure, res *sim.Result) whatIfRow {
	cost := f.Cost(res)
	row := whatIfRow{
		compared:  cost.Compared,
		Failure:   f.About,
		Killed:    append([]string{}, cost.Killed...),
		Outcome:   res.Verdict(),
		Counts:    cost.Counts,
		MayRepeat: cost.MayRepeat || cost.Repeated > 0,
		Findings:  append([]simmodel.Finding{}, cost.Findings...),
		Calls:     cost.Calls,
	}
	if res.Err == nil && cost.Stuck == "" {
		row.PauseSeconds = new(cost.Pause.Round(100 * time.Millisecond).Seconds())
	}
	if !res.Held() {
		row.violated = res
	}
	return row
}

// writeWhatIf writes the cluster, the table, and the causes of its costs. A failure has a line for each remedy.
func writeWhatIf(b *strings.Builder, s *sim.Scenario, rows []whatIfRow) {
	disks := "No node has a data directory"
	if s.Disks {
		disks = "Each node has a data directory"
	}
	fmt.Fprintf(b, "%s\n\n%s%s, and the taps read %d lines a second.\n\n", strings.Join(s.Real.Describe(), "\n"), s.Placement(), disks, s.Rate)
	t := terminal.NewTable("WHAT IF", ">PAUSE", ">REPEATED", "CAN BE LOST", "REMEDY")
	var causes []string
	for _, row := range rows {
		cells := []string{row.label(), "stops", row.repeated(), "nothing", "-"}
		if row.PauseSeconds != nil {
			cells[1] = fmt.Sprintf("%.1f s", *row.PauseSeconds)
		}
		if row.violated != nil {
			t.AddRow(row.label(), "?", "?", "?", "VIOLATED: see below")
			continue
		}
		if len(row.Findings) == 0 {
			t.AddRow(cells...)
		}
		for _, f := range lossesFirst(row.Findings) {
			cells[3] = cmp.Or(lossOf(f, s.Real), cells[3])
			cells[4] = cmp.Or(f.Role, "cluster") + ": " + f.Remedy
			t.AddRow(cells...)
			cells = make([]string, len(cells))
			if !slices.Contains(causes, f.Text) {
				causes = append(causes, f.Text)
			}
		}
	}
	t.Render(b, "")
	writeWhatIfCalls(b, rows)
	for _, role := range s.Roles {
		if role.Kind == topology.KindWhole {
			fmt.Fprintf(b, "\nPAUSE is that of the taps. Role %s stores its input, so a failure downstream of it shows none:\n"+
				"results that are due then wait for as long as the failure lasts.\n", role.Name)
		}
	}
	if rows[0].compared == 0 && rows[0].violated == nil {
		b.WriteString("\nwarning: no line of this input reaches a sink, so the table shows little: try --input or --programs\n")
	}
	if len(causes) > 0 {
		fmt.Fprintf(b, "\nwhy:\n  %s\n", strings.Join(causes, "\n  "))
	}
}

// label names the failure, and the nodes that the run has chosen for it.
func (r *whatIfRow) label() string {
	killed := strings.Join(r.Killed, ", ")
	if killed == "" || strings.HasPrefix(r.Failure, killed+" dies") {
		return r.Failure
	}
	return r.Failure + " (" + killed + ")"
}

// repeated counts the repeated lines, or says that another run may have some.
func (r *whatIfRow) repeated() string {
	if r.Repeated == 0 && r.MayRepeat {
		return "possible"
	}
	return count(r.Repeated)
}

func loses(f simmodel.Finding) bool { return f.Loses || f.Lost > 0 }

func lossesFirst(all []simmodel.Finding) []simmodel.Finding {
	losses := slices.DeleteFunc(slices.Clone(all), func(f simmodel.Finding) bool { return !loses(f) })
	return append(losses, slices.DeleteFunc(slices.Clone(all), loses)...)
}

// lossOf says what a finding can lose, and how many lines the run has lost by it; "" = nothing.
func lossOf(f simmodel.Finding, p *simmodel.Pipeline) string {
	what := "lines of "
	switch {
	case !loses(f):
		return ""
	case p.HasState(f.Role):
		return "the state of " + f.Role
	case p.File.Roles[f.Role].Tap != nil:
		what = "unacked lines of "
	}
	if f.Lost > 0 {
		return fmt.Sprintf("%s%s (%s)", what, f.Role, count(f.Lost))
	}
	return what + f.Role
}
