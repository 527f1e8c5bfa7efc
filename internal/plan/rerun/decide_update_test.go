package rerun

import (
	"cmp"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

const perFilePipeline = `pipeline: p
graph: in -> pick -> out
roles:
  in:   {tap: {glob: 'in/*.jsonl'}, records: file}
  pick: {exec: [cat]}
  out:  {sink: {directory: o}}
`

// factsAfterRun returns the facts for a run of the file now, after a finished first run of the file before.
func factsAfterRun(t *testing.T, before, now string) Facts {
	t.Helper()
	path := filepath.Join(t.TempDir(), "p.yaml")
	var plans []*plan.Plan
	for _, text := range []string{before, now} {
		f, err := pipefile.Parse(path, []byte(text), nil, plan.Resolve)
		if err != nil {
			t.Fatalf("%v in\n%s", err, text)
		}
		plans = append(plans, plan.New(f, plan.RunMode{Place: plan.SingleNode, DataDir: true}))
	}
	return factsBetween(plans[0], plans[1])
}

func factsBetween(before, now *plan.Plan) Facts {
	recorded := (&ResultFacts{Plan: before, Versions: VersionsOf(before)}).freshProvenance()
	f := Facts{Old: FingerprintOf(before), New: FingerprintOf(now), Directory: &DirectoryFacts{Plan: now},
		Local:       &LocalFacts{Plan: now, IsUsed: true},
		Inspections: map[string]connector.Inspection{"in": {Verified: true}}, Responses: StoredResponses{},
		Results: &ResultFacts{Plan: now, Recorded: &recorded, Versions: VersionsOf(now),
			Inputs: map[string]connector.InputChanges{"in": {IsComplete: true}}, Outputs: make(map[string]OutputFacts)}}
	f.Progress = finished.progress(f.Old)
	return f
}

func TestDecideUpdate(t *testing.T) {
	input := func(changes connector.InputChanges) func(*Facts) {
		changes.IsComplete, changes.HasUnread = true, true
		return func(f *Facts) { f.Results.Inputs["in"] = changes }
	}
	var (
		grown, replaced = input(connector.InputChanges{}), input(connector.InputChanges{Revised: []string{"a"}})
		misplaced       = input(connector.InputChanges{Misplaced: []string{"a"}})
		deleted         = func(f *Facts) {
			f.Inspections["in"] = connector.Inspection{Verified: true, Missing: []string{"a"}, Changes: connector.InputChanges{Deleted: []string{"a"}}}
		}
		unselected = func(f *Facts) { f.Inspections["in"] = connector.Inspection{Verified: true, Missing: []string{"a"}} }
		lostOutput = func(f *Facts) { f.Results.Outputs["out"] = OutputFacts{Missing: []string{"o/a"}} }
		hasRows    = func(f *Facts) { f.Inspections["out"] = connector.Inspection{Table: "table t", HasRows: true} }
		with       = func(pairs ...string) string { return applyEdits(t, copyPipeline, pairs...) }
		edit       = []string{".ok", ".fine"}
		totals     = applyEdits(t, upsertPipeline, "{sqlite: {file: o.db, table: t, columns: {user: json:user, n: json:n}, upsert: [user]}}", "{file: o}")
		keeping    = with("{glob:", "{deleted: keep, glob:")
		mailing    = with("jq: 'select(.ok)'", "sh: mail .ok, idempotent: false")
		calling    = with("jq: 'select(.ok)'", "http: {url: 'http://h/?m=1', header: {Authorization: one}}")
		topic      = with("glob: 'in/*.jsonl'", "kafka: {brokers: ['b:9092'], topic: t, until: end}")
	)
	for _, c := range []struct {
		name, file string
		edit       []string
		change     func(*Facts)
		action     Outcome
		message    string // a part of the summary or of the rejection
	}{
		{"no change", copyPipeline, nil, nil, Continue, "nothing to do"},
		{"first run", copyPipeline, nil, func(f *Facts) { f.Results.IsFirstRun = true }, Continue, "no earlier results"},
		{"older release", copyPipeline, nil, func(f *Facts) { f.Results.Recorded = nil }, StartOver, "older release"},
		{"new lines", copyPipeline, nil, grown, Continue, "can be added"},
		{"deleted input", copyPipeline, nil, deleted, Reject, "deleted: keep to keep those results, or deleted: drop"},
		{"expired input", keeping, nil, deleted, Continue, "nothing to do"},
		{"edit", copyPipeline, edit, nil, StartOver, "role pick has a different jq"},
		{"edit after a deletion", keeping, edit, deleted, Reject, "deleted input a: restore it"},
		{"tuning", calling, []string{"{http: {", "{rate: 5/s, http: {"}, nil, Continue, "nothing to do"},
		{"new credential", calling, []string{"one", "two"}, nil, Continue, "nothing to do"},
		{"new query", calling, []string{"m=1", "m=2"}, nil, StartOver, "different URL"},
		{"wider pattern", copyPipeline, []string{"*.jsonl", "*"}, grown, Continue, "can be added"},
		{"narrower pattern", copyPipeline, []string{"*.jsonl", "b*"}, unselected, StartOver, "other files"},
		{"replaced input", copyPipeline, nil, replaced, StartOver, "lines of a have changed"},
		{"unlisted input", copyPipeline, nil, input(connector.InputChanges{ListError: "refused"}), Reject, "refused"},
		{"uncompared input", copyPipeline, nil, func(f *Facts) { clear(f.Results.Inputs) }, StartOver, "could not compare"},
		{"missing output", copyPipeline, nil, lostOutput, StartOver, "missing from o/a"},
		{"shorter output", copyPipeline, nil, func(f *Facts) { f.Results.Recorded.OutputBytes = map[string]int64{"out": 1} }, StartOver, "modified"},
		{"new output", copyPipeline, []string{"-> out", "-> out, more", "roles:\n", "roles:\n  more: {sink: {file: m}}\n"}, nil, StartOver, "more is new"},
		{"failed close", copyPipeline, nil, func(f *Facts) { f.Results.CloseFailed = true }, StartOver, "close of a function failed"},
		{"defect of a resumed run", copyPipeline, nil, func(f *Facts) { f.Results.Recorded.Defect = "it is so" }, StartOver, "it is so"},
		{"killed run after an edit", copyPipeline, nil, func(f *Facts) { f.Results.Recorded.DefectIfRead = "it is so" }, StartOver, "it is so"},
		{"earlier file, any order", copyPipeline, nil, misplaced, Continue, "can be added"},
		{"earlier file, source order", with("out.jsonl}", "out.jsonl}, order: source"), nil, misplaced, StartOver, "order"},
		{"totals without new lines", totals, nil, nil, Continue, "nothing to do"},
		{"totals in a file", totals, nil, grown, StartOver, "role count has emitted its totals"},
		{"totals in a table", upsertPipeline, nil, grown, Continue, "can be added"},
		{"table with upsert", upsertPipeline, edit, hasRows, StartOver, "different jq"},
		{"table without upsert", with("{file: out.jsonl}", "{sqlite: {file: o.db, table: t}}"), edit, hasRows, Reject, "duplicate rows"},
		{"messages", with("{file: out.jsonl}", "{kafka: {brokers: ['b:9092'], topic: t}}"), edit, nil, Reject, "duplicate what role out has sent"},
		{"side effects", mailing, edit, nil, Reject, "side effects of role pick"},
		{"confirmed side effects", mailing, edit, func(f *Facts) { f.AllowDuplicates = true }, StartOver, "different sh"},
		{"redo of side effects", mailing, nil, func(f *Facts) { f.RedoWhere = "true" }, Reject, "side effects of role pick"},
		{"interrupted redo", calling, nil, func(f *Facts) { f.RedoWhere, f.Local.Pending.Redo.Filters = ".a", []string{".a"} }, Continue, ""},
		{"stream", topic, nil, nil, Continue, "can be added"},
		{"edit after a stream", topic, edit, nil, Reject, "part of the stream"},
		{"program as tap", with("glob: 'in/*.jsonl'", "sh: cat in/*"), nil, nil, StartOver, "cannot tell new input from old"},
		{"stdout", with("{file: out.jsonl}", "stdout"), nil, nil, StartOver, "prints"},
		{"stale responses", calling, []string{"m=1", "m=2"}, func(f *Facts) { f.Responses = StoredResponses{{Role: "pick", Stale: 7}} },
			StartOver, "; 7 stored responses no longer apply"},
		{"changed file", perFilePipeline, nil, replaced, Continue, "redoing single files, because a changed"},
		{"file without output", perFilePipeline, nil, lostOutput, Continue, "o/a went missing"},
		{"file with side effects", applyEdits(t, perFilePipeline, "[cat]", "[cat], idempotent: false"), nil, lostOutput, Reject, "side effects"},
		{"code for files", perFilePipeline, []string{"cat", "tac"}, nil, StartOver, "different exec"},
		{"files into one file", applyEdits(t, perFilePipeline, "directory", "file"), nil, replaced, StartOver, "lines of a"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := factsAfterRun(t, c.file, applyEdits(t, c.file, c.edit...))
			if f.Update = true; c.change != nil {
				c.change(&f)
			}
			v := Decide(f)
			if got := cmp.Or(v.Rejection.String(), v.Summary.String()); v.Outcome != c.action || !strings.Contains(got, c.message) {
				t.Errorf("got action %d and %q, want %d and %q", v.Outcome, got, c.action, c.message)
			}
		})
	}
}

