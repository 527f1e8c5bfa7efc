package topology

import (
	"fmt"
	"strings"
)

// Keys holds the routing keys to show when a graph is drawn. For each keyed edge e, it maps e.String() to a description
// of what the edge routes by, such as ".user".
type Keys map[string]string

// edgeLabel returns the label for an edge, which consists of its port and its key.
func (ks Keys) edgeLabel(e Edge) string {
	text := e.Port
	if key := ks[e.String()]; key != "" {
		text = strings.TrimPrefix(text+" by "+key, " ")
	}
	return text
}

// Dot renders the graph in the DOT language of Graphviz.
func (g Graph) Dot(keys Keys) string {
	var b strings.Builder
	b.WriteString("digraph weir {\n\trankdir=LR;\n")
	for _, e := range g.Edges {
		fmt.Fprintf(&b, "\t%q -> %q", e.From, e.To)
		if label := keys.edgeLabel(e); label != "" {
			fmt.Fprintf(&b, " [label=%q]", label)
		}
		b.WriteString(";\n")
	}
	b.WriteString("}\n")
	return b.String()
}

// Mermaid renders the graph as a Mermaid flowchart. Roles are identified by number, because names such as "end" are
// Mermaid keywords.
func (g Graph) Mermaid(keys Keys) string {
	var b strings.Builder
	b.WriteString("flowchart LR\n")
	roleNumber := make(map[string]int)
	for i, role := range g.Roles() {
		roleNumber[role] = i
		fmt.Fprintf(&b, "    r%d[\"%s\"]\n", i, escapeMermaid(role))
	}
	for _, e := range g.Edges {
		label := keys.edgeLabel(e)
		if label != "" {
			label = "|\"" + escapeMermaid(label) + "\"|"
		}
		fmt.Fprintf(&b, "    r%d -->%s r%d\n", roleNumber[e.From], label, roleNumber[e.To])
	}
	return b.String()
}

// escapeMermaid escapes the characters that are special in a quoted label. Mermaid writes a character reference as
// #34;, without the ampersand that HTML uses.
func escapeMermaid(text string) string {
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
