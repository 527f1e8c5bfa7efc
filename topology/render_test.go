package topology_test

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/topology"
)

func init() { tier.SeedRapid() }

func TestASCII(t *testing.T) {
	runGoldenCases(t, "draw.txt", func(input string) string {
		g, err := topology.Parse(input)
		if err != nil {
			return err.Error()
		}
		return g.ASCII()
	})
}

// The first line of each test case names the output format.
func TestFormats(t *testing.T) {
	runGoldenCases(t, "formats.txt", func(input string) string {
		format, text, _ := strings.Cut(input, "\n")
		g, err := topology.Parse(text)
		if err != nil {
			return err.Error()
		}
		switch format {
		case "dot":
			return g.Dot(nil)
		case "mermaid":
			return g.Mermaid(nil)
		}
		return g.SVG("a <title> & more")
	})
}

// genGraph generates small acyclic graphs with ports, long edges and crossing edges.
func genGraph(t *rapid.T) topology.Graph {
	n := rapid.IntRange(2, 9).Draw(t, "roles")
	var g topology.Graph
	for from := range n - 1 {
		for to := from + 1; to < n; to++ {
			port := rapid.SampledFrom([]string{"-", "-", "-", "-", "", "", "err"}).Draw(t, "port")
			if port != "-" {
				g.Edges = append(g.Edges, topology.Edge{From: fmt.Sprintf("role%d", from), Port: port, To: fmt.Sprintf("role%d", to)})
			}
		}
	}
	if len(g.Edges) == 0 {
		g.Edges = []topology.Edge{{From: "role0", To: "role1"}}
	}
	return g
}

// The lines of an ASCII diagram connect exactly the roles that the graph connects.
func TestASCIIPreservesEdges(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	drawn := 0
	rapid.Check(t, func(t *rapid.T) {
		g := genGraph(t)
		text := g.ASCII()
		if text == g.String()+"\n" && strings.Contains(text, ",") {
			return // ASCII fell back to the text form
		}
		drawn++
		var want []string
		for _, e := range g.Edges {
			want = append(want, e.Source()+" -> "+e.To)
		}
		got := traceEdges(strings.Split(text, "\n"))
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(slices.Compact(got), want) {
			t.Fatalf("the drawing\n%s says %q\nthe graph  %q", text, got, want)
		}
	})
	if drawn < 10 { // -short generates only 20
		t.Errorf("only %d graphs were drawn", drawn)
	}
}

// traceEdges follows the lines that start at each name of a diagram, and returns the edges that they represent.
func traceEdges(lines []string) (edges []string) {
	for row, line := range lines {
		for x := 0; x < len(line); x++ {
			end := x
			for end < len(line) && isNameByte(line[end]) {
				end++
			}
			if end == x || line[x] == '.' || line[x] == '-' || line[x] == 'v' && end == x+1 {
				continue
			}
			r := lineTracer{lines: lines, seen: make(map[tracePosition]bool)}
			if end+1 < len(line) && line[end+1] != ' ' {
				r.follow(tracePosition{end + 1, row, 0})
			}
			for _, to := range r.found {
				edges = append(edges, line[x:end]+" -> "+to)
			}
			x = end
		}
	}
	return edges
}

func isNameByte(c byte) bool { return c == '.' || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' }

// tracePosition is a position in a diagram, and the direction from which it was reached: down is 0 for right, 1 for
// down and -1 for up.
type tracePosition struct{ x, row, down int }

type lineTracer struct {
	lines []string
	seen  map[tracePosition]bool
	found []string
}

func (r *lineTracer) charAt(x, row int) byte {
	if row < 0 || row >= len(r.lines) || x >= len(r.lines[row]) {
		return ' '
	}
	return r.lines[row][x]
}

func (r *lineTracer) follow(s tracePosition) {
	c := r.charAt(s.x, s.row)
	if r.seen[s] || c == ' ' || s.down != 0 && c == '-' {
		return
	}
	r.seen[s] = true
	right, up, down := tracePosition{s.x + 1, s.row, 0}, tracePosition{s.x, s.row - 1, -1}, tracePosition{s.x, s.row + 1, 1}
	switch {
	case c == '>':
		name := r.lines[s.row][s.x+2:]
		end := strings.IndexFunc(name+" ", func(c rune) bool { return !isNameByte(byte(c)) })
		r.found = append(r.found, name[:end])
	case c == '-', s.down == 0 && (c == '|' || c == '^' || c == 'v'):
		r.follow(right)
	case c == '|':
		r.follow(tracePosition{s.x, s.row + s.down, s.down})
	case c == '^' || c == 'v':
		r.follow(right)
	case c == '.':
		r.follow(right)
		r.follow(down)
	case c == '\'':
		r.follow(right)
		r.follow(up)
	case c == '+':
		r.follow(right)
		r.follow(up)
		r.follow(down)
	}
}

// For any title, the SVG is well-formed XML and references no external resources.
func TestSVGIsXML(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		svg := genGraph(t).SVG(rapid.String().Draw(t, "title"))
		for d := xml.NewDecoder(strings.NewReader(svg)); ; {
			token, err := d.Token()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatalf("%v in\n%s", err, svg)
			}
			if e, ok := token.(xml.StartElement); ok && slices.Contains([]string{"script", "image", "use", "foreignObject"}, e.Name.Local) {
				t.Fatalf("it has a %s", e.Name.Local)
			}
		}
	})
}

// ASCII finishes quickly on the largest valid graphs.
func TestASCIIHandlesLargestGraphs(t *testing.T) {
	var g topology.Graph
	for i := range 100 {
		for j := range 100 {
			g.Edges = append(g.Edges, topology.Edge{From: fmt.Sprintf("a%d", i), To: fmt.Sprintf("b%d", j)})
		}
	}
	if text := g.ASCII(); strings.Count(text, "\n") != 199 {
		t.Errorf("100 to 100 roles are %d lines", strings.Count(text, "\n"))
	}
	var long topology.Graph
	for i := range 63 {
		long.Edges = append(long.Edges, topology.Edge{From: fmt.Sprintf("a%d", i), To: fmt.Sprintf("a%d", i+1)})
	}
	if text := long.ASCII(); text != long.String()+"\n" {
		t.Errorf("63 edges in a row are drawn as\n%s", text)
	}
}
