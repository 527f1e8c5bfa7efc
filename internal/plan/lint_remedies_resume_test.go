package plan

import (
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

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
	runMode := RunMode{Place: LocalProcesses, DataDir: true}
	for _, c := range cases.Files {
		parts := strings.Split(string(c.Data), "\n> ")
		text := caseToFile(parts[0])
		if output, rejected := lintOutput(text); rejected || strings.Contains(output, "needs --from-start") {
			continue
		}
		oldPlan, ended := fingerprintOf(t, "p.yaml", "pipeline: p\n"+text, runMode), finished
		if strings.Contains(text, "follow: true") {
			ended = stopped
		}
		for _, remedy := range parts[1:] {
			newPlan := fingerprintOf(t, "p.yaml", "pipeline: p\n"+withRemedyEdits(text, remedy), runMode)
			if refusal := Compare(oldPlan, ended.progress(oldPlan), newPlan).Refusal; refusal != "" {
				t.Errorf("%s: after %s: %s", c.Name, strings.TrimSpace(remedy), refusal)
			}
		}
	}
}

// Release 0.5.0 discarded the sums of these taps after each run, so its data directories cannot continue.
func TestTotalsOfServersContinueOnlyWithTheirSums(t *testing.T) {
	for _, tap := range []string{"postgres: {url: 'postgres://db/shop', table: t}", "kafka: {brokers: ['b:9092'], topic: t, until: end}"} {
		text, runMode := applyEdits(t, upsertPipeline, "glob: 'in/*.jsonl'", tap), RunMode{Place: LocalProcesses, DataDir: true}
		for kept, wantRejection := range map[Retention]bool{RetainAllInput: false, RetainUntilFinal: true} {
			oldPlan := fingerprintOf(t, "p.yaml", text, runMode)
			total := oldPlan.Roles["count-total"]
			total.Keeps = kept
			oldPlan.Roles["count-total"] = total
			if got := Compare(oldPlan, finished.progress(oldPlan), fingerprintOf(t, "p.yaml", text, runMode)).Refusal; (got != "") != wantRejection {
				t.Errorf("%s, after keeping %q: got the rejection %q", tap, kept, got)
			}
		}
	}
}
