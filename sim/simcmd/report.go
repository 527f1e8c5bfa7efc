package simcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"weir/internal/base/exact"
	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/sim/internal/simpage"
)

// A reporter produces the output of "weir sim". It accumulates the results of all seeds, explains each violated
// guarantee as it is found, and ends with a summary.
//
// A simulation either gives the roles synthetic work and counts records, or runs the real roles of a pipeline file and
// compares their output with that of a reference run without faults.
type reporter struct {
	cfg       config
	w         io.Writer
	console   *terminal.Console // shows progress on stderr
	realRoles bool              // the roles run the code that the pipeline file specifies, instead of synthetic work

	schedulerSeed uint64 // of the current run

	summary  summary
	coverage []map[string]uint64 // for each run, how often it took each rare code path
	files    savedRunFiles
}

// summary holds the totals over all seeds, and is what --json prints. The JSON field names are stable.
type summary struct {
	Verdict        string   `json:"verdict"` // "held" or "violated"
	Scenario       string   `json:"scenario"`
	Seed           uint64   `json:"seed"` // the first seed that failed, or else the first seed
	Seeds          int      `json:"seeds"`
	FailedSeeds    []uint64 `json:"failed_seeds"`
	Fails          string   `json:"fails,omitempty"` // how many of the repeated runs of Seed failed, such as "3 of 5"
	Violations     int      `json:"violations"`
	Violated       []string `json:"violated"` // the first violation of each failed seed
	Lost           uint64   `json:"lost"`
	Duplicates     uint64   `json:"duplicates"`
	DeadLetters    uint64   `json:"dead_letters"`
	RecordsRead    uint64   `json:"records_read"`
	RecordsAcked   uint64   `json:"records_acked"`
	LeaderChanges  int      `json:"leader_changes"`
	Nodes          int      `json:"nodes"`
	VirtualSeconds float64  `json:"virtual_seconds"`
	RealSeconds    float64  `json:"real_seconds"`
	NeverReached   []string `json:"never_reached"` // rare code paths of weir that no seed took

	Runs  int      `json:"runs,omitempty"`  // pipeline runs that a cron schedule started within the simulation
	Model []string `json:"model,omitempty"` // lines of text that say which roles ran their real code, and which were simulated

	// Abandoned counts the unacked records that a restarted tap could not read again.
	Abandoned uint64 `json:"records_abandoned,omitempty"`

	// Only weir-sim reports its build, and the digest of each run's history.
	buildInfo
	Digests []string `json:"digests,omitempty"`

	// The remaining fields are set only if the roles were real. All counts are then in lines.
	Outcome      string             `json:"outcome,omitempty"`       // "exact", "allowed" or "violated"
	AllowedSeeds []uint64           `json:"allowed_seeds,omitempty"` // seeds whose output differed, but only as the pipeline's settings allow
	Compared     uint64             `json:"compared,omitempty"`      // output lines of the reference run
	Unused       uint64             `json:"unused,omitempty"`        // lines of the user's sample input that the simulation never reached
	Changed      uint64             `json:"changed,omitempty"`       // lines that differ from the reference run
	Waiting      uint64             `json:"waiting,omitempty"`       // lines that are missing, but would arrive once a node returns or dead letters are replayed
	Findings     []simmodel.Finding `json:"findings,omitempty"`      // the causes of the differences, with remedies

	emptyRuns  int      // runs that read no record
	dedupSinks []string // see sim.Shape.DedupSinks
}

// addSeed calls run for one seed, and records and reports the result. Except in weir-sim, a seed does not control Go's
// scheduler, so a failure may be intermittent. addSeed then repeats the first few seeds that fail, and counts the failures.
func (r *reporter) addSeed(s sim.Scenario, run func() *sim.Result) error {
	res := run()
	// ErrUndisturbed means that the reference run, which has no faults, has itself failed.
	if errors.Is(res.Err, sim.ErrUndisturbed) {
		return res.Err
	}
	r.recordResult(s, res)
	if r.cfg.runCount() == 1 {
		if err := r.writeTimeline(s, res); err != nil {
			return err
		}
	}
	r.reportDigest(res)
	r.saveRun(s, res)
	if res.Held() { // All guarantees held.
		return nil
	}
	failRate := ""
	if !exact.Enabled && len(r.summary.FailedSeeds) <= maxRerunSeeds {
		failed := 1
		for range failedSeedReruns {
			if !run().Held() {
				failed++
			}
		}
		failRate = fmt.Sprintf("%d of %d", failed, failedSeedReruns+1)
	}
	if len(r.summary.FailedSeeds) == 1 {
		r.summary.Fails = failRate
	}
	return r.reportViolation(res, failRate)
}

