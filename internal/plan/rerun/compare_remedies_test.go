package rerun

import (
	"strings"
	"testing"

	"weir/internal/plan"
)

// TestCompareRemediesResolveRejections applies the remedy that each rejection suggests, and checks that Compare then
// accepts the file. It covers the remedies that the scripts of package cli omit because they need a server or several
// nodes.
func TestCompareRemediesResolveRejections(t *testing.T) {
	summing := applyEdits(t, upsertPipeline, ", upsert: [user]", "")
	spooled := applyEdits(t, upsertPipeline, "{n: count}}", "{n: count}}, copies: 1")
	live := []string{"jsonl'}", "jsonl', follow: true}", "by:", "window: {size: 1m, time: .t}, by:"}
	renameTap := []string{"in -> ", "logs -> ", "  in: ", "  logs: "}
	for _, c := range []struct {
		file             string
		ended            runOutcome
		edit             []string
		remedy           string
		remedyEdit       []string   // the edit that applies the remedy
		endedAfterRemedy runOutcome // how the run of the earlier file ended once the remedy was applied
	}{
		{postgresPipeline, finished, []string{"@db", "@other"}, "rename the role if it now reads only other input", renameTap, finished},
		{postgresPipeline, finished, []string{"[id]", "[at]"}, "undo that edit", []string{"[at]", "[id]"}, finished},
		{copyPipeline, finished, append(renameTap, "*.jsonl", "*.json*"), "leave that input to a role named in", []string{"logs", "in"}, finished},
		{upsertPipeline, finished, []string{"{n: count}}", "{n: count}}, copies: 1"}, "give it its old nodes and copies", []string{", copies: 1", ""}, finished},
		{spooled, finished, []string{"copies: 1", "copies: 1, nodes: 2"}, "set nodes: 1", []string{"nodes: 2", "nodes: 1"}, finished},
		{liveWindowPipeline, stopped, []string{"-> once ", "", "  once:", "#"}, "put it back", []string{"in ->", "in -> once ->", "#", "  once:"}, stopped},
		{summing, stopped, live, "run the earlier file to its end first", nil, finished},
		{upsertPipeline, stopped, live, "undo that edit", []string{", follow: true", "", "window: {size: 1m, time: .t}, ", ""}, stopped},
		{routePipeline, killed, []string{"'.bad'", "'.worse'"}, "run the earlier file until it ends", nil, finished},
		{routePipeline, killed, []string{"'.bad'", "'.worse'"}, "you stop it with Ctrl-C", nil, stopped},
	} {
		runMode := plan.RunMode{Place: plan.LocalProcesses, DataDir: true}
		oldPlan := fingerprintOf(t, "p.yaml", c.file, runMode)
		text := applyEdits(t, c.file, c.edit...)
		if v := Compare(oldPlan, c.ended.progress(oldPlan), fingerprintOf(t, "p.yaml", text, runMode)); !strings.Contains(v.Rejection.String(), c.remedy) {
			t.Errorf("after %q, got the refusal %q, want the remedy %q", c.edit, v.Rejection.String(), c.remedy)
		}
		if v := Compare(oldPlan, c.endedAfterRemedy.progress(oldPlan), fingerprintOf(t, "p.yaml", applyEdits(t, text, c.remedyEdit...), runMode)); v.Rejection.String() != "" {
			t.Errorf("after %q and the remedy %q, got the refusal %q", c.edit, c.remedy, v.Rejection.String())
		}
	}
}

// Release 0.5.0 discarded the sums of these taps after each run, so its data directories cannot continue.
func TestTotalsOfServersContinueOnlyWithTheirSums(t *testing.T) {
	for _, tap := range []string{"postgres: {url: 'postgres://db/shop', table: t}", "kafka: {brokers: ['b:9092'], topic: t, until: end}"} {
		text, runMode := applyEdits(t, upsertPipeline, "glob: 'in/*.jsonl'", tap), plan.RunMode{Place: plan.LocalProcesses, DataDir: true}
		for kept, wantRejection := range map[Retention]bool{RetainAllInput: false, RetainUntilFinal: true} {
			oldPlan := fingerprintOf(t, "p.yaml", text, runMode)
			total := oldPlan.Roles["count-total"]
			total.Keeps = kept
			oldPlan.Roles["count-total"] = total
			if got := Compare(oldPlan, finished.progress(oldPlan), fingerprintOf(t, "p.yaml", text, runMode)).Rejection.String(); (got != "") != wantRejection {
				t.Errorf("%s, after keeping %q: got the rejection %q", tap, kept, got)
			}
		}
	}
}
