package rerun

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/plan"
)

func TestDecideOnRereadInput(t *testing.T) {
	var (
		complete        = connector.Inspection{Verified: true}
		archived        = connector.Inspection{Verified: true, Missing: []string{"jan.jsonl"}}
		replaced        = connector.Inspection{Verified: true, Reread: []string{"a.jsonl"}}
		unknown, file   = connector.Inspection{}, connector.Inspection{}
		empty, filled   = connector.Inspection{Table: "table t"}, connector.Inspection{Table: "table t", HasRows: true}
		resume, restart = Request{}, Request{FromStart: true}
		inserting       = applyEdits(t, copyPipeline, "{file: out.jsonl}", "{sqlite: {file: o.db, table: t}}")
		calling         = applyEdits(t, copyPipeline, "jq: 'select(.ok)'", "http: 'http://127.0.0.1:1/'")
		renameTap       = []string{"in -> ", "logs -> ", "  in: ", "  logs: "}
	)
	for _, c := range []struct {
		name, file    string
		edit          []string
		request       Request
		input, output connector.Inspection
		action        Outcome
		keepsOutput   bool
		message       string // a part of the rejection or of the notes; "" if there must be none
	}{
		{"all input exists", copyPipeline, nil, restart, complete, file, StartOver, false, ""},
		{"archived input", copyPipeline, nil, restart, archived, file, StartOver, true, "jan.jsonl"},
		{"unverified input", copyPipeline, nil, restart, unknown, file, StartOver, true, ""},
		{"renamed tap", copyPipeline, renameTap, restart, complete, file, StartOver, false, ""},
		{"removed tap", copyPipeline, append([]string{"in/*", "new/*"}, renameTap...), restart, complete, file, StartOver, true, "removed role in"},
		{"tap replaced by a program", copyPipeline, []string{"glob: 'in/*.jsonl'", "sh: cat in/*"}, restart, complete, file, StartOver, true, ""},
		{"file of an older run", copyPipeline, []string{"out.jsonl", "old.jsonl"}, restart, complete, connector.Inspection{HasFiles: true}, StartOver, true, ""},
		{"new file", copyPipeline, []string{"out.jsonl", "new.jsonl"}, restart, complete, file, StartOver, false, ""},
		{"partial totals in a directory", applyEdits(t, copyPipeline, "jq: 'select(.ok)'", "sh: wc, mode: whole", "{file: out.jsonl}", "{directory: o, name: n}"),
			nil, restart, archived, file, Reject, false, "--allow-partial"},
		{"complete totals", upsertPipeline, nil, restart, complete, filled, StartOver, false, ""},
		{"partial totals", upsertPipeline, nil, restart, archived, filled, Reject, false, "--allow-partial"},
		{"confirmed partial totals", upsertPipeline, nil, Request{FromStart: true, AllowPartial: true}, archived, filled, StartOver, true, "jan.jsonl"},
		{"partial totals in an empty table", upsertPipeline, nil, restart, archived, empty, StartOver, true, "jan.jsonl"},
		{"unverified totals", upsertPipeline, nil, restart, unknown, filled, Reject, false, "cannot check"},
		{"totals of a topic", applyEdits(t, upsertPipeline, "glob: 'in/*.jsonl'", "kafka: {brokers: ['b:9092'], topic: t, group: g, until: end}"),
			nil, restart, unknown, filled, StartOver, true, "warning: "},
		{"replaced file before totals", upsertPipeline, nil, resume, replaced, filled, Reject, false, "would count lines twice"},
		{"remedy with missing input", upsertPipeline, []string{"n: count", "n: sum(.n)"}, resume, archived, filled, Reject, false, "jan.jsonl"},
		{"table with rows", inserting, nil, restart, complete, filled, Reject, false, "empty the table"},
		{"table with the only copy", inserting, nil, restart, archived, filled, Reject, false, "save the rows"},
		{"emptied table", inserting, nil, restart, complete, empty, StartOver, false, ""},
		{"confirmed duplicates", inserting, nil, Request{FromStart: true, AllowDuplicates: true}, complete, filled, StartOver, false, ""},
		{"note about a table", inserting, []string{".ok", ".good"}, Request{IsPreview: true}, complete, filled, Continue, false, "empty the table"},
		{"nightly run", inserting, nil, resume, archived, filled, Continue, false, ""},
		{"replaced file", inserting, nil, resume, replaced, filled, Reject, false, "a.jsonl"},
		{"replaced file and emptied table", inserting, nil, resume, replaced, empty, Continue, false, "gets only new and replaced files"},
		{"replaced file and dedupe", applyEdits(t, inserting, "jq: 'select(.ok)'", "dedupe: {key: .id}"), nil, resume, replaced, filled, Continue, false, ""},
		{"remedy that repeats calls", calling, renameTap, resume, complete, file, Reject, false, "repeats the calls of role pick"},
		{"remembered calls", applyEdits(t, calling, ":1/'", ":1/', remember: true"), nil, restart, complete, file, StartOver, false, ""},
	} {
		runMode := plan.RunMode{Place: plan.SingleNode, DataDir: true}
		old := fingerprintOf(t, "p.yaml", c.file, runMode)
		v := Decide(Facts{Request: c.request, Old: old, Progress: finished.progress(old), New: fingerprintOf(t, "p.yaml", applyEdits(t, c.file, c.edit...), runMode),
			Inspections: map[string]connector.Inspection{"in": c.input, "logs": c.input, "out": c.output}})
		message := v.Rejection.String() + strings.Join(noteTexts(v.Notes), "\n")
		if v.Outcome != c.action || (len(v.KeepOutput) > 0) != c.keepsOutput || !strings.Contains(message, c.message) || c.message == "" && message != "" {
			t.Errorf("%s: got action %d, kept sinks %v and %q, want %d, %v and %q", c.name, v.Outcome, v.KeepOutput, message, c.action, c.keepsOutput, c.message)
		}
	}
}

func TestEditedScriptIsAnEditedCommand(t *testing.T) {
	for _, command := range []string{"exec: [sh, model.sh, calls]", "sh: 'cat | env A=1 sh ./model.sh calls'"} {
		dir, text := t.TempDir(), applyEdits(t, routePipeline, "in -> kind", "in -> model -> kind", "roles:", "roles:\n  model: {"+command+"}")
		afterWriting := func(name, content string) Fingerprint {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			return fingerprintOf(t, filepath.Join(dir, "p.yaml"), text, plan.RunMode{Place: plan.SingleNode, DataDir: true})
		}
		unknown, first, otherData, edited := afterWriting("calls", "1"), afterWriting("model.sh", "cat"), afterWriting("calls", "2"), afterWriting("model.sh", "rev")
		for _, c := range []struct {
			old, new Fingerprint
			ended    runOutcome
			want     string
		}{
			{unknown, edited, killed, ""},
			{first, otherData, killed, ""},
			{first, edited, finished, "the new model.sh of role model applies only to new input"},
			{first, edited, killed, "role model may now route a line differently"},
		} {
			v := Decide(Facts{Old: c.old, New: c.new, Progress: c.ended.progress(c.old)})
			if got := v.Rejection.String() + strings.Join(noteTexts(v.Notes), "\n"); !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
				t.Errorf("%s: got %q, want %q", command, got, c.want)
			}
		}
	}
}

func noteTexts(notes []*Reason) []string { return Verdict{Notes: notes}.NoteTexts() }
