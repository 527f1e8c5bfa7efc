package rerun

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/pipefile/roleversion"
	"weir/internal/plan"
	"weir/internal/responsecache"
)

// versionedPipeline has a role for each way in which a setting or a file can count.
const versionedPipeline = `pipeline: p
project: {dir: ., lock: [extra.lock]}
files: [shared.txt]
graph: |
  in -> script -> shell -> binary -> module -> file -> js -> call -> look -> pick -> total -> out
  in -> absolute -> program
roles:
  in:       {tap: {glob: 'in/*.jsonl'}, origin: true, records: line}
  script:   {exec: [python3, tools/run.py, --table, table.csv, --dir, models], mode: line, remember: true, procs: 2, cpus: 1}
  shell:    {sh: 'CONF=conf.ini; cat words/*.txt | tee calls.txt | sh tools/step.sh', env: {MODE: '${MODE}', API_KEY: '${API_KEY}'}, ok: [1]}
  binary:   {exec: [./bin/tool], files: [models, 'words/*', run.log], attempts: 5, idempotent: false, nodes: 2, needs: [gpu]}
  module:   {function: 'shop.score:score', args: {model: models/m.json, n: 1}, remember: 1h, files: [src/shop/listed.py], threads: 2}
  file:     {function: 'tasks.py:price', interpreter: python3.11, output: merge, accept: .ok, memory: 1GiB, gpus: 1}
  js:       {function: 'web/f.mjs:f', capacity: 4, batch: {lines: 10}, send: split}
  call:     {http: {url: 'http://u:p@h/x?m=${MODE}&api_key=1', header: {X-Mode: a, Authorization: b}}, body: .q, remember: true, rate: 5/s}
  look:     {lookup: {file: table.csv, csv: true, key: .id, match: .id, into: row}}
  pick:     {jq: 'select(.n > ${MIN})', order: source}
  total:    {aggregate: {by: {id: .id}, into: {n: count}}}
  out:      {sink: {file: out.jsonl}}
  absolute: {exec: [sh, '${ROOT}/tools/step.sh']}
  program:  {sink: {exec: [sh, tools/step.sh]}}
`

var versionedFiles = map[string]string{
	"pyproject.toml": "[project]\nname = 'shop'\n[dependency-groups]\ndev = ['pytest']\n", "uv.lock": "version = 1\n", "extra.lock": "1",
	"package.json": "{}", "package-lock.json": `{"packages": {"node_modules/web": {"link": true, "resolved": "web"}}}`,
	"shared.txt": "2", "table.csv": "id\n1\n", "conf.ini": "3", "calls.txt": "4", "run.log": "5", "in/a.jsonl": "6", "out.jsonl": "7",
	"tools/run.py": "open('prompt.txt')", "tools/prompt.txt": "8", "tools/helper.py": "9", "tools/step.sh": "10", "tools/other.txt": "11",
	"models/m.json": "12", "models/deep/n.json": "13", "words/a.txt": "14", "words/b.txt": "15", "bin/tool": "16",
	"src/shop/__init__.py": "", "src/shop/score.py": "17", "src/shop/listed.py": "18", "src/shop/data.json": "19", "src/shop/q.sql": "20",
	"tasks.py": "open('query.sql'), open('query.txt')", "query.sql": "21", "query.txt": "22", "unused.sql": "23",
	"web/f.mjs": "24", "web/package.json": `{"type": "module"}`,
}

// writeFiles creates files below dir.
func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// planIn returns the plan of a run of a pipeline file in dir.
func planIn(t *testing.T, dir, text string) *plan.Plan {
	t.Helper()
	variables := map[string]string{"MODE": "fast", "API_KEY": "secret", "MIN": "3", "ROOT": dir}
	maps.DeleteFunc(variables, func(name, _ string) bool { return !strings.Contains(text, "${"+name+"}") })
	f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), variables, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	return plan.New(f, plan.RunMode{Place: plan.SingleNode, DataDir: true})
}

