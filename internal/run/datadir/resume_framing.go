package datadir

import (
	"encoding/json"
	"os"
	"path/filepath"

	"weir/internal/plan"
	"weir/internal/record/fieldprune"
)

// Plan returns the plan that the run must use once Dir.BeginRun has returned. It may differ from the plan with which the
// Dir was created, because roles may have to keep the framing of an unfinished run.
func (d *Dir) Plan() *plan.Plan { return d.plan }

// nextColumns applies plan.Plan.ChooseColumns to a run of p that follows s.
func (s resumeState) nextColumns(p *plan.Plan) (_ *fieldprune.StoredColumns, obstacle string) {
	var stored *fieldprune.StoredColumns
	if s.PlanFingerprint != nil {
		stored = s.PlanFingerprint.Columns
	}
	return p.ChooseColumns(stored, s.PlanFingerprint != nil || len(s.Used) > 0, s.hasRecordsInFlight())
}

// planWithPreviousFraming returns d's plan, adjusted to the framing of the previous run if that run did not finish.
// Framing is how a role splits data into records (`records: line`, `block` and so on). Record IDs depend on it, so a
// change could defeat the deduplication of records that are read again.
func (d *Dir) planWithPreviousFraming(prev resumeState) *plan.Plan {
	if !prev.Open { // After a finished run, the framing may change.
		return d.plan
	}
	framing := make(map[string]string)
	if prev.PlanFingerprint != nil {
		for name, r := range prev.PlanFingerprint.Roles {
			framing[name] = r.Records
		}
	} else {
		// Older releases stored no such summary, so read the framing from their copy of the pipeline definition.
		var storedPipeline struct {
			Roles []struct{ Name, Records string }
		}
		text, _ := os.ReadFile(filepath.Join(d.Path, "pipeline.json"))
		// An error is harmless here. The roles then get their new framing, and a later check rejects the run if records are in
		// flight whose IDs would change because of that.
		_ = json.Unmarshal(text, &storedPipeline)
		for _, r := range storedPipeline.Roles {
			framing[r.Name] = r.Records
		}
	}
	// Steps keep their framing only while records are in flight.
	return d.plan.WithOriginalFraming(framing, prev.hasRecordsInFlight())
}
