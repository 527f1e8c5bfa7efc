package topology

import (
	"strings"
	"testing"
)

func TestMermaidEscapesLabels(t *testing.T) {
	g := Graph{Edges: []Edge{{From: "a", To: "b"}}}
	if got, want := g.Mermaid(Keys{"a -> b": `sep "|" #1; <b>`}), `|"by sep #34;#124;#34; #35;1; #60;b#62;"|`; !strings.Contains(got, want) {
		t.Errorf("%s lacks %s", got, want)
	}
}
