package plan_test

import (
	"strings"
	"testing"
)

func TestLintOfPerInputSinks(t *testing.T) {
	const tap, sink = "{tap: {glob: 'in/*.jsonl'}}", "{sink: {file: 'out/{input}.jsonl'}}"
	through := func(role string) string {
		return "graph: in -> mid -> out\nroles: {in: " + tap + ", mid: " + role + ", out: " + sink + "}"
	}
	direct := func(tap, sink string) string { return "graph: in -> out\nroles: {in: " + tap + ", out: " + sink + "}" }
	for _, tc := range []struct{ name, file, want string }{
		{"a glob", direct(tap, sink), ""},
		{"a bucket", direct("{tap: {s3: 's3://bucket/in/'}}", sink), ""},
		{"beside its input", direct(tap, "{sink: {file: 'in/{input}.parquet', hive: true}}"), ""},
		{"aggregate", through("{aggregate: {into: {n: count}}}"), "rows of role mid come from no single file"},
		{"dedupe", through("{dedupe: {key: .k}}"), "rows of role mid come from no single file"},
		{"whole", through("{sh: sort, mode: whole}"), "rows of role mid come from no single file"},
		{"two taps", "graph: in -> out; more -> out\nroles: {in: " + tap + ", more: {tap: {file: b}}, out: " + sink + "}", "both role in and role more"},
		{"stdin", direct("{tap: stdin}", sink), "role in reads no files"},
		{"follow", direct("{tap: {file: a.log, follow: true, until: end}}", sink), "remove follow"},
		{"watch", direct("{tap: {glob: 'in/*', watch: true}}", sink), "remove watch"},
		{"shared", direct("{tap: {glob: 'in/*'}, shared: true}", sink), "remove shared"},
		{"whole files", direct("{tap: {glob: 'in/*'}, records: file}", sink), "role in has records: file"},
		{"schedule", "schedule: '@daily'\n" + direct(tap, sink), "cannot be combined with schedule"},
		{"lossy", "edges: {in -> out: {lossy: oldest}}\n" + direct(tap, sink), "remove lossy"},
		{"rotate", direct(tap, "{sink: {file: 'out/{input}', rotate: {size: 1MiB}}}"), "cannot be combined with rotate"},
		{"append", direct(tap, "{sink: {file: 'out/{input}', append: true}}"), "remove append"},
		{"a field", direct(tap, "{sink: {file: 'out/{json:k}/{input}'}}"), "cannot be combined with {json:k}"},
		{"a node", direct(tap, "{sink: {file: 'out/{node}/{input}'}}"), "cannot be combined with {node}"},
		{"a numbered object", direct(tap, "{sink: {s3: 's3://bucket/{input}-{n}.jsonl'}}"), "cannot be combined with {n}"},
		{"two nodes", direct(tap, "{sink: {file: 'out/{input}'}, nodes: 2}"), "set nodes: 1"},
		{"over its input", direct(tap, "{sink: {file: 'in/{input}.out.jsonl'}}"), "cannot tell its input from the output"},
		{"another sink", "graph: in -> out; in -> all\nroles: {in: " + tap + ", out: " + sink + ", all: {sink: {file: all}}}",
			"warning: role out has {input} in its name, but role all has not"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got, _ := lintOutput(tc.file)
			if !strings.Contains(got, tc.want) || tc.want == "" && got != "[]" {
				t.Errorf("lint reports %q, want %q", got, tc.want)
			}
		})
	}
}
