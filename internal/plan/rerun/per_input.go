package rerun

import (
	"fmt"
	"maps"
	"slices"
)

// checkPerInputRereads rejects resuming if a tap would read files again for its sinks with {input}, and another role would get
// their lines twice.
func (f Facts) checkPerInputRereads() string {
	if f.Results == nil || f.AllowDuplicates || f.Old.Roles == nil {
		return ""
	}
	for _, tap := range f.Results.Plan.PerInputTaps() {
		harmed, cause := RoleHarmedByRepeats(f.Results.Plan, tap), f.causeOfRereads(tap)
		if harmed != "" && cause != "" && slices.Contains(f.Progress.Used, tap) {
			return fmt.Sprintf("%s, so role %s would get lines twice: add --update", cause, harmed)
		}
	}
	return ""
}

// causeOfRereads says why some files that a tap has read may lack their outputs, or returns "".
func (f Facts) causeOfRereads(tap string) string {
	r, oldRoles := f.Results, slices.Collect(maps.Values(f.Old.Roles))
	for _, sink := range r.Plan.PerInputSinksOf(tap) {
		if !slices.ContainsFunc(oldRoles, func(old StoredRole) bool { return old.Output == f.New.Roles[sink].Output }) {
			return fmt.Sprintf("role %s needs all files of role %s", sink, tap)
		}
	}
	if r.Recorded != nil && r.hasOtherSelection(tap) {
		return "the new pattern of role " + tap + " may give {input} other values"
	}
	if revised := r.Inputs[tap].Revised; len(revised) > 0 {
		return formatSorted(revised) + " was changed or renamed, and {input} needs all of it"
	}
	return ""
}
