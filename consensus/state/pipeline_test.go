package state

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"weir/topology"
)

// pipelineOf returns a pipeline p. Roles that are not in kinds are programs.
func pipelineOf(t *testing.T, graph string, kinds map[string]topology.Kind) topology.Pipeline {
	t.Helper()
	g, err := topology.Parse(graph)
	if err != nil {
		t.Fatal(err)
	}
	p := topology.Pipeline{Name: "p", Graph: g}
	for _, name := range g.Roles() {
		kind := kinds[name]
		if kind == "" {
			kind = topology.KindEach
		}
		p.Roles = append(p.Roles, topology.Role{Name: name, Kind: kind})
	}
	p.Roles = sortedRoles(p.Roles)
	return p
}

func sortedRoles(rs []topology.Role) []topology.Role {
	return Pipeline{Leaving: Leaving{Roles: rs}}.Whole().Roles
}

var tapAndSink = map[string]topology.Kind{"tap": topology.KindTap, "sink": topology.KindSink}

// do applies a command and returns the text of its refusal.
func do(t *testing.T, s *State, c Command) (*State, string) {
	t.Helper()
	b, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	next, refused, err := Next(s, &Entry{Index: s.Index + 1, Term: 1, Command: b})
	if err != nil {
		t.Fatal(err)
	}
	if refused != nil {
		return next, refused.Error()
	}
	return next, ""
}

func must(t *testing.T, s *State, c Command) *State {
	t.Helper()
	next, refused := do(t, s, c)
	if refused != "" {
		t.Fatal(refused)
	}
	return next
}

// whole returns the edges as text, then those that are leaving after a slash.
func whole(p Pipeline) string {
	text := p.Graph.String()
	for _, e := range p.Leaving.Edges {
		text += " / " + e.String()
	}
	for _, r := range p.Leaving.Roles {
		text += " / " + r.Name
	}
	return strings.ReplaceAll(text, "\n", "; ")
}