// recordResult adds the result of one run to the summary.
func (r *reporter) recordResult(s sim.Scenario, res *sim.Result) {
	if r.summary.Seeds == 0 {
		r.summary.Scenario, r.summary.Seed, r.summary.Nodes = s.Name, res.Seed, res.Nodes
		r.summary.dedupSinks = s.DedupSinks
	}
	r.summary.Seeds++
	r.summary.Runs += len(res.Runs)
	r.summary.Lost += res.Lost
	r.summary.Duplicates += res.Duplicates
	r.summary.DeadLetters += res.Letters
	r.summary.RecordsRead += res.Read
	r.summary.RecordsAcked += res.Acked
	r.summary.Abandoned += res.Abandoned
	r.summary.LeaderChanges += res.LeaderChanges
	r.summary.VirtualSeconds += res.Virtual.Seconds()
	r.summary.RealSeconds += res.Real.Seconds()
	if res.Read == 0 {
		r.summary.emptyRuns++
	}
	if res.Outcome != nil { // the comparison with the reference run, if the roles were real
		r.summary.addOutcome(res)
	}
	if res.History != nil {
		r.coverage = append(r.coverage, res.History.Reached()) // Reached counts the rare code paths that the run took
	}
	if res.Held() {
		return
	}
	if len(r.summary.FailedSeeds) == 0 {
		r.summary.Seed = res.Seed
	}
	r.summary.FailedSeeds = append(r.summary.FailedSeeds, res.Seed)
	r.summary.Violations += len(res.Violations)
	first := ""
	if res.Err != nil {
		r.summary.Violations++
		first, _, _ = strings.Cut(res.Err.Error(), "\n")
	} else {
		first = res.Violations[0].String()
	}
	r.summary.Violated = append(r.summary.Violated, first)
}

// writeTimeline prints the result of one run in a sentence, and plots the run along its time axis.
func (r *reporter) writeTimeline(s sim.Scenario, res *sim.Result) error {
	fmt.Fprintf(r.w, "%s\n\n%s: %s\n%d nodes, seed %d\n\n", simpage.Headline(res), s.Name, s.About, res.Nodes, res.Seed)
	columns := 100
	if terminal.IsInteractive(r.w) {
		columns = terminal.NewConsole(r.w).Columns()
	}
	if err := res.Timeline.Write(r.w, columns); err != nil {
		return err
	}
	_, err := fmt.Fprintln(r.w)
	return err
}

// reportViolation prints the guarantees that a failed seed violated, and the command that reproduces the run. failRate
// is a text such as "3 of 5", or "" if the seed was not rerun.
func (r *reporter) reportViolation(res *sim.Result, failRate string) error {
	r.console.SetProgress("")
	b := new(strings.Builder)
	fmt.Fprintf(b, "VIOLATED by %s", r.runName(res.Seed))
	if failRate != "" {
		fmt.Fprintf(b, ", which fails %s", failRate)
	}
	b.WriteByte('\n')
	if res.Err != nil {
		fmt.Fprintf(b, "  the simulation failed: %v\n", res.Err)
	}
	reported := make(map[string]bool)
	for i := range res.Violations {
		v := &res.Violations[i]
		if reported[v.Rule] {
			continue // Rule identifies the violated guarantee. Its first violation is the most informative.
		}
		reported[v.Rule] = true
		// Story formats the violation followed by the events that led to it. Keep only the events.
		events := strings.TrimPrefix(res.History.Story(v), v.String())
		fmt.Fprintf(b, "  at %.1f s: %s\n  the guarantee: %s%s", v.At.Seconds(), v.Text, simpage.Guarantee(res, v), events)
	}
	fmt.Fprintf(b, "  again: %s\n\n", r.reproCommand(res.Seed))
	_, err := io.WriteString(r.w, b.String())
	return err
}

// reproCommand returns the command line that runs seed again.
func (r *reporter) reproCommand(seed uint64) string {
	args := []string{"weir sim"}
	if exact.Enabled {
		args[0] = os.Args[0]
	}
	if r.cfg.File != "" {
		args = append(append(args, r.cfg.File), r.cfg.inputArgs()...)
	}
	if r.cfg.Stateful {
		args = append(args, "--stateful")
	}
	switch {
	case r.cfg.Chaos != "":
		args = append(args, "--chaos", r.cfg.Chaos)
	case r.cfg.Scenario != "":
		args = append(args, "--scenario", r.cfg.Scenario)
	}
	args = append(args, fmt.Sprintf("--seed %d", seed))
	if exact.Enabled && r.schedulerSeed > 0 {
		args = append(args, fmt.Sprintf("--scheduler-seed %d", r.schedulerSeed))
	}
	if r.cfg.Nodes > 0 {
		args = append(args, fmt.Sprintf("--nodes %d", r.cfg.Nodes))
	}
	if r.cfg.WhatIf {
		args = append(args, "--what-if")
	}
	if r.cfg.Realtime {
		args = append(args, "--realtime")
	}
	return strings.Join(args, " ")
}

