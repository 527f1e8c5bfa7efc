package systemtest

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/base/platform"
	"weir/internal/tier"
)

// TestUpdateNoticesChange covers the changes that TestSituations does not generate. Each case is a shell script, whose last update
// must print want. $X starts as "a".
func TestUpdateNoticesChange(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	parallelUnlessMeasuring(t)
	const (
		prelude = `set -e; export X=a; cd project; mkdir in; seq 3 >in/a; seq 5 >in/b
echo 'def f(n, path="words.txt"): return n' >m.py
update() { weir run p.yaml --data-dir ../d --update "$@" 2>../log; }
`
		table    = "sqlite: {file: o.db, table: t}"
		variable = `jq: '"${X}"'`
		project  = "project: {setup: 'true', lock: [env.txt]}"
	)
	for _, c := range []struct{ name, top, tap, role, sink, script, want string }{
		{name: "cumulative export", tap: "tap: {file: 'in/${X}', deleted: drop}", script: "update; X=b; update", want: "reads other files"},
		{name: "followed cumulative export", tap: "tap: {file: 'in/${X}', follow: true, until: end}",
			script: "update; X=b; update", want: "reads other files"},
		{name: "rename over an input", tap: "tap: {glob: 'in/*', changed: replace}", script: "update; mv in/b in/a; update", want: "in/a have changed"},
		{name: "replaced in a moved folder", script: "update; mv ../project ../moved; cd ../moved; seq 2 9 >in/a; update",
			want: "in/a have changed"},
		{name: "renamed whole file", tap: "tap: {glob: 'in/*'}, records: file", role: "exec: [cat]",
			script: "update; mv in/b in/c; update", want: "in/c have changed"},

		{name: "file in args", role: "function: 'm.py:f', args: {path: [prompt.txt]}, remember: true",
			script: "echo 1 >prompt.txt; update; echo 2 >prompt.txt; update", want: "prompt.txt of role mid has changed; 5 stored"},
		{name: "lock file", top: project, role: "exec: [cat]",
			script: "echo 1 >env.txt; update; echo 2 >env.txt; update", want: "env.txt of role mid"},
		{name: "script of a sink", sink: "exec: [sh, s.sh]",
			script: "echo cat >s.sh; update; echo sort >s.sh; ! update", want: "s.sh of role out"},
		{name: "named like a credential", role: "exec: [cat], env: {SORT_KEY: '${X}'}",
			script: "update; X=b; update", want: "variable SORT_KEY of role mid"},

		{name: "overwritten at the same size", role: variable, script: "update; X=b weir run p.yaml; update", want: "another run"},
		{name: "overwritten Parquet", role: `jq: '{x: "${X}"}'`, sink: "file: o.parquet",
			script: "update; weir run p.yaml; update", want: "another run"},
		{name: "size of the files", sink: "file: 'o-{n}.txt', rotate: {size: 1MiB}",
			script: "update; sed -i.old s/1MiB/2MiB/ p.yaml; update", want: "different sink.rotate"},
		{name: "table of an unfinished run", sink: table, script: "update --limit 2; rm o.db*; update", want: "missing from table t"},
		{name: "table without rows after a kill", role: `sh: 'if mkdir "../$X"; then kill -9 $PPID; fi', mode: each, procs: 1`, sink: table,
			script: "update && exit 1; update; update", want: "nothing to do"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			file := fmt.Sprintf("pipeline: p\n%s\ngraph: in -> mid -> out\nroles: {in: {%s}, mid: {%s}, out: {sink: {%s}}}\n",
				c.top, cmp.Or(c.tap, "tap: {glob: 'in/*'}"), cmp.Or(c.role, "jq: ."), cmp.Or(c.sink, "file: o.txt"))
			path := filepath.Join(dir, "project", "p.yaml")
			if err := cmp.Or(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(file), 0o600)); err != nil {
				t.Fatal(err)
			}
			if c.name == "renamed whole file" && platform.BirthTime(path) <= 0 {
				t.Skip("an inode identifies a file only with its birth time")
			}
			cmd := exec.CommandContext(t.Context(), "sh", "-c", prelude+c.script)
			cmd.Dir, cmd.Env = dir, append(os.Environ(), "XDG_CACHE_HOME="+dir)
			output, err := cmd.CombinedOutput()
			if log, _ := os.ReadFile(filepath.Join(dir, "log")); err != nil || !strings.Contains(string(log), c.want) {
				t.Errorf("got %v and\n%s%s\nwant %q", err, output, log, c.want)
			}
		})
	}
}
