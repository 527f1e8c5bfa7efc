package pipefile_test

import (
	"strings"
	"testing"

	"weir/internal/specfile"
)

func TestLintWarnsAboutDedupe(t *testing.T) {
	for _, c := range []struct{ graph, roles, want string }{
		{"", "in: {tap: {glob: '*.log'}}", ""},
		{"", "in: {tap: {file: a, follow: true}}", "keeps each key on disk forever"},
		{"", "in: {tap: {glob: '*.log'}, shared: true, nodes: 2}", "gets the parts of role in concurrently"},
		{"; more -> fresh", "in: {tap: stdin}, more: {tap: {file: a}}", "gets lines from roles in and more"},
	} {
		text := "pipeline: p\ngraph: in -> fresh -> out" + c.graph + "\nroles: {fresh: {dedupe: {key: .id}, nodes: 2}, out: {sink: stdout}, " + c.roles + "}"
		f, err := specfile.Parse("f.yaml", []byte(text), nil)
		if err != nil {
			t.Fatal(err)
		}
		ps := f.Lint()
		if len(ps) != min(len(c.want), 1) || len(ps) == 1 && !strings.Contains(ps[0].Text, c.want) {
			t.Errorf("%s: got %v, want %q", c.roles, ps, c.want)
		}
	}
}
