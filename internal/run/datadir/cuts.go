package datadir

import (
	"encoding/json"
	"os"
	"path/filepath"

	"weir/internal/plan"
)

// Plan returns the plan by which the run must go after BeginRun. Its roles may cut their records as an unfinished run did.
func (d *Dir) Plan() *plan.Plan { return d.plan }

// keepingCuts returns the plan of the directory with the cuts that an unfinished run has left.
func (d *Dir) keepingCuts(left unfinished) *plan.Plan {
	if !left.Open {
		return d.plan
	}
	begun := make(map[string]string)
	if left.Basis != nil {
		for name, r := range left.Basis.Roles {
			begun[name] = r.Records
		}
	} else {
		var noted struct {
			Roles []struct{ Name, Records string }
		}
		text, _ := os.ReadFile(filepath.Join(d.Path, "pipeline.json"))
		_ = json.Unmarshal(text, &noted) // Without these cuts, a run with records in flight is refused where they matter.
		for _, r := range noted.Roles {
			begun[r.Name] = r.Records
		}
	}
	return d.plan.WithOriginalFraming(begun, left.Flow != "" || len(left.Ways) > 0)
}