func TestRevise(t *testing.T) {
	before := must(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap", "a"}}))
	before = must(t, before, Apply(pipelineOf(t, "tap -> a -> sink", tapAndSink), 0))
	turned := map[string]topology.Kind{"tap": topology.KindTap, "sink": topology.KindSink, "a": topology.KindSink}
	large := pipelineOf(t, "tap -> a -> sink", tapAndSink)
	large.RecordMax = 4 << 20
	keyed := pipelineOf(t, "tap -> a -> sink", tapAndSink)
	keyed.Keys = []topology.EdgeKey{{Edge: keyed.Graph.Edges[0], Key: topology.Key{Kind: topology.KeyLine}}}
	lossy := pipelineOf(t, "tap -> a -> sink", tapAndSink)
	lossy.Lossy = []topology.EdgeLossy{{Edge: lossy.Graph.Edges[0], Drops: topology.LossyNewest}}
	more := pipelineOf(t, "tap -> a -> sink", tapAndSink)
	more.Roles[0].Nodes = 2 // only a whole role has them
	const remedy = "stop the nodes that serve the pipeline, apply, and start them again"
	for name, tt := range map[string]struct {
		p       topology.Pipeline
		at      uint64
		version uint64
		want    string
		refused string
	}{
		"the same":         {pipelineOf(t, "tap -> a -> sink", tapAndSink), 1, 1, "tap -> a -> sink", ""},
		"the same, later":  {pipelineOf(t, "tap -> a -> sink", tapAndSink), 0, 1, "tap -> a -> sink", ""},
		"in another order": {pipelineOf(t, "a -> sink\ntap -> a", tapAndSink), 1, 1, "tap -> a -> sink", ""},
		"a role more": {pipelineOf(t, "tap -> a -> sink\ntap -> b -> sink", tapAndSink), 1, 2,
			"tap -> a -> sink; tap -> b -> sink", ""},
		"another role": {pipelineOf(t, "tap -> b -> sink", tapAndSink), 1, 2, "tap -> b -> sink / tap -> a / a -> sink / a", ""},
		"an edge less": {pipelineOf(t, "tap -> sink", tapAndSink), 1, 2, "tap -> sink / tap -> a / a -> sink / a", ""},
		"changed meanwhile": {pipelineOf(t, "tap -> sink", tapAndSink), 7, 1, "tap -> a -> sink",
			"pipeline p was changed meanwhile: it is at version 1, not 7 as planned; look at it again with weir plan"},
		"a role turned": {pipelineOf(t, "tap -> a, sink", turned), 1, 1, "tap -> a -> sink",
			"pipeline p: role a cannot turn from each to sink while it runs, since its records in flight could be lost: give it another name, or " + remedy},
		"larger records": {large, 1, 1, "tap -> a -> sink",
			"pipeline p: record-max cannot change while it runs, since nodes with the old limit could refuse records in flight: " + remedy},
		"a key for an edge": {keyed, 1, 1, "tap -> a -> sink",
			"pipeline p: the key of tap -> a cannot change while it runs, since the lines of one key could go to two nodes: " + remedy},
		"an edge that turns lossy": {lossy, 1, 1, "tap -> a -> sink",
			"pipeline p: whether tap -> a is lossy cannot change while it runs, since its records in flight could be lost: " + remedy},
		"more nodes for a whole role": {more, 1, 1, "tap -> a -> sink",
			"pipeline p: role a cannot have 2 instead of 0 nodes while it runs, since keys would move without their earlier lines: " + remedy},
		"only in the middle": {pipelineOf(t, "tap -> b -> a -> sink", tapAndSink), 1, 2, "tap -> b -> a -> sink / tap -> a", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s, refused := do(t, before, Apply(tt.p, tt.at))
			p, _ := s.Pipeline("p")
			if refused != tt.refused {
				t.Errorf("refused with %q, want %q", refused, tt.refused)
			}
			_, err := before.Revise(tt.p)
			if _, unsafe := err.(UnsafeError); unsafe != strings.HasSuffix(tt.refused, remedy) {
				t.Errorf("Revise returns the %T %[1]v", err)
			}
			if got := whole(p); got != tt.want || p.Version != tt.version {
				t.Errorf("version %d: %s\nwant %d: %s", p.Version, got, tt.version, tt.want)
			}
			if changed := p.Version > 1; (s.Epoch > before.Epoch) != changed {
				t.Errorf("epoch %d after %d", s.Epoch, before.Epoch)
			}
			again, refused := do(t, s, Apply(tt.p, tt.at))
			if refused != tt.refused || !cmp.Equal(again.Pipelines, s.Pipelines) {
				t.Errorf("applied twice: %q, %s", refused, cmp.Diff(s.Pipelines, again.Pipelines))
			}
		})
	}
	if p, _ := before.Pipeline("p"); p.Version != 1 || whole(p) != "tap -> a -> sink" {
		t.Errorf("a published state has changed: version %d, %s", p.Version, whole(p))
	}
}

// Old and new edges must not make a loop, because its records would wait for each other.
func TestReviseLoop(t *testing.T) {
	s := must(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
	s = must(t, s, Apply(pipelineOf(t, "tap -> a -> b -> sink", tapAndSink), 0))
	turned := pipelineOf(t, "tap -> b -> a -> sink", tapAndSink)
	_, refused := do(t, s, Apply(turned, 1))
	if !strings.Contains(refused, "apply a file without the new ones first (the graph has a cycle: ") {
		t.Errorf("refused with %q", refused)
	}
	s = must(t, s, Apply(pipelineOf(t, "tap -> a -> sink\ntap -> b -> sink", tapAndSink), 1))
	s = must(t, s, Settle("p", 1)) // of a version before: nothing
	if _, refused = do(t, s, Apply(turned, 2)); refused == "" {
		t.Error("the loop is allowed while the first change leaves")
	}
	s = must(t, s, Settle("p", 2))
	s = must(t, s, Apply(turned, 2))
	if p, _ := s.Pipeline("p"); p.Version != 3 || whole(p) != "tap -> b -> a -> sink / tap -> a / b -> sink" {
		t.Errorf("version %d: %s", p.Version, whole(p))
	}
}

// An edge that is leaving can be applied again.
func TestLeaving(t *testing.T) {
	s := must(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"p/tap"}}))
	both := pipelineOf(t, "tap -> a, b -> sink", tapAndSink)
	s = must(t, s, Create(both))
	s = must(t, s, Apply(pipelineOf(t, "tap -> a -> sink", tapAndSink), 1))
	p, _ := s.Pipeline("p")
	in, out := topology.Edge{From: "tap", To: "b"}, topology.Edge{From: "b", To: "sink"}
	if !p.Leaves("b") || !p.Closed(in) || p.Closed(out) || p.Leaves("a") {
		t.Errorf("role b leaves %v, closed %v and %v: it hands on what it has", p.Leaves("b"), p.Closed(in), p.Closed(out))
	}
	back := must(t, s, Apply(both, 2))
	if p, _ := back.Pipeline("p"); !p.Leaving.IsZero() || p.Version != 3 {
		t.Errorf("back again: version %d, %s", p.Version, whole(p))
	}
	settled := must(t, s, Settle("p", 2))
	if p, _ := settled.Pipeline("p"); !p.Leaving.IsZero() || settled.Epoch != s.Epoch+1 || len(p.Whole().Roles) != 3 {
		t.Errorf("settled: %s, epoch %d after %d", whole(p), settled.Epoch, s.Epoch)
	}
	alone := must(t, s, Evict(true, "n1"))
	alone = must(t, alone, Apply(pipelineOf(t, "tap -> sink", tapAndSink), 2))
	if p, _ := alone.Pipeline("p"); !p.Leaving.IsZero() {
		t.Errorf("nobody serves it, and yet %s", whole(p))
	}
}

