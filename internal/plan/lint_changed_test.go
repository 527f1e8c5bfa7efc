package plan_test

import (
	"strings"
	"testing"
)

func TestLintOfChangedKey(t *testing.T) {
	const file, directory = "{file: out.jsonl}", "{directory: out}"
	for _, c := range []struct{ in, sink, want string }{
		{"tap: {glob: 'in/*', changed: add, deleted: keep}", file, ""},
		{"tap: {s3: 's3://bucket/in/', changed: replace}", file, ""},
		{"tap: {directory: in, changed: add, watch: true}", file, ""},
		{"tap: {glob: 'in/*', changed: add}", "{file: 'out/{input}'}", "role out has {input}"},
		{"tap: {glob: 'in/*', changed: add}, records: file", directory, "each file has outputs of its own"},
		{"tap: {glob: 'in/*', changed: replace, watch: true}", file, "role out cannot take results back"},
		{"tap: {glob: 'in/*', changed: replace, watch: true}, records: file", directory, ""},
	} {
		got, _ := lintOutput("graph: in -> out\nroles: {in: {" + c.in + "}, out: {sink: " + c.sink + "}}")
		if !strings.Contains(got, c.want) || c.want == "" && strings.Contains(got, "changed") {
			t.Errorf("from %s to %s, lint reports %q, want %q", c.in, c.sink, got, c.want)
		}
	}
}
