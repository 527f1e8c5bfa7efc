package rerun

import (
	"fmt"
	"maps"
	"slices"
)

// checkNewPerInputSinks rejects a plain run with a new name that has {input}. The tap would read all files again for that
// sink, and the other roles would get them too.
func (f Facts) checkNewPerInputSinks() string {
	if f.Results == nil || f.Update || f.Old.Roles == nil {
		return ""
	}
	p, oldRoles := f.Results.Plan, slices.Collect(maps.Values(f.Old.Roles))
	for _, tap := range p.PerInputTaps() {
		harmed := RoleHarmedByRepeats(p, tap)
		for _, sink := range p.PerInputSinksOf(tap) {
			isNew := !slices.ContainsFunc(oldRoles, func(old StoredRole) bool { return old.Output == f.New.Roles[sink].Output })
			if isNew && harmed != "" && slices.Contains(f.Progress.Used, tap) {
				return fmt.Sprintf("role %s needs all files of role %s, so role %s would get them twice: add --update", sink, tap, harmed)
			}
		}
	}
	return ""
}