// If nodes serve a removed pipeline, it stays until Settle. Then its name is free.
func TestRemove(t *testing.T) {
	p := pipelineOf(t, "tap -> a -> sink", tapAndSink)
	s := must(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"p/tap"}}))
	s = must(t, s, Create(p))
	for _, c := range []Command{Remove("q", 1), Remove("p", 2)} {
		if _, refused := do(t, s, c); refused == "" {
			t.Errorf("%s was removed at version %d", c.Name, c.At)
		}
	}
	ends := must(t, s, Remove("p", 1))
	ends = must(t, ends, Remove("p", 1)) // a second try
	ending, _ := ends.Pipeline("p")
	closed := ending.Closed(topology.Edge{From: "tap", To: "a"})
	if !ending.Ends() || !ending.Leaves("tap") || !ending.Leaves("sink") || closed || ends.Epoch != s.Epoch+1 {
		t.Errorf("while it ends: %+v, epoch %d after %d", ending, ends.Epoch, s.Epoch)
	}
	if _, refused := do(t, ends, Apply(p, 1)); !strings.Contains(refused, "pipeline p is being removed") {
		t.Errorf("applied while it ends: %q", refused)
	}
	for name, gone := range map[string]*State{
		"settled":         must(t, ends, Settle("p", 1)),
		"nobody's":        must(t, must(t, s, Evict(true, "n1")), Remove("p", 1)),
		"one that failed": must(t, must(t, s, Fail("p", "why", 1)), Remove("p", 1)),
	} {
		if _, stays := gone.Pipeline("p"); stays {
			t.Errorf("%s: it stays", name)
		}
	}
}

func TestPause(t *testing.T) {
	s := must(t, &State{}, Create(pipelineOf(t, "tap -> a, b -> sink", tapAndSink)))
	epoch := s.Epoch
	paused := func(s *State) (names string) {
		p, _ := s.Pipeline("p")
		for _, r := range p.Roles {
			if p.Pauses(r) {
				names += r.Name + " "
			}
		}
		return names
	}
	for _, tt := range []struct {
		role string
		on   bool
		want string
	}{
		{"sink", true, "sink "},
		{"a", true, "a sink "},
		{"a", true, "a sink "},
		{"", true, "a sink tap "},
		{"sink", false, "a tap "},
		{"", false, ""},
		{"", false, ""},
	} {
		s = must(t, s, Pause("p", tt.role, tt.on, s.Index))
		if got := paused(s); got != tt.want {
			t.Errorf("pause %q %v: %q, want %q", tt.role, tt.on, got, tt.want)
		}
	}
	if s.Epoch != epoch {
		t.Error("a pause is no change of graph or roster")
	}
	for _, c := range []Command{Pause("q", "", true, s.Index), Pause("p", "c", true, s.Index)} {
		if _, refused := do(t, s, c); refused == "" {
			t.Errorf("%s/%s was paused", c.Name, c.Role)
		}
	}
	s = must(t, s, Pause("p", "b", true, s.Index))
	s = must(t, s, Pause("p", "a", true, s.Index))
	s = must(t, s, Apply(pipelineOf(t, "tap -> a -> sink", tapAndSink), 1))
	if got := paused(s); got != "a " {
		t.Errorf("after a new version %q is paused, want what stays of it", got)
	}
}