// Data directories, response caches and Raft logs hold these digests, so a new value would make an upgrade look like an edit.
func TestVersionsMatchRelease010(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, versionedFiles)
	p := planIn(t, dir, versionedPipeline)
	f := p.File()
	var got []string
	add := func(role, what string, value any) {
		text, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, fmt.Sprintf("%s %s %s", role, what, strings.ReplaceAll(string(text), dir, "DIR")))
	}
	inRun, inCluster := FingerprintOf(p), FingerprintOf(plan.New(f, plan.RunMode{}))
	add("pipeline", "lock files", inRun.LockFiles)
	for _, role := range p.Roles() {
		logged, _ := f.Pipeline.Role(role)
		add(role, "logged settings", logged.Settings)
		add(role, "program hash", f.ProgramHash(role))
		add(role, "file digests", f.FileDigests(role))
		add(role, "cluster", []any{inCluster.Roles[role].Keys, inCluster.Roles[role].Scripts})
		add(role, "provenance", versionOf(p, f.Pipeline.Index(), role, roleversion.RuleOf010))
		if f.IsShippable(role) {
			spec, _ := f.EncodeSpec(role, nil)
			var shipped struct{ Text string }
			_ = json.Unmarshal([]byte(spec[strings.Index(spec, "{"):]), &shipped) // An error shows as an empty text.
			add(role, "shipped text", shipped.Text)
		}
		if p.Kind(role) != plan.KindProgram && p.Kind(role) != plan.KindEndpoint {
			continue
		}
		add(role, "snapshot", f.RoleSnapshot(role))
		add(role, "lacks a file", f.LacksProgramFile(role))
		if role == "absolute" { // The other digests of this role cover the name of the temporary directory.
			add(role, "run", []any{inRun.Roles[role].Scripts, len(f.RunFingerprints(role))})
			continue
		}
		add(role, "run", []any{inRun.Roles[role].Keys, inRun.Roles[role].Scripts})
		add(role, "fingerprints", fmt.Sprintf("%x %x %x %x", f.RoleFingerprint(role).Digest, f.RoleFingerprint(role).Family,
			f.RunFingerprint(role).Digest, f.RunFingerprints(role)))
	}
	text, err := os.ReadFile("testdata/versions-0.10.0.txt") // This test has written it in a checkout of that release.
	if err != nil {
		t.Fatal(err)
	}
	// Later releases record what a role reads, in place of the files beside its scripts and the short digests of its credentials.
	text = regexp.MustCompile(`,"(neighbors|credentials)":\{[^}]*\}|(?m:^\w+ untracked .*\n)`).ReplaceAll(text, nil)
	want := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
	if len(got) != len(want) {
		t.Fatalf("got %d lines, want %d", len(got), len(want))
	}
	for i := range want {
		want[i] = withoutPackageData(t, f, want[i])
		if got[i] != want[i] {
			t.Errorf("got  %s\nwant %s", got[i], want[i])
		}
	}
}

// withoutPackageData migrates a line about a run of the role module, as an upgrade does: the data of its package becomes facts.
func withoutPackageData(t *testing.T, f *pipefile.File, line string) string {
	if strings.HasPrefix(line, "module run ") { // A script that only one fingerprint has is not compared.
		return regexp.MustCompile(`"src/shop/data.json":"\w+",|,"src/shop/q.sql":"\w+"`).ReplaceAllString(line, "")
	}
	text, isSnapshot := strings.CutPrefix(line, "module snapshot ")
	if !isSnapshot {
		return line
	}
	var stored responsecache.Snapshot
	if err := json.Unmarshal([]byte(text), &stored); err != nil {
		t.Fatal(err)
	}
	_, facts := f.TakeImpliedFiles("module", stored, nil)
	if now := f.ReadSource("module").Compare(facts); len(now) != 2 || len(facts.ChangedIn(now)) > 0 {
		t.Errorf("got the facts %v and the present state %v, want data.json and q.sql unchanged", facts, now)
	}
	migrated, _ := json.Marshal(stored) // cannot fail for this type
	return "module snapshot " + string(migrated)
}
