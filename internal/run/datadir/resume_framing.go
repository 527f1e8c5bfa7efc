package datadir

import (
	"encoding/json"
	"os"
	"path/filepath"

	"weir/internal/plan"
)

// Plan returns the plan that the run must use after BeginRun. It may differ from the plan passed to New, because roles
// may have to keep the framing of an unfinished run.
func (d *Dir) Plan() *plan.Plan { return d.plan }

// planWithPreviousFraming returns d's plan, adjusted to the framing of the previous run if that run did not finish.
// Framing is how a role splits data into records (`records: line`, `block` and so on). Record IDs depend on it, so a
// change could defeat the deduplication of records that are read again.
func (d *Dir) planWithPreviousFraming(prev resumeState) *plan.Plan {
	if !prev.Open { // The previous run finished.
		return d.plan
	}
	framing := make(map[string]string)
	if prev.Basis != nil { // Basis is the fingerprint of the previous run's plan.
		for name, r := range prev.Basis.Roles {
			framing[name] = r.Records
		}
	} else {
		// Older releases stored no fingerprint, so read the framing from the pipeline that they applied.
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
	// The hashes Flow and Ways are set only while records are in flight. In that case, steps must keep their framing too.
	return d.plan.WithOriginalFraming(framing, prev.Flow != "" || len(prev.Ways) > 0)
}
