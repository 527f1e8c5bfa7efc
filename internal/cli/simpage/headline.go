package simpage

import (
	"fmt"
	"strings"

	"weir/internal/simmodel"
	"weir/node/api"
	"weir/sim"
	"weir/sim/check"
)

// Headline returns the result of a run as one plain sentence. The page and the report on the terminal both begin with it.
func Headline(res *sim.Result) string {
	switch {
	case res.Err != nil:
		reason, _, _ := strings.Cut(res.Err.Error(), "\n")
		return fmt.Sprintf("The simulation failed: %s.", strings.TrimSuffix(reason, ":"))
	case len(res.Violations) > 0:
		first := &res.Violations[0]
		return fmt.Sprintf("A guarantee was violated at %.1f s: %s.", first.At.Seconds(), first.Text)
	case res.Outcome == nil:
		return fmt.Sprintf("All guarantees held: %s read, %s lost.", api.Plural(res.Read, "record"), api.Count(res.Lost))
	case len(res.Outcome.Findings) == 0:
		return fmt.Sprintf("All guarantees held: the sinks have the same %s as without faults.", api.Plural(res.Outcome.Compared, "line"))
	}
	var cost simmodel.Counts
	for _, f := range res.Outcome.Findings {
		cost.Add(f.Counts)
	}
	if cost == (simmodel.Counts{}) {
		return fmt.Sprintf("No guarantee was violated, but %s.", res.Outcome.Findings[0].Text)
	}
	return fmt.Sprintf("No guarantee was violated, but this pipeline's settings allowed a different result: %v.", cost)
}

// Guarantee returns the guarantee that a violation of the run breaks, in words and then by its rule's code.
func Guarantee(res *sim.Result, v *check.Violation) string {
	for _, p := range res.Properties {
		if p.Rule == v.Rule {
			return fmt.Sprintf("%s (rule %s)", p.Promise, p.Rule)
		}
	}
	return "rule " + v.Rule
}
