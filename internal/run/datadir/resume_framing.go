package datadir

import (
	"encoding/json"
	"os"
	"path/filepath"

	"weir/internal/plan"
)

// Plan returns the plan that the run must use once Dir.BeginRun has returned. It may differ from the plan with which the
// Dir was created, because roles may have to keep the framing of an unfinished run.
func (d *Dir) Plan() *plan.Plan { return d.plan }

// planWithPreviousFraming returns d's plan, adjusted to the framing of the previous run if that run did not finish.
// Framing is how a role splits data into records (`records: line`, `block` and so on). Record IDs depend on it, so a
// change could defeat the deduplication of records that are read again.
func (d *Dir) planWithPreviousFraming(prev resumeState) *plan.Plan {
	if !prev.Open { // Open stays set until a run finishes, so the previous run is complete.
		return d.plan
	}
	framing := make(map[string]string)
	if prev.Basis != nil { // Basis is a stored summary of the previous run's plan, with each role's framing in Records.
		for name, r := range prev.Basis.Roles {
			framing[name] = r.Records
		}
	} else {
		// Older releases stored no such summary, so read the framing from their copy of the pipeline definition.
		var applied struct {
			Roles []struct{ Name, Records string }
		}
		text, _ := os.ReadFile(filepath.Join(d.Path, "pipeline.json"))
		// An error is harmless here. Without the previous framing, a run with records in flight is rejected wherever the
		// framing matters.
		_ = json.Unmarshal(text, &applied)
		for _, r := range applied.Roles {
			framing[r.Name] = r.Records
		}
	}
	// Taps and whole-input roles always keep their framing, and steps only if the previous run left records in flight.
	// The hashes in prev.Flow and prev.Ways are stored only in that case, so their presence serves as the test.
	return d.plan.WithOriginalFraming(framing, prev.Flow != "" || len(prev.Ways) > 0)
}
