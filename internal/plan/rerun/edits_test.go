package rerun

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/pipefile/roleversion"
	"weir/internal/responsecache/readlist"
)

// workPipeline returns a pipeline whose role work has the given keys.
func workPipeline(keys string) string {
	return "pipeline: p\nproject: .\ngraph: in -> work -> out\nroles:\n  in: {tap: {glob: 'in/*'}}\n  out: {sink: {file: out.txt}}\n  work: {" + keys + "}\n"
}

var workFiles = map[string]string{
	"f.py": "open('query.sql'), open('words.txt'), run('sub' / 'step.sh'), 'helper.py'", "helper.py": "1", "query.sql": "1", "unused.sql": "1",
	"sub/step.sh": "1", "words.txt": "1", "models/m.json": "1", "in/a": "1", "out.txt": "1", "p.yaml": "1",
	"src/shop/__init__.py": "", "src/shop/g.py": "open(f'{ROOT}/query.sql')",
	"pyproject.toml": "[project]\nname = 'a'\n", "uv.lock": "version = 1\n",
}

const (
	workFunction = "function: 'f.py:f'"
	withDevGroup = "[project]\nname = 'a'\n[dependency-groups]\ndev = ['ruff']\n"
)

// changeFiles writes files, and removes those whose text is "".
func changeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	writeFiles(t, dir, files)
	for name, text := range files {
		if text == "" {
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func digestsOf(t *testing.T, dir string, names ...string) map[string]string {
	t.Helper()
	digests := make(map[string]string)
	for _, name := range names {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		digests[name] = readlist.HashFile(filepath.Join(dir, name), info).Digest
	}
	return digests
}

func TestEditGivesTrueReason(t *testing.T) {
	type files = map[string]string
	for _, c := range []struct {
		name, before, now string
		read, outputs     []string
		change            files
		want              string
	}{
		{name: "script", change: files{"f.py": workFiles["f.py"] + "\n"}, want: "f.py of role work has changed"},
		{name: "query that was read", read: []string{"query.sql"}, change: files{"query.sql": "2"}, want: "query.sql of role work has changed"},
		{name: "query that was written again", read: []string{"query.sql"}, change: files{"query.sql": "1"}},
		{name: "query that is only mentioned", change: files{"query.sql": "2"}},
		{name: "module that was not imported", change: files{"helper.py": "2"}},
		{name: "deleted query", read: []string{"query.sql"}, change: files{"query.sql": ""}},
		{name: "dev group", change: files{"pyproject.toml": withDevGroup}},
		{name: "listed dev group", before: workFunction + ", files: [pyproject.toml]", change: files{"pyproject.toml": withDevGroup},
			want: "pyproject.toml of role work has changed"},
		{name: "newly listed", now: workFunction + ", files: [models]", want: "models/m.json of role work is new, or counts for the first time"},
		{name: "newly listed, and an edit", now: workFunction + ", files: [models]", change: files{"f.py": "2"}, want: "f.py of role work has changed"},
		{name: "no longer listed", before: workFunction + ", files: [models]", now: workFunction, want: "models/m.json of role work is gone, or no longer counts"},
		{name: "listed, and read before", now: workFunction + ", files: [query.sql, words.txt]", read: []string{"query.sql", "words.txt"}},
		{name: "listed, and taken for output before", before: workFunction + ", args: {w: words.txt}",
			now: workFunction + ", args: {w: words.txt}, files: [words.txt]", outputs: []string{"words.txt"},
			change: files{"words.txt": "2"}, want: "words.txt of role work has changed"},
	} {
		dir, keys := t.TempDir(), cmp.Or(c.before, workFunction)
		writeFiles(t, dir, workFiles)
		recorded := VersionsOf(planIn(t, dir, workPipeline(keys)))["work"]
		recorded.Outputs, recorded.Reads = c.outputs, readlist.OfFiles(digestsOf(t, dir, c.read...), func(string) bool { return false })
		changeFiles(t, dir, c.change)
		now := VersionsOf(planIn(t, dir, workPipeline(cmp.Or(c.now, keys))))["work"]
		now.Reads = readlist.Source{Dir: dir}.Compare(recorded.Reads)
		if got := recorded.edit("work", now).String(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// Each step of a case changes files, and is followed by a run of this release that continues with the results of 0.10.0.
func TestUpgradeIsNoEdit(t *testing.T) {
	type step struct{ file, text, want string }
	const changed = "pyproject.toml of role work has changed"
	for name, steps := range map[string][]step{
		"later edits count by the new rule": {{}, {"pyproject.toml", withDevGroup, ""}},
		"edit that did not count":           {{"query.sql", "2", ""}},
		"edit that counted, and is undone":  {{"pyproject.toml", "[project]\nname = 'b'\n", changed}, {want: changed}, {"pyproject.toml", workFiles["pyproject.toml"], ""}},
	} {
		dir := t.TempDir()
		writeFiles(t, dir, workFiles)
		p := planIn(t, dir, workPipeline(workFunction))
		recorded := Provenance{Roles: map[string]RoleVersion{"work": versionOf(p, p.File().Pipeline.Index(), "work", roleversion.RuleOf010)}}
		for i, s := range steps {
			if s.file != "" {
				writeFiles(t, dir, map[string]string{s.file: s.text})
			}
			recorded = storedAndLoaded(t, recorded)
			now := VersionsOf(p)
			recorded.AdoptPresentRule(p, now)
			if got := recorded.Roles["work"].edit("work", now["work"]).String(); got != s.want {
				t.Errorf("%s, step %d: got %q, want %q", name, i, got, s.want)
			}
		}
	}
}

// Release 0.11.0 has found files by the names in a script. Those still count for its results, and so does no other.
func TestMentionedFilesBecomeReads(t *testing.T) {
	for edited, want := range map[string]string{"unused.sql": "", "sub/step.sh": "",
		"words.txt": "words.txt of role work has changed", "query.sql": "query.sql of role work has changed"} {
		dir := t.TempDir()
		writeFiles(t, dir, workFiles)
		p := planIn(t, dir, workPipeline(workFunction))
		old := VersionsOf(p)["work"]
		old.Rule, old.Outputs = roleversion.RuleOf011, []string{"sub/step.sh"}
		old.Neighbors, old.Named = digestsOf(t, dir, "words.txt"), digestsOf(t, dir, "query.sql", "sub/step.sh")
		writeFiles(t, dir, map[string]string{edited: "2"})
		recorded, now := Provenance{Roles: map[string]RoleVersion{"work": old}}, VersionsOf(p)["work"]
		recorded.AdoptPresentRule(p, VersionsOf(p))
		now.Reads = readlist.Source{Dir: dir}.Compare(recorded.Roles["work"].Reads)
		if got := recorded.Roles["work"].edit("work", now).String(); got != want {
			t.Errorf("%s: got %q, want %q", edited, got, want)
		}
	}
}

// Release 0.12.0 has counted all data of a package, and hidden files. The data still counts for its results, as if it had been read.
func TestPackageDataBecomesReads(t *testing.T) {
	for edited, want := range map[string]string{"unused.txt": "", ".token": "", "shop/README.md": "", "lib/notes.txt": "",
		"shop/prompt.txt": "shop/prompt.txt of role work has changed"} {
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{"shop/__init__.py": "", "shop/prompt.txt": "1", ".token": "1", "lib/helper.py": ""})
		p := planIn(t, dir, workPipeline("function: 'shop:f', args: {from: .token}, env: {PYTHONPATH: lib}"))
		recorded := Provenance{Roles: map[string]RoleVersion{"work": versionOf(p, p.File().Pipeline.Index(), "work", roleversion.RuleOf012)}}
		if named := recorded.Roles["work"].Named; len(named) != 3 {
			t.Fatalf("the rule of 0.12.0 has %v, want the prompt, the token and lib", named)
		}
		writeFiles(t, dir, map[string]string{edited: "2"})
		now := VersionsOf(p)["work"]
		recorded.AdoptPresentRule(p, VersionsOf(p))
		now.Reads = readlist.Source{Dir: dir}.Compare(recorded.Roles["work"].Reads)
		if got := recorded.Roles["work"].edit("work", now).String(); got != want {
			t.Errorf("%s: got %q, want %q", edited, got, want)
		}
	}
}

func storedAndLoaded(t *testing.T, p Provenance) (loaded Provenance) {
	t.Helper()
	text, err := json.Marshal(p)
	if err = cmp.Or(err, json.Unmarshal(text, &loaded)); err != nil {
		t.Fatal(err)
	}
	return loaded
}

func TestKeepResults(t *testing.T) {
	edited := applyEdits(t, copyPipeline, ".ok", ".fine")
	keeping := applyEdits(t, edited, "{glob:", "{deleted: keep, glob:")
	plainRun := func(f *Facts) {
		v := Decide(*f)
		v.Provenance.EndRun(v.Findings, []string{"in"})
		f.Old, f.Results.Recorded = v.PlanFingerprint, new(storedAndLoaded(t, v.Provenance))
	}
	replaceInput := func(f *Facts) {
		f.Results.Inputs["in"] = connector.InputChanges{IsComplete: true, Revised: []string{"a"}}
	}
	deleteInput := func(f *Facts) {
		f.Inspections["in"] = connector.Inspection{Verified: true, Missing: []string{"a"}, Changes: connector.InputChanges{Deleted: []string{"a"}}}
	}
	forgetInput := func(f *Facts) { f.Results.Inputs["in"] = connector.InputChanges{IsComplete: true} }
	for _, c := range []struct {
		name, before, now, keep string
		steps                   []func(*Facts)
		action                  Outcome
		message                 string // the end of the summary or of the rejection
	}{
		{name: "edit", keep: "pick", action: Continue, message: "nothing else has changed"},
		{name: "edit of another role", keep: "out", action: StartOver, message: "role pick has a different jq"},
		{name: "after a plain run", keep: "pick", steps: []func(*Facts){plainRun}, action: Continue, message: "has changed"},
		{name: "after a plain run with another defect", keep: "pick", steps: []func(*Facts){replaceInput, plainRun, forgetInput},
			action: StartOver, message: "lines of a have changed since they were read"},
		{name: "edit during a run", keep: "pick", action: Continue, message: "has changed",
			steps: []func(*Facts){func(f *Facts) { f.Results.EditedInRun = []Finding{EditDuringRun("pick", "m.py")} }}},
		{name: "advised", now: keeping, steps: []func(*Facts){deleteInput}, action: Reject, message: "add --keep-results pick"},
		{name: "as advised", now: keeping, keep: "pick", steps: []func(*Facts){deleteInput}, action: Continue, message: "has changed"},
		{name: "not advised in vain", now: keeping, steps: []func(*Facts){deleteInput, replaceInput}, action: Reject, message: "use --from-start"},
		{name: "edit that cannot resume", before: applyEdits(t, copyPipeline, "jq: 'select(.ok)'", "dedupe: {key: .a}"),
			now: applyEdits(t, copyPipeline, "jq: 'select(.ok)'", "dedupe: {key: .b}"), keep: "pick", action: Reject, message: "--from-start"},
	} {
		f := factsAfterRun(t, cmp.Or(c.before, copyPipeline), cmp.Or(c.now, edited))
		for _, step := range c.steps {
			step(&f)
		}
		f.Update, f.KeepResults = true, strings.Fields(c.keep)
		v := Decide(f)
		if v.Outcome != c.action || !strings.HasSuffix(v.Summary.String()+v.Rejection.String(), c.message) {
			t.Errorf("%s: got action %d and %q, want %d and %q", c.name, v.Outcome, v.Summary.String()+v.Rejection.String(), c.action, c.message)
		}
		f.Old, f.Results.Recorded, f.Results.EditedInRun, f.KeepResults = v.PlanFingerprint, new(storedAndLoaded(t, v.Provenance)), nil, nil
		if next := Decide(f); v.Outcome == Continue && next.Summary.String() != string(nothingToDo) {
			t.Errorf("%s: the next update got %q", c.name, next.Summary.String()+next.Rejection.String())
		}
	}
}