// writeFinalReport prints the summary of all seeds. It returns an error if any of them violated a guarantee.
func (r *reporter) writeFinalReport() error {
	r.console.SetProgress("")
	s := &r.summary
	seedsWithVerdict := s.Seeds
	s.Verdict = "held"
	if n := len(s.FailedSeeds); n > 0 {
		s.Verdict, seedsWithVerdict = "violated", n
	}
	// Replace nil slices with empty ones, so that the JSON has [] instead of null.
	s.NeverReached = append([]string{}, check.Unreached(r.coverage...)...)
	s.FailedSeeds = append([]uint64{}, s.FailedSeeds...)
	s.Violated = append([]string{}, s.Violated...)
	b := new(strings.Builder)
	if s.Seeds > 1 { // for a single seed, writeTimeline has printed the headline
		fmt.Fprintln(b, s.headline())
	}
	for _, line := range s.Model {
		fmt.Fprintln(b, line)
	}
	if r.realRoles {
		seedsWithVerdict = s.writeComparison(b)
	} else {
		s.writeRecordCounts(b)
	}
	s.buildInfo = writeBuildInfo(b, "")
	speed := s.VirtualSeconds / max(s.RealSeconds, time.Millisecond.Seconds())
	fmt.Fprintf(b, "%s: %d of %d seeds, %.1f s in %.1f s (%.0fx)\n", cmp.Or(s.Outcome, s.Verdict), seedsWithVerdict, s.Seeds, s.VirtualSeconds, s.RealSeconds, speed)
	if r.cfg.JSON {
		if err := writeJSON(b, s); err != nil {
			return fmt.Errorf("encode the statistics: %w", err)
		}
	}
	if _, err := io.WriteString(r.w, b.String()); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	if s.Verdict == "violated" {
		return exitcode.Wrap(exitcode.Failed, nil) // The report has the details.
	}
	return nil
}

// headline returns the result of a range of seeds as one plain sentence.
func (s *summary) headline() string {
	switch {
	case len(s.FailedSeeds) > 0:
		return fmt.Sprintf("A guarantee was violated in %d of %d runs.", len(s.FailedSeeds), s.Seeds)
	case s.emptyRuns > 0:
		return fmt.Sprintf("No violation was found, but %d of %d runs read no record, and so did not test delivery.", s.emptyRuns, s.Seeds)
	case len(s.AllowedSeeds) > 0:
		return fmt.Sprintf("No guarantee was violated, but this pipeline's settings allowed a different result in %d of %d runs.", len(s.AllowedSeeds), s.Seeds)
	}
	return fmt.Sprintf("All guarantees held in all %d runs.", s.Seeds)
}

// writeRecordCounts writes what became of the records in a simulation with synthetic work.
func (s *summary) writeRecordCounts(b *strings.Builder) {
	duplicates := api.Count(s.Duplicates) + " written twice"
	if s.Duplicates > 0 {
		duplicates += " (by two sinks, or after a tap read them again: both are allowed)"
	}
	fmt.Fprintf(b, "%s records read, %s acked, %s lost, %s, %s dead letters; %s of leader\n",
		api.Count(s.RecordsRead), api.Count(s.RecordsAcked), api.Count(s.Lost), duplicates,
		api.Count(s.DeadLetters), api.Plural(s.LeaderChanges, "change"))
	if s.Duplicates > 0 {
		for _, name := range s.dedupSinks {
			fmt.Fprintf(b, "  sink %s is simulated as one file per node; the real one stores a resent record only once\n", name)
		}
	}
	s.writeUnacked(b)
	if s.Runs > 0 {
		fmt.Fprintf(b, "the schedule started %s\n", api.Plural(s.Runs, "run"))
	}
	if len(s.NeverReached) > 0 && s.Seeds > 1 {
		fmt.Fprintf(b, "rare branches never taken: %s\n", strings.Join(s.NeverReached, ", "))
	}
}

// writeUnacked accounts for the difference between the records that were read and those that were acked.
func (s *summary) writeUnacked(w io.Writer) {
	for _, line := range simpage.ExplainUnacked(check.Tally{Read: s.RecordsRead, Acked: s.RecordsAcked, Abandoned: s.Abandoned}) {
		fmt.Fprintf(w, "  %s\n", line)
	}
}

// compareRuns reports on the two runs of --check. It fails if either run violated a guarantee, or if the
// runs differ in something that the seed should determine. Differences caused by Go's scheduler are only reported.
func (r *reporter) compareRuns(a, b *sim.Result) error {
	if errors.Is(a.Err, sim.ErrUndisturbed) {
		return a.Err
	}
	seededDiff, schedulerDiff := sim.Difference(a, b)
	text := "the same faults, the same result\n"
	if exact.Enabled {
		text = "the same history, the same result\n"
		r.reportDigest(a)
		r.reportDigest(b)
		writeBuildInfo(r.w, "")
	}
	if seededDiff != "" {
		text = "DIFFERENT: " + seededDiff + "\n"
	}
	if schedulerDiff != "" {
		text += "first difference caused by Go's scheduler: " + schedulerDiff + "\n"
	}
	if _, err := io.WriteString(r.w, text); err != nil {
		return fmt.Errorf("write the difference: %w", err)
	}
	if seededDiff != "" || !a.Held() || !b.Held() {
		return exitcode.Wrap(exitcode.Failed, nil)
	}
	return nil
}

// writeJSON writes v as one line.
func writeJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}
