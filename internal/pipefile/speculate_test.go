package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/specfile"
)

func TestSpeculateKeyValidation(t *testing.T) {
	for _, c := range []struct{ role, edges, want string }{
		{"sh: cat", "", "true []"},
		{"http: 'http://h'", "", "true []"},
		{"jq: .", "", "is valid only with exec, sh, function or http"},
		{"sh: sort, mode: whole", "", "only one node has its input"},
		{"sh: cat, order: source", "", "an order binds"},
		{"sh: cat, rate: 1/s", "", "exceed its rate"},
		{"sh: cat", "edges: {in -> f: {by: key, key: line}}", "the key of in -> f"},
	} {
		text := "pipeline: p\ngraph: in -> f -> out\nroles:\n  in: {tap: stdin}\n  f: {speculate: true, " + c.role + "}\n  out: {sink: stdout}\n"
		f, err := specfile.Parse("p.yaml", []byte(text+c.edges), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(f.Roles["f"].Speculate, f.Lint())
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s %s: %s, want %s", c.role, c.edges, got, c.want)
		}
	}
}