// A pause that was asked for before the last change is refused.
func TestLatePause(t *testing.T) {
	asked := must(t, &State{}, Create(pipelineOf(t, "tap -> a -> sink", tapAndSink)))
	s := must(t, asked, Pause("p", "", false, asked.Index)) // it was not paused: this counts all the same
	for _, c := range []Command{Pause("p", "", true, asked.Index), Pause("p", "a", true, asked.Index)} {
		if _, refused := do(t, s, c); !strings.Contains(refused, "pipeline p was paused or resumed meanwhile") {
			t.Errorf("a late pause: %q", refused)
		}
	}
	s = must(t, s, Pause("p", "a", true, s.Index))
	again := must(t, s, Pause("p", "a", true, asked.Index)) // the second try of one whose answer was lost
	if _, refused := do(t, again, Pause("p", "", false, s.Index)); refused != "" {
		t.Errorf("after a second try: %s", refused)
	}
	s = must(t, s, Apply(pipelineOf(t, "tap -> a, b -> sink", tapAndSink), 1))
	if _, refused := do(t, s, Pause("p", "a", false, asked.Index)); refused == "" {
		t.Error("a new version forgets when it was paused")
	}
	if _, refused := do(t, s, Pause("p", "a", false, 0)); refused != "" {
		t.Errorf("an entry of an earlier program: %s", refused)
	}
}

// A failed pipeline runs again after it is applied, even without changes.
func TestApplyAfterFailure(t *testing.T) {
	s := must(t, &State{}, Create(pipelineOf(t, "tap -> sink", tapAndSink)))
	s = must(t, s, Fail("p", "a bug", 65))
	s = must(t, s, Apply(pipelineOf(t, "tap -> sink", tapAndSink), 1))
	if p, _ := s.Pipeline("p"); p.Failed != nil || p.Version != 2 {
		t.Errorf("version %d, failed %v", p.Version, p.Failed)
	}
}

