package rerun

import (
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestInsertedStep(t *testing.T) {
	const original = `pipeline: p
graph: in -> ask -> model -> out
roles:
  in:    {tap: {file: in.jsonl}}
  ask:   {jq: '{id}'}
  model: {exec: [cat], rate: 5/s}
  out:   {sink: {file: out.jsonl}}
`
	insert := func(name, settings string) []string {
		return []string{"-> out", "-> " + name + " -> out", "roles:", "roles:\n  " + name + ": " + settings}
	}
	keep := insert("keep", "{jq: .id}")
	// compare returns the result for text, after a run of old with the given progress.
	compare := func(old Fingerprint, progress Progress, text string, mode plan.RunMode) CompareResult {
		f, err := pipefile.Parse("/p/p.yaml", []byte(text), nil, plan.Resolve)
		if err != nil {
			t.Fatal(err)
		}
		p := plan.New(f, mode)
		progress.Insertable = InsertableSteps(p)
		return Compare(old, progress, FingerprintOf(p))
	}
	local, joined := plan.RunMode{Place: plan.SingleNode, DataDir: true}, plan.RunMode{Place: plan.RemoteCluster, DataDir: true}
	halted := func(f Fingerprint) Progress {
		progress := killed.progress(f)
		progress.StoppedCleanly = true
		return progress
	}
	for _, c := range []struct {
		name          string
		setup, edit   []string
		afterInserted bool // an earlier edit has inserted keep
		progress      func(Fingerprint) Progress
		mode          plan.RunMode
		want          string
	}{
		{"halt", nil, keep, false, halted, local, "labeled"},
		{"halt, with a step after the program", insert("tidy", "{jq: .}"), keep, false, halted, local, "labeled"},
		{"nothing in flight", nil, keep, false, stopped.progress, local, "plain"},
		{"kill", nil, keep, false, killed.progress, local, "rejected"},
		{"cluster", nil, keep, false, halted, joined, "rejected"},
		{"program", nil, insert("keep", "{exec: [cat]}"), false, halted, local, "rejected"},
		{"file name", nil, insert("keep", "{jq: input_filename}"), false, halted, local, "rejected"},
		{"two steps", nil, append(insert("tidy", "{jq: .}"), keep...), false, halted, local, "rejected"},
		{"ordered sink", []string{"out.jsonl}", "out.jsonl}, order: source"}, keep, false, halted, local, "rejected"},
		{"partitioned sink", []string{"out.jsonl", "'o/{json:id}.jsonl'"}, keep, false, halted, local, "rejected"},
		{"later kill", nil, nil, true, killed.progress, local, "labeled"},
		{"later end", nil, nil, true, finished.progress, local, "plain"},
		{"later cluster", nil, nil, true, halted, joined, "rejected"},
		{"later step", nil, insert("more", "{jq: .}"), true, halted, local, "rejected"},
		{"later bypass", nil, []string{"-> out", "-> out; model -> out"}, true, stopped.progress, local, "plain"},
	} {
		text := applyEdits(t, original, c.setup...)
		old := fingerprintOf(t, "/p/p.yaml", text, local)
		if c.afterInserted {
			text = applyEdits(t, text, keep...)
			old = compare(old, halted(old), text, local).PlanFingerprint
		}
		result, got := compare(old, c.progress(old), applyEdits(t, text, c.edit...), c.mode), "plain"
		switch {
		case strings.Contains(result.Rejection.String(), "while records are in flight"):
			got = "rejected"
		case result.Rejection.String() != "":
			got = result.Rejection.String()
		case result.PlanFingerprint.Roles["keep"].Inserted:
			got = "labeled"
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
