package state

import (
	"encoding/json"
	"errors"
	"testing"

	"weir/topology"
)

func TestRaiseSetsFeatureVersion(t *testing.T) {
	later := Lead("n2", 8)
	later.FeatureVersion = BaselineFeatureVersion
	if s, _ := applyAll(t, Lead("n1", 7), later); s.FeatureVersion != 0 || s.Version != VersionFirst {
		t.Errorf("a leader of an old log makes rules %d, version %d", s.FeatureVersion, s.Version)
	}
	s, _ := applyAll(t, Lead("n1", 7), RaiseFeatureVersion(BaselineFeatureVersion), RaiseFeatureVersion(0), Fail("none", "", 1))
	if s.FeatureVersion != BaselineFeatureVersion || s.Version != VersionNow {
		t.Errorf("rules %d, version %d after the rise", s.FeatureVersion, s.Version)
	}
	unknown, _ := json.Marshal(RaiseFeatureVersion(NewestFeatureVersion() + 1))
	if _, _, err := Next(s, &Entry{Index: 99, Command: unknown}); !errors.Is(err, ErrCannotApply) {
		t.Errorf("rules of a newer program: %v", err)
	}
}

func TestCompressRequiresFeatureVersion1(t *testing.T) {
	graph, _ := topology.Parse("a -> b, c")
	p := topology.Pipeline{Name: "p", Graph: graph, Compress: []topology.EdgeCompress{{Edge: graph.Edges[1], Compression: topology.CompressOff}},
		Roles: []topology.Role{{Name: "a", Kind: topology.KindTap}, {Name: "b", Kind: topology.KindSink}, {Name: "c", Kind: topology.KindSink}}}
	s, _ := applyAll(t, Lead("n1", 7), Create(p))
	if got := s.Pipelines[0].Compress; got != nil {
		t.Errorf("under the old rules the State has %v", got)
	}

	s, _ = applyAll(t, Lead("n1", 7), RaiseFeatureVersion(BaselineFeatureVersion), Create(p))
	s.Roster = []topology.Node{{ID: "n1", Roles: []string{"a"}}}
	without := topology.Pipeline{Name: "p", Graph: topology.Graph{Edges: graph.Edges[:1]}, Roles: p.Roles[:2]}
	next, err := s.Revise(without)
	if err != nil {
		t.Fatal(err)
	}
	for name, p := range map[string]Pipeline{"stays": s.Pipelines[0], "leaves": next} {
		if got := p.Routes("a", s.Roster)[graph.Edges[1]].Compress; got != topology.CompressOff {
			t.Errorf("an edge that %s has compress %q", name, got)
		}
	}
}