// While records flow, the edges that end keep their trails.
func TestReviseKeepsTrails(t *testing.T) {
	ordered := pipelineOf(t, "tap -> a -> b -> old", map[string]topology.Kind{"tap": topology.KindTap, "old": topology.KindSink})
	ordered.Roles[2].Gather = topology.GatherOrder
	plain := pipelineOf(t, "tap -> sink", tapAndSink)
	s := must(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
	s = must(t, s, Apply(ordered, 0))
	s = must(t, s, Apply(plain, 1))
	p, _ := s.Pipeline("p")
	for _, e := range p.Whole().Graph.Edges {
		want := topology.Trail{Way: 1, For: "old"}
		if e.To == "sink" {
			want = topology.Trail{}
		}
		if got := p.Routes(e.From, s.Roster)[e].Trail; got != want {
			t.Errorf("the trail of %s is %+v, want %+v", e, got, want)
		}
	}
}

// gathering returns a pipeline in which m and n merge, and log and out keep an order.
func gathering(t *testing.T, graph string) topology.Pipeline {
	p := pipelineOf(t, graph, tapAndSink)
	for i, r := range p.Roles {
		switch r.Name {
		case "m", "n":
			p.Roles[i].Kind, p.Roles[i].Gather = topology.KindMerge, topology.GatherParts
		case "log", "out":
			p.Roles[i].Kind, p.Roles[i].Gather = topology.KindSink, topology.GatherOrder
		}
	}
	if err := p.Validate(); err != nil {
		t.Fatalf("%s: %v", graph, err)
	}
	return p
}

// While records flow, a role that stays must bring what a merge waits for.
func TestReviseMerge(t *testing.T) {
	const remedy = "or stop the nodes that serve the pipeline, apply, and start them again"
	for _, tt := range []struct{ from, to, refused string }{
		{"tap -> a, b -> m -> sink", "tap -> a, b, c -> m -> sink", ""},
		{"tap -> a, b, c -> m -> sink", "tap -> a, b -> m -> sink", ""},
		{"tap -> a, b -> m -> sink", "tap -> a, c; a -> m; c -> b -> m -> sink", ""},
		{"tap -> a, b -> m -> sink", "tap -> f -> a, b -> m -> sink", ""},
		{"tap -> f -> a, b -> m -> sink", "tap -> g -> a, b -> m -> sink", ""},
		{"tap -> a, b -> m -> sink", "tap -> b, a -> m -> sink", ""},
		{"tap -> f -> a, b -> m -> sink", "tap -> f -> c -> sink", ""},
		{"tap -> f -> c -> sink", "tap -> f -> a, b -> m -> sink", ""},
		{"tap -> a -> sink", "tap -> b -> out", ""},
		{"tap -> a, b -> m -> sink", "tap -> a -> sink", "role a may hold records that m waits for: give a another name"},
		{"tap -> a -> out, log", "tap -> a -> out", "role a may hold records that log waits for: give a another name"},
		{"tap -> a -> sink", "tap -> a, b -> m -> sink", "role a may hold records that m cannot merge or put in order: give a another name"},
		{"tap -> a, b, c -> m -> sink", "tap -> a, b -> m -> sink; tap -> c -> sink",
			"role c may hold records that m waits for: give c another name"},
		{"tap -> f, c; f -> a, b; a, b, c -> m -> sink", "tap -> f -> a, b -> m -> sink",
			"role f may hold records that m waits for: give f another name"},
		{"tap -> f -> a, b -> m -> sink", "tap -> f, c; f -> a, b; a, b, c -> m -> sink",
			"role f may hold records that m cannot merge or put in order: give f another name"},
		{"tap -> a, b -> m, n -> sink", "tap -> a, b -> m -> sink", "role a may hold records that n waits for: give a another name"},
	} {
		s := must(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
		s = must(t, s, Apply(gathering(t, tt.from), 0))
		want := ""
		if tt.refused != "" {
			want = "pipeline p: " + tt.refused + ", " + remedy
		}
		if next, refused := do(t, s, Apply(gathering(t, tt.to), 1)); refused != want {
			t.Errorf("from %s to %s: refused with %q, want %q", tt.from, tt.to, refused, want)
		} else if want == "" && next.Pipelines[0].Version != 2 {
			t.Errorf("from %s to %s: taken for no change", tt.from, tt.to)
		}
	}
}

// A second change comes before the first one has settled.
func TestReviseMergeTwice(t *testing.T) {
	const first = "tap -> f -> a, b -> m -> sink"
	s := must(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
	s = must(t, s, Apply(gathering(t, first), 0))

	replaced := must(t, s, Apply(gathering(t, "tap -> g -> a, b -> m -> sink"), 1))
	must(t, replaced, Apply(gathering(t, first), 2))
	if _, refused := do(t, replaced, Apply(gathering(t, "tap -> f, c; f -> a, b; a, b, c -> m -> sink"), 2)); refused == "" {
		t.Error("a fork came back as a branch, though it may hold records without a trail")
	}

	s = must(t, s, Apply(gathering(t, "tap -> f -> c, d -> n -> sink"), 1))
	s = must(t, s, Apply(gathering(t, "tap -> g -> c, d -> n -> sink"), 2))
	for _, e := range s.Pipelines[0].Whole().Graph.Out("f") {
		if closed := s.Pipelines[0].Closed(e); closed != (e.To == "a" || e.To == "b") {
			t.Errorf("%s is closed: %v", e, closed)
		}
	}
}

// Releases before 0.5.0 drop the Basis, so it must decide nothing on which all nodes agree.
func TestBasisIsNoPartOfAVersion(t *testing.T) {
	bare := pipelineOf(t, "tap -> sink", tapAndSink)
	with := func(p topology.Pipeline, basis string) topology.Pipeline {
		p.Basis = basis
		return p
	}
	other := pipelineOf(t, "tap -> work -> sink", tapAndSink)
	s, _ := do(t, new(State), Create(bare))
	hash := s.Hash()
	for _, step := range []struct {
		name    string
		command Command
		want    string
	}{
		{"a node starts with another file", Create(with(other, "x")), ""},
		{"a node starts with the same file", Create(with(bare, "a")), "a"},
		{"a later node does", Create(with(bare, "b")), "a"},
		{"the file is applied", Apply(with(bare, "c"), 1), "c"},
		{"an older program applies it", Apply(bare, 1), "c"},
	} {
		s, _ = do(t, s, step.command)
		if p, _ := s.Pipeline("p"); p.Basis != step.want || p.Version != 1 || s.Hash() != hash {
			t.Errorf("%s: got basis %q, version %d and hash %s, want %q, 1 and %s", step.name, p.Basis, p.Version, s.Hash(), step.want, hash)
		}
	}
	s, _ = do(t, s, Apply(other, 1))
	if p, _ := s.Pipeline("p"); p.Basis != "" {
		t.Errorf("an older program has changed the pipeline, and the basis %q stays", p.Basis)
	}
}
