package pipefile_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"weir/internal/specfile"
	"weir/topology"
)

func TestLossyEdgesAreParsed(t *testing.T) {
	const text = `pipeline: p
graph: a -> b, c, d
roles:
  a: {tap: stdin}
  b: {sink: stdout}
  c: {sink: discard}
  d: {sink: discard}
edges:
  a -> d: {lossy: oldest}
  a -> c: {lossy: newest}
`
	f, err := specfile.Parse("t.yaml", []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	want := []topology.EdgeLossy{
		{Edge: topology.Edge{From: "a", To: "c"}, DropPolicy: topology.LossyNewest},
		{Edge: topology.Edge{From: "a", To: "d"}, DropPolicy: topology.LossyOldest},
	}
	if diff := cmp.Diff(want, f.Pipeline.Lossy); diff != "" {
		t.Error(diff)
	}
}

func TestEdgeCompressionIsParsed(t *testing.T) {
	parse := func(edges string) topology.Pipeline {
		t.Helper()
		f, err := specfile.Parse("t.yaml", []byte(`pipeline: p
graph: a -> b -> c
roles:
  a: {tap: stdin}
  b: {aggregate: {into: {n: count}}}
  c: {sink: stdout}
`+edges), nil)
		if err != nil {
			t.Fatal(err)
		}
		return f.Pipeline
	}
	if diff := cmp.Diff(parse(""), parse("edges: {a -> b -> c: {compress: auto}}")); diff != "" {
		t.Errorf("auto is another pipeline than the default: %s", diff)
	}
	for _, off := range []string{"off", "'off'", "false"} {
		p := parse("edges: {b -> c: {compress: zstd}, a -> b: {compress: " + off + "}}")
		var got []topology.Compression
		for _, e := range p.Graph.Edges { // The second edge connects the two roles of the aggregate.
			got = append(got, p.CompressOf(e))
		}
		if diff := cmp.Diff([]topology.Compression{"off", "off", "zstd"}, got); diff != "" {
			t.Errorf("%s: %s", off, diff)
		}
	}
	p := parse("edges: {a -> b: {by: record}, a -> b -> c: {compress: s2}}")
	if _, keyed := p.Key(p.Graph.Edges[0]); !keyed || len(p.Compress) != 3 {
		t.Errorf("two entries of one edge make the keys %v and the compressions %v", p.Keys, p.Compress)
	}
}
