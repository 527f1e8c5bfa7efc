package why

import (
	"slices"

	"weir/internal/record/tableslice"
	"weir/node/api"
	"weir/topology"
)

// checkFewSlices detects a function whose processes are idle because the input of `records: table` has too few slices.
func checkFewSlices(r *roleLoad) *api.Limit {
	if r.Kind != topology.KindFrame || r.Records != tableslice.Framing || !r.holdsRecords() {
		return nil
	}
	isReading := func(up *roleLoad) bool { return up.Kind == topology.KindTap && up.Handlers > 0 }
	isWorking := func(up *roleLoad) bool { return up.Kind != topology.KindTap && up.holdsRecords() }
	held := r.heldRecords()
	if held >= int64(r.Handlers) || slices.ContainsFunc(r.upstream(), isReading) || slices.ContainsFunc(r.upstream(), isWorking) {
		return nil
	}
	return r.blame(api.CauseSlowProgram, "Lower rows on the tap, so that each process gets slices.",
		"It has only %s for %d processes.", api.Plural(held, "slice"), r.Handlers)
}
