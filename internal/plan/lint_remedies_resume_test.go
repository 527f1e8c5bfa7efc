package plan_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/tier"
)

// TestAdviceIsAcceptedAfterARun checks that a pipeline that has run despite a warning can continue with each remedy,
// unless the warning itself says that the remedy needs --from-start.
func TestAdviceIsAcceptedAfterARun(t *testing.T) {
	tier.Slow(t)
	cases, err := txtar.ParseFile("testdata/remedies.txtar")
	if err != nil {
		t.Fatal(err)
	}
	fingerprintOf := func(text string) rerun.Fingerprint {
		f, err := pipefile.Parse("p.yaml", []byte("pipeline: p\n"+text), nil, plan.Resolve)
		if err != nil {
			t.Fatalf("%v in\n%s", err, text)
		}
		return rerun.FingerprintOf(plan.New(f, plan.RunMode{Place: plan.LocalProcesses, DataDir: true}))
	}
	for _, c := range cases.Files {
		parts := strings.Split(string(c.Data), "\n> ")
		text := caseToFile(parts[0])
		if output, rejected := lintOutput(text); rejected || strings.Contains(output, "needs --from-start") {
			continue
		}
		oldPlan := fingerprintOf(text)
		all := slices.Collect(maps.Keys(oldPlan.Roles))
		progress := rerun.Progress{Used: all, Emitted: all}
		if strings.Contains(text, "follow: true") {
			progress = rerun.Progress{Used: all, Pending: all}
		}
		for _, remedy := range parts[1:] {
			if refusal := rerun.Compare(oldPlan, progress, fingerprintOf(withRemedyEdits(text, remedy))).Rejection.String(); refusal != "" {
				t.Errorf("%s: after %s: %s", c.Name, strings.TrimSpace(remedy), refusal)
			}
		}
	}
}
