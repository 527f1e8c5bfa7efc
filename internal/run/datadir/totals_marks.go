package datadir

import (
	"os"
	"slices"

	"weir/consensus/state"
	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/plan"
)

// emittingTotals returns rerun.ResultFacts.Emitting, from the marks that the roles have stored on their nodes.
func (d *Dir) emittingTotals(stored assemble.StoredProgress) []string {
	return slices.DeleteFunc(d.plan.Roles(), func(role string) bool {
		if !d.plan.IsTotaling(role) {
			return true
		}
		var marks []string
		for _, dir := range stored.NodeDirs {
			if mark, err := os.ReadFile(connector.TotalsMarkPath(dir, stored.Pipeline, role)); err == nil {
				marks = append(marks, string(mark))
			}
		}
		if len(marks) == 0 {
			return !mayEmitWithoutMark(d.plan, role, stored.Claims)
		}
		return !slices.Contains(marks, connector.TotalsEmitting)
	})
}

// mayEmitWithoutMark serves the directories of releases that stored no marks. Their logs have a role's position from before its
// first total. While the role computes that total, they have only the end of each tap.
func mayEmitWithoutMark(p *plan.Plan, role string, claims []state.Claim) bool {
	if slices.ContainsFunc(claims, func(c state.Claim) bool { return c.Role == role && (len(c.Position) > 0 || c.Done) }) {
		return true
	}
	for tap := range p.Upstream(role) {
		isClaimed := slices.ContainsFunc(claims, func(c state.Claim) bool { return c.Role == tap })
		isReading := slices.ContainsFunc(claims, func(c state.Claim) bool { return c.Role == tap && !c.Done })
		if p.Kind(tap) == plan.KindTap && (!isClaimed || isReading) {
			return false
		}
	}
	return true
}
