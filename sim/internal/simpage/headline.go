package simpage

import (
	"fmt"
	"strings"

	"weir/node/api"
	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
)

// Headline returns the result of a simulation run as one plain sentence, for readers who only want to know whether
// weir's guarantees held. The HTML page and the terminal report of "weir sim" both start with it.
func Headline(res *sim.Result) string {
	switch {
	case res.Err != nil:
		reason, _, _ := strings.Cut(res.Err.Error(), "\n")
		return fmt.Sprintf("The simulation failed: %s.", strings.TrimSuffix(reason, ":"))
	case len(res.Violations) > 0:
		first := &res.Violations[0]
		return fmt.Sprintf("A guarantee was violated at %.1f s: %s.", first.At.Seconds(), first.Text)
	case res.Read == 0:
		return "No violation was found, but the run read no record, and so did not test delivery."
	// Outcome is the comparison with the reference run. It is nil if the run had a synthetic workload, not a user's pipeline.
	case res.Outcome == nil:
		counts := fmt.Sprintf("%s read, %s lost", api.Plural(res.Read, "record"), api.Count(res.Lost))
		return "All guarantees held: " + strings.Join(append([]string{counts}, ExplainUnacked(res.Tally)...), "; ") + "."
	// Each finding describes a difference from the reference run that the pipeline's own settings allow.
	case len(res.Outcome.Findings) == 0:
		return fmt.Sprintf("All guarantees held: the sinks have the same %s as without faults.", api.Plural(res.Outcome.Compared, "line"))
	}
	var total simmodel.Counts // the numbers of lines that differ from the reference run, by kind of difference
	for _, f := range res.Outcome.Findings {
		total.Add(f.Counts)
	}
	if total == (simmodel.Counts{}) { // The findings count no differing lines, so quote the first one instead.
		return fmt.Sprintf("No guarantee was violated, but %s.", res.Outcome.Findings[0].Text)
	}
	return fmt.Sprintf("No guarantee was violated, but this pipeline's settings allowed a different result: %v.", total)
}

// ExplainUnacked accounts for the difference between the records that were read and those that were acked, with a line
// for each cause.
func ExplainUnacked(t check.Tally) (lines []string) {
	if t.Abandoned > 0 {
		lines = append(lines, api.Count(t.Abandoned)+
			" not acked: in flight when a tap restarted that could not read them again (live or replaced input)")
	}
	if accounted := t.Acked + t.Abandoned; t.Read > accounted {
		lines = append(lines, api.Count(t.Read-accounted)+" not acked: still waiting when the run ended")
	}
	return lines
}

// Guarantee describes the guarantee that v violates: in words, followed by the short code that identifies it (Rule).
func Guarantee(res *sim.Result, v *check.Violation) string {
	for _, p := range res.Properties {
		if p.Rule == v.Rule {
			return fmt.Sprintf("%s (rule %s)", p.Promise, p.Rule) // Promise is the guarantee in words.
		}
	}
	return "rule " + v.Rule
}