func TestResumeRecordsEditOnlyIfItReads(t *testing.T) {
	for _, readers := range [][]string{nil, {"in"}} {
		v := Decide(factsAfterRun(t, copyPipeline, applyEdits(t, copyPipeline, ".ok", ".fine")))
		if v.Provenance.DefectIfRead == "" {
			t.Error("a kill would hide the edit")
		}
		v.Provenance.EndRun(v.Findings, readers)
		undone := factsAfterRun(t, copyPipeline, copyPipeline)
		undone.Update, undone.Results.Recorded = true, &v.Provenance
		if startsOver := Decide(undone).Outcome == StartOver; startsOver != (readers != nil) {
			t.Errorf("after %q have read input and the edit is undone, the update starts over: %t", readers, startsOver)
		}
	}
}

func TestResumeRecordsForgottenResponses(t *testing.T) {
	f := factsAfterRun(t, copyPipeline, copyPipeline)
	f.Responses = StoredResponses{{Role: "pick", Forget: true}}
	f.Results.Recorded = new(Decide(f).Provenance)
	f.Update, f.Responses = true, StoredResponses{}
	if v := Decide(f); v.Outcome != StartOver {
		t.Errorf("got %q, want a start over, since the output still has the forgotten responses", v.Summary.String())
	}
}
