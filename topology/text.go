package topology

import (
	"fmt"
	"strings"
)

// Keys says which edges have a key, by Edge.String.
type Keys map[string]string

// label returns what to write on an edge: its port and its key.
func (ks Keys) label(e Edge) string {
	text := e.Port
	if key := ks[e.String()]; key != "" {
		text = strings.TrimPrefix(text+" by "+key, " ")
	}
	return text
}

// Dot returns the graph in the language of Graphviz.
func (g Graph) Dot(keys Keys) string {
	var b strings.Builder
	b.WriteString("digraph weir {\n\trankdir=LR;\n")
	for _, e := range g.Edges {
		fmt.Fprintf(&b, "\t%q -> %q", e.From, e.To)
		if label := keys.label(e); label != "" {
			fmt.Fprintf(&b, " [label=%q]", label)
		}
		b.WriteString(";\n")
	}
	b.WriteString("}\n")
	return b.String()
}

// Mermaid returns the graph in the language of Mermaid. Roles get numbers, because names such as "end" are keywords there.
func (g Graph) Mermaid(keys Keys) string {
	var b strings.Builder
	b.WriteString("flowchart LR\n")
	number := make(map[string]int)
	for i, role := range g.Roles() {
		number[role] = i
		fmt.Fprintf(&b, "    r%d[\"%s\"]\n", i, mermaidText(role))
	}
	for _, e := range g.Edges {
		label := keys.label(e)
		if label != "" {
			label = "|\"" + mermaidText(label) + "\"|"
		}
		fmt.Fprintf(&b, "    r%d -->%s r%d\n", number[e.From], label, number[e.To])
	}
	return b.String()
}

// mermaidText escapes what has a meaning in a quoted label. Mermaid writes a character as #34;, without the ampersand of HTML.
func mermaidText(text string) string {
	var b strings.Builder
	for _, c := range text {
		if c < ' ' || strings.ContainsRune("\"#&<>`|\\$*%", c) {
			fmt.Fprintf(&b, "#%d;", c)
		} else {
			b.WriteRune(c)
		}
	}
	return b.String()
}
