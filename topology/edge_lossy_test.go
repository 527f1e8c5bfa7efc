package topology_test

import (
	"testing"

	"weir/topology"
)

func TestValidateLossy(t *testing.T) {
	for _, c := range []struct {
		graph  string
		lossy  string // the edges that are lossy
		mutate func(*topology.Pipeline)
		want   string
	}{
		{graph: "a -> b, c", lossy: "a -> c"},
		{graph: "a -> b -> c; b.err -> d", lossy: "b.err -> d"}, // stderr may be lost anyway
		{graph: "a -> b, c", lossy: "a -> b; a -> c",
			want: "the edge a -> b is lossy, and its records go nowhere else: all of them could be lost: remove lossy\n" +
				"the edge a -> c is lossy, and its records go nowhere else: all of them could be lost: remove lossy"},
		{graph: "a -> b -> c; b.dead -> d", lossy: "b.dead -> d",
			want: "the edge b.dead -> d is lossy, and its records go nowhere else: all of them could be lost: remove lossy"},
		{graph: "a -> b", lossy: "a -> c", want: "the graph has no edge a -> c, which is lossy"},
		{graph: "a -> b, c", lossy: "a -> c", want: `the edge a -> c drops "some": it must be newest or oldest`,
			mutate: func(p *topology.Pipeline) { p.Lossy[0].DropPolicy = "some" }},
		{graph: "a -> b, c", lossy: "a -> c", want: "the edge a -> c is lossy and has a key: remove one of them",
			mutate: func(p *topology.Pipeline) {
				p.Keys = []topology.EdgeKey{{Edge: p.Lossy[0].Edge, Key: topology.Key{Kind: topology.KeyLine}}}
			}},
		{graph: "a -> b, c", lossy: "a -> c",
			want:   "role a has send: split, and the edge a -> c is lossy: it would get records that then go nowhere",
			mutate: func(p *topology.Pipeline) { p.Roles[0].Send = topology.SendSplit }},
		{graph: "a -> b, c -> d -> e", lossy: "a -> c", want: "the edge a -> c is lossy and leads to role d, which needs all records: remove lossy",
			mutate: func(p *topology.Pipeline) { p.Roles[3].Assembly = topology.AssemblyParts }},
	} {
		p := mustParsePipeline(t, "p", c.graph)
		for _, name := range p.Graph.Roles() {
			kind := topology.KindEach
			if len(p.Graph.In(name)) == 0 {
				kind = topology.KindTap
			} else if len(p.Graph.Out(name)) == 0 {
				kind = topology.KindSink
			}
			p.Roles = append(p.Roles, topology.Role{Name: name, Kind: kind})
		}
		lossy, err := topology.Parse(c.lossy)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range lossy.Edges {
			p.Lossy = append(p.Lossy, topology.EdgeLossy{Edge: e, DropPolicy: topology.LossyNewest})
		}
		if c.mutate != nil {
			c.mutate(&p)
		}
		got := ""
		if err := p.Validate(); err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s with %s lossy: %q, want %q", c.graph, c.lossy, got, c.want)
		}
	}
}

func TestBehindLossy(t *testing.T) {
	p := mustParsePipeline(t, "p", "a -> b -> c; a -> d -> e -> f; b -> f")
	p.Lossy = []topology.EdgeLossy{{Edge: topology.Edge{From: "a", To: "d"}, DropPolicy: topology.LossyOldest}}
	for role, want := range map[string]bool{"a": false, "b": false, "c": false, "d": true, "e": true, "f": true} {
		if p.AfterLossy(role) != want {
			t.Errorf("role %s is behind a lossy edge: %v", role, !want)
		}
	}
}
