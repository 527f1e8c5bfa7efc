package rerun

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/tier"
)

const decisionsFile = "testdata/decisions.txt"

const decisionsHeader = `# What weir does in a second run, for each tap, role and sink, after each change. TestDecisions writes this file.
# The four letters are for no flag, --update, --resume and --from-start:
#   n  nothing to do    c  continue    s  start over    X  exit 78
`

var (
	goldenTaps = map[string]string{
		"glob":     "{tap: {glob: 'in/*.jsonl'}}",
		"keep":     "{tap: {glob: 'in/*.jsonl', deleted: keep}}",
		"drop":     "{tap: {glob: 'in/*.jsonl', deleted: drop}}",
		"followed": "{tap: {file: in.jsonl, follow: true, until: end}}",
		"program":  "{tap: {sh: cat in}}",
		"kafka":    "{tap: {kafka: {brokers: ['b:9092'], topic: t, until: end}}}",
		"cursor":   "{tap: {" + postgresTap + "table: t, cursor: [id]}}}",
		"webhook":  "{tap: {http: ':80'}}",
	}
	goldenRoles = map[string]string{
		"step":     "{jq: '{k: .old}'}",
		"endpoint": "{http: 'http://h/old'}",
		"effect":   "{sh: mail old, idempotent: false}",
		"total":    "{aggregate: {by: {k: .old}, into: {n: count}}}",
	}
	goldenSinks = map[string]string{
		"file":     "{sink: {file: o.jsonl}}",
		"numbered": "{sink: {file: 'o-{n}', rotate: {size: 1MiB}}}",
		"own":      "{sink: {file: 'o/{input}.jsonl'}}",
		"table":    "{sink: {sqlite: {file: o.db, table: t}}}",
		"upsert":   "{sink: {sqlite: {file: o.db, table: t, columns: {k: json:k}, upsert: [k]}}}",
		"stdout":   "{sink: stdout}",
		"topic":    "{sink: {kafka: {brokers: ['b:9092'], topic: o}}}",
	}
	goldenRequests = []Request{{}, {Update: true}, {Resume: true}, {FromStart: true}}
)

// A goldenChange has happened since the first run. input applies only to a tap whose input is compared.
type goldenChange struct {
	name                       string
	isEdit, isKilled, isOutput bool
	input                      connector.InputChanges
}

var goldenChanges = []goldenChange{
	{name: "none"},
	{name: "more", input: connector.InputChanges{HasUnread: true}},
	{name: "fixed", input: connector.InputChanges{HasUnread: true, Revised: []string{"a"}, Changed: []string{"a"}}},
	{name: "gone", input: connector.InputChanges{Deleted: []string{"b"}}},
	{name: "both", input: connector.InputChanges{HasUnread: true, Revised: []string{"a"}, Changed: []string{"a"}, Deleted: []string{"b"}}},
	{name: "edit", isEdit: true},
	{name: "lost", isOutput: true},
	{name: "kill", isKilled: true, input: connector.InputChanges{HasUnread: true}},
	{name: "k+ed", isKilled: true, isEdit: true, input: connector.InputChanges{HasUnread: true}},
}

// TestDecisions pins the outcome for generated situations, so that each change of a rule shows in the diff of one file.
func TestDecisions(t *testing.T) {
	tier.Slow(t)
	path := filepath.Join(t.TempDir(), "p.yaml")
	got := fmt.Sprintf("%s%-26s", decisionsHeader, "#")
	for _, change := range goldenChanges {
		got += fmt.Sprintf(" %-5s", change.name)
	}
	for _, tap := range slices.Sorted(maps.Keys(goldenTaps)) {
		for _, role := range slices.Sorted(maps.Keys(goldenRoles)) {
			for _, sink := range slices.Sorted(maps.Keys(goldenSinks)) {
				hasFiles := strings.Contains(goldenTaps[tap], "glob")
				if sink == "own" && (!hasFiles || role == "total") { // Lint rejects these.
					continue
				}
				text := fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: %s\n  work: %s\n  out: %s\n",
					goldenTaps[tap], goldenRoles[role], goldenSinks[sink])
				got = strings.TrimRight(got, " ") + fmt.Sprintf("\n%-8s %-8s %-8s%s", tap, role, sink, decisionsOn(t, path, text))
			}
		}
	}
	got = strings.TrimRight(got, " ") + "\n"
	if os.Getenv("WEIR_UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(decisionsFile, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(decisionsFile)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("the decisions differ from %s: run the test with WEIR_UPDATE_GOLDEN=1, and review the diff", decisionsFile)
	}
}

// decisionsOn returns the letters for a pipeline file.
func decisionsOn(t *testing.T, path, text string) (letters string) {
	var plans []*plan.Plan
	for _, version := range []string{text, strings.Replace(text, "old", "new", 1)} {
		f, err := pipefile.Parse(path, []byte(version), nil, plan.Resolve)
		if err != nil {
			t.Fatalf("%v in\n%s", err, text)
		}
		plans = append(plans, plan.New(f, plan.RunMode{Place: plan.SingleNode, DataDir: true}))
	}
	for _, change := range goldenChanges {
		facts := change.facts(plans[0], plans[1])
		letters += " "
		for _, request := range goldenRequests {
			f := facts
			f.Local.Flags = request
			f.Request = f.Local.Mode()
			if f.FromStart {
				f.Directory = nil
			}
			v := Decide(f)
			if v.isIdle {
				letters += "n"
			} else {
				letters += map[Outcome]string{Continue: "c", StartOver: "s", Reject: "X"}[v.Outcome]
			}
		}
		letters += " "
	}
	return letters
}

func (c goldenChange) facts(first, edited *plan.Plan) Facts {
	now, ended := first, finished
	if c.isEdit {
		now = edited
	}
	if c.isKilled || first.Endless() {
		ended = killed
	}
	f := factsBetween(first, now)
	f.Progress = ended.progress(f.Old)
	f.Directory.Unfinished, f.Directory.SinksHaveRecords = ended == killed, ended == killed
	roles := now.File().Roles
	input := connector.Inspection{Verified: !now.Traits("in").Tap.Remote}
	clear(f.Results.Inputs)
	if kinds.TapUpdate(roles["in"].Tap) == connector.InputCompared {
		input.Changes, input.HasNewInput, input.Reread, input.Missing = c.input, c.input.HasUnread, c.input.Revised, c.input.Deleted
		input.Changes.IsComplete = true
		f.Results.Inputs["in"], f.Results.AbsentInputs = input.Changes, map[string][]string{"in": c.input.Deleted}
		if roles["in"].Tap.Deleted == connector.DropDeleted {
			input.DropMissing()
		}
	}
	var output connector.Inspection
	sink := now.Traits("out").Sink
	if isStored := cmp.Or(sink.File, sink.Database) != ""; isStored && c.isOutput {
		f.Results.Outputs["out"] = OutputFacts{Missing: []string{"o"}}
	} else {
		output.HasFiles, output.HasRows = sink.File != "", sink.Database != ""
		f.Directory.NonEmptyOutputs = []string{"out"}
	}
	if sink.Database != "" {
		output.Table = "table t"
	}
	f.Inspections = map[string]connector.Inspection{"in": input, "out": output}
	return f
}
