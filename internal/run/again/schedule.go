package again

import (
	"fmt"
	"maps"
	"slices"

	"weir/node/spec"
)

// CheckSchedule refuses a schedule under which a later run could not give the right totals.
func CheckSchedule(f *spec.File) error {
	if !f.Pipeline.Schedule.Reads() {
		return nil
	}
	dedupes := func(role string) bool { return f.Roles[role].Dedupes() }
	for _, name := range f.Pipeline.Graph.Roles() {
		whole := name
		if total := f.Total(name); total != "" {
			whole = total
		}
		if !Totals(f.Roles[whole]) || f.Roles[name].IsTotal() {
			continue
		}
		if LateOf(f, whole) == Refused {
			return fmt.Errorf("role %s cannot have a schedule, since a run's result would replace the totals of earlier runs: "+
				"leave out upsert, so that each run adds its own rows", name)
		}
		for _, tap := range slices.Sorted(maps.Keys(f.Roles)) {
			if StartsOver(f.Roles[tap]) && f.Pipeline.Index().Downstream(dedupes, tap)[whole] {
				return fmt.Errorf("role %s cannot have a schedule, since role %s starts over after a failed run, and its lines would count twice: "+
					"put a dedupe between them, or read files", name, tap)
			}
		}
	}
	return nil
}
