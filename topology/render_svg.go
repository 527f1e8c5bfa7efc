package topology

import (
	"encoding/xml"
	"fmt"
	"strings"
)

// svgMeasures holds dimensions in pixels that suit a 14-pixel monospace font. Row is the distance between rows, Box and
// Port are the heights of a role's and a port's box, and Char is the width of a character. Padding is the space on each
// side of a name, Gutter that between two columns, and Margin that around the diagram.
var svgMeasures = Measures{Row: 26, Box: 30, Port: 20, Char: 8.4, Padding: 12, Gutter: 56, Margin: 12}

// svgHeader is the format string for the start of the document. It defines colors for both light and dark pages,
// and leaves the background transparent.
const svgHeader = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%d" height="%d" role="img">
<title>%s</title>
<style>
text { font: 14px ui-monospace, "DejaVu Sans Mono", Menlo, Consolas, monospace; fill: #1f2328; }
rect { fill: #f6f8fa; stroke: #59636e; }
.start, .end { fill: #ddf4ff; stroke: #0969da; }
.port { fill: none; stroke: #9a6700; stroke-dasharray: 3 2; }
path { fill: none; stroke: #59636e; stroke-width: 1.5; }
.head { fill: #59636e; stroke: none; }
@media (prefers-color-scheme: dark) {
text { fill: #f0f6fc; }
rect { fill: #212830; stroke: #9198a1; }
.start, .end { fill: #12233f; stroke: #4493f8; }
.port { fill: none; stroke: #d29922; }
path { stroke: #9198a1; }
.head { fill: #9198a1; stroke: none; }
}
</style>
<defs><marker id="arrow" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="7" markerHeight="7" orient="auto">` +
	`<path class="head" d="M0 0L8 4L0 8z"/></marker></defs>
`

// SVG renders the graph as a self-contained image, without scripts or external resources. The graph must be
// acyclic. Roles without inputs or without outputs are highlighted in a different color. A port (a named output) is
// drawn as a dashed box below its role.
func (g Graph) SVG(title string) string {
	if len(g.Edges) == 0 {
		return ""
	}
	diagram := g.Picture(svgMeasures) // computes the positions of all boxes and lines
	var b strings.Builder
	fmt.Fprintf(&b, svgHeader, diagram.Width, diagram.Height, diagram.Width, diagram.Height, escapeXML(title))
	for _, line := range diagram.Lines {
		fmt.Fprintf(&b, "<path d=\"%s\" marker-end=\"url(#arrow)\"/>\n", line.Path)
	}
	for _, box := range diagram.Boxes {
		class := ""
		if box.Kind != "" { // Kind is one of the CSS classes "start", "end" and "port" of svgHeader.
			class = fmt.Sprintf(" class=%q", box.Kind)
		}
		// The text's baseline is 5 pixels below the middle of the box, which centers it vertically.
		fmt.Fprintf(&b, "<rect%s x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\" rx=\"6\"/><text x=\"%d\" y=\"%d\">%s</text>\n",
			class, box.X, box.Y, box.Width, box.Height, box.X+svgMeasures.Padding, box.Y+box.Height/2+5, escapeXML(box.Name))
	}
	b.WriteString("</svg>\n")
	return b.String()
}

func escapeXML(text string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(text)) // writing to a strings.Builder never fails
	return b.String()
}
