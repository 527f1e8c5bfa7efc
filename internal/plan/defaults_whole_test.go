package plan_test

import (
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestWholeModeAndOrderByDefault(t *testing.T) {
	const (
		lines   = "\n  in: {tap: {file: in}, records: line}"
		ordered = "mode: whole, order: source"
	)
	for _, c := range []struct{ graph, roles, want string }{
		{roles: "{exec: [wc, -l]}", want: "mode: whole"},
		{roles: "{sh: 'sort -rn | head'}", want: "mode: whole"},
		{roles: "{sh: 'sort -s -k 1,1'}", want: ordered},
		{roles: "{sh: 'grep x | uniq'}" + lines, want: ordered},
		{roles: "{sh: './mine | head'}", want: ordered},
		{roles: "{sh: ./mine, mode: whole}", want: "order: source"},
		{roles: "{sh: uniq, every: 1m}", want: "order: source"},
		{roles: "{sh: uniq, order: any}", want: "mode: whole"},
		{roles: "{sh: uniq, mode: whole, nodes: 2}\nedges: {in -> a: {by: key, key: line}}"},
		{roles: "{sh: ./mine}"},
		{roles: "{sh: sort, mode: each}"},
		{roles: "{sh: 'read url; curl $url | head'}" + lines},
		{roles: "{sh: 'name=$(cat); head -n 1 $name'}" + lines},
		{roles: "{exec: [sh, -c, 'wc -l $(cat)']}" + lines},
		{roles: "{exec: [sed, /bad/q65]}"},
		{roles: "{exec: [sed, /end/q]}", want: ordered},
		{roles: "{sh: 'wc -c', remember: true}"},
		{roles: "{sh: 'grep -c $WEIR_HEADER_NAME'}"},
		{roles: "{sh: 'wc -c', output: merge}"},
		{roles: "{sh: 'wc -l'}\n  in: {tap: {glob: '*'}, records: file}"},
		{graph: "in -> a, b -> m -> out", roles: "{sh: 'wc -c'}\n  m: {merge: text}"},
	} {
		graph := c.graph
		if graph == "" {
			graph = "in -> a -> out"
		}
		text := "pipeline: p\n" + caseToFile(graph+"\n  a: "+c.roles)
		f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, plan.Resolve)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		var settings []string
		for _, d := range f.Defaults() {
			settings = append(settings, d.Setting())
		}
		if got := strings.Join(settings, ", "); got != c.want {
			t.Errorf("%s has the defaults %q, want %q", text, got, c.want)
		}
	}
}
