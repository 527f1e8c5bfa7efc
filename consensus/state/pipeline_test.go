package state

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"weir/topology"
)

// parsePipeline returns a pipeline named p with the given graph. Roles that are not in kinds are programs.
func parsePipeline(t *testing.T, graph string, kinds map[string]topology.Kind) topology.Pipeline {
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
	return Pipeline{Leaving: Leaving{Roles: rs}}.WithDraining().Roles
}

var tapAndSink = map[string]topology.Kind{"tap": topology.KindTap, "sink": topology.KindSink}

// tryApply applies a command, and returns the new State and the text of the rejection, or "".
func tryApply(t *testing.T, s *State, c Command) (*State, string) {
	t.Helper()
	b, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	next, rejection, err := Next(s, &Entry{Index: s.Index + 1, Term: 1, Command: b})
	if err != nil {
		t.Fatal(err)
	}
	if rejection != nil {
		return next, rejection.Error()
	}
	return next, ""
}

// mustApply applies a command, and fails the test if it is rejected.
func mustApply(t *testing.T, s *State, c Command) *State {
	t.Helper()
	next, rejection := tryApply(t, s, c)
	if rejection != "" {
		t.Fatal(rejection)
	}
	return next
}

// formatGraph returns the pipeline's edges as text, followed by each draining edge and role after a slash.
func formatGraph(p Pipeline) string {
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
	before := mustApply(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap", "a"}}))
	before = mustApply(t, before, Apply(parsePipeline(t, "tap -> a -> sink", tapAndSink), 0))
	aAsSink := map[string]topology.Kind{"tap": topology.KindTap, "sink": topology.KindSink, "a": topology.KindSink}
	large := parsePipeline(t, "tap -> a -> sink", tapAndSink)
	large.RecordMax = 4 << 20
	keyed := parsePipeline(t, "tap -> a -> sink", tapAndSink)
	keyed.Keys = []topology.EdgeKey{{Edge: keyed.Graph.Edges[0], Key: topology.Key{Kind: topology.KeyLine}}}
	lossy := parsePipeline(t, "tap -> a -> sink", tapAndSink)
	lossy.Lossy = []topology.EdgeLossy{{Edge: lossy.Graph.Edges[0], DropPolicy: topology.LossyNewest}}
	moreNodes := parsePipeline(t, "tap -> a -> sink", tapAndSink)
	moreNodes.Roles[0].Nodes = 2 // only roles with `mode: whole` set Nodes
	const hint = "stop the nodes that serve the pipeline, apply, and start them again"
	for name, tt := range map[string]struct {
		p         topology.Pipeline
		at        uint64
		version   uint64
		want      string
		rejection string
	}{
		"the same":         {parsePipeline(t, "tap -> a -> sink", tapAndSink), 1, 1, "tap -> a -> sink", ""},
		"the same, later":  {parsePipeline(t, "tap -> a -> sink", tapAndSink), 0, 1, "tap -> a -> sink", ""},
		"in another order": {parsePipeline(t, "a -> sink\ntap -> a", tapAndSink), 1, 1, "tap -> a -> sink", ""},
		"a role more": {parsePipeline(t, "tap -> a -> sink\ntap -> b -> sink", tapAndSink), 1, 2,
			"tap -> a -> sink; tap -> b -> sink", ""},
		"another role": {parsePipeline(t, "tap -> b -> sink", tapAndSink), 1, 2, "tap -> b -> sink / tap -> a / a -> sink / a", ""},
		"an edge less": {parsePipeline(t, "tap -> sink", tapAndSink), 1, 2, "tap -> sink / tap -> a / a -> sink / a", ""},
		"changed meanwhile": {parsePipeline(t, "tap -> sink", tapAndSink), 7, 1, "tap -> a -> sink",
			"pipeline p was changed meanwhile: it is at version 1, not 7 as planned; check it again with weir plan"},
		"a role turned": {parsePipeline(t, "tap -> a, sink", aAsSink), 1, 1, "tap -> a -> sink",
			"pipeline p: role a cannot change from each to sink while it runs, since its records in flight could be lost: give it another name, or " + hint},
		"larger records": {large, 1, 1, "tap -> a -> sink",
			"pipeline p: record-max cannot change while it runs, since nodes with the old limit could reject records in flight: " + hint},
		"a key for an edge": {keyed, 1, 1, "tap -> a -> sink",
			"pipeline p: the key of tap -> a cannot change while it runs, since the lines of one key could go to two nodes: " + hint},
		"an edge that turns lossy": {lossy, 1, 1, "tap -> a -> sink",
			"pipeline p: whether tap -> a is lossy cannot change while it runs, since its records in flight could be lost: " + hint},
		"more nodes for a whole role": {moreNodes, 1, 1, "tap -> a -> sink",
			"pipeline p: role a cannot have 2 instead of 0 nodes while it runs, since keys would move without their earlier lines: " + hint},
		"only in the middle": {parsePipeline(t, "tap -> b -> a -> sink", tapAndSink), 1, 2, "tap -> b -> a -> sink / tap -> a", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s, rejection := tryApply(t, before, Apply(tt.p, tt.at))
			p, _ := s.Pipeline("p")
			if rejection != tt.rejection {
				t.Errorf("refused with %q, want %q", rejection, tt.rejection)
			}
			_, err := before.Revise(tt.p)
			if _, unsafe := err.(UnsafeError); unsafe != strings.HasSuffix(tt.rejection, hint) {
				t.Errorf("Revise returns the %T %[1]v", err)
			}
			if got := formatGraph(p); got != tt.want || p.Version != tt.version {
				t.Errorf("version %d: %s\nwant %d: %s", p.Version, got, tt.version, tt.want)
			}
			if changed := p.Version > 1; (s.Epoch > before.Epoch) != changed {
				t.Errorf("epoch %d after %d", s.Epoch, before.Epoch)
			}
			again, rejection := tryApply(t, s, Apply(tt.p, tt.at))
			if rejection != tt.rejection || !cmp.Equal(again.Pipelines, s.Pipelines) {
				t.Errorf("applied twice: %q, %s", rejection, cmp.Diff(s.Pipelines, again.Pipelines))
			}
		})
	}
	if p, _ := before.Pipeline("p"); p.Version != 1 || formatGraph(p) != "tap -> a -> sink" {
		t.Errorf("a published state has changed: version %d, %s", p.Version, formatGraph(p))
	}
}

// New edges must not form a cycle with draining ones, because the records in the cycle would wait for each other.
func TestReviseRejectsCycleWithDrainingEdges(t *testing.T) {
	s := mustApply(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
	s = mustApply(t, s, Apply(parsePipeline(t, "tap -> a -> b -> sink", tapAndSink), 0))
	reversed := parsePipeline(t, "tap -> b -> a -> sink", tapAndSink)
	_, rejection := tryApply(t, s, Apply(reversed, 1))
	if !strings.Contains(rejection, "apply a file without the new ones first (the graph has a cycle: ") {
		t.Errorf("refused with %q", rejection)
	}
	s = mustApply(t, s, Apply(parsePipeline(t, "tap -> a -> sink\ntap -> b -> sink", tapAndSink), 1))
	s = mustApply(t, s, Settle("p", 1)) // names an earlier version, and has no effect
	if _, rejection = tryApply(t, s, Apply(reversed, 2)); rejection == "" {
		t.Error("the loop is allowed while the first change leaves")
	}
	s = mustApply(t, s, Settle("p", 2))
	s = mustApply(t, s, Apply(reversed, 2))
	if p, _ := s.Pipeline("p"); p.Version != 3 || formatGraph(p) != "tap -> b -> a -> sink / tap -> a / b -> sink" {
		t.Errorf("version %d: %s", p.Version, formatGraph(p))
	}
}

// A removed role drains until Settle, and can be added back in the meantime.
func TestRemovedRolesDrain(t *testing.T) {
	s := mustApply(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"p/tap"}}))
	both := parsePipeline(t, "tap -> a, b -> sink", tapAndSink)
	s = mustApply(t, s, Create(both))
	s = mustApply(t, s, Apply(parsePipeline(t, "tap -> a -> sink", tapAndSink), 1))
	p, _ := s.Pipeline("p")
	in, out := topology.Edge{From: "tap", To: "b"}, topology.Edge{From: "b", To: "sink"}
	if !p.IsLeaving("b") || !p.Closed(in) || p.Closed(out) || p.IsLeaving("a") {
		t.Errorf("role b leaves %v, closed %v and %v: it hands on what it has", p.IsLeaving("b"), p.Closed(in), p.Closed(out))
	}
	restored := mustApply(t, s, Apply(both, 2))
	if p, _ := restored.Pipeline("p"); !p.Leaving.IsZero() || p.Version != 3 {
		t.Errorf("back again: version %d, %s", p.Version, formatGraph(p))
	}
	settled := mustApply(t, s, Settle("p", 2))
	if p, _ := settled.Pipeline("p"); !p.Leaving.IsZero() || settled.Epoch != s.Epoch+1 || len(p.WithDraining().Roles) != 3 {
		t.Errorf("settled: %s, epoch %d after %d", formatGraph(p), settled.Epoch, s.Epoch)
	}
	unserved := mustApply(t, s, Evict(true, "n1"))
	unserved = mustApply(t, unserved, Apply(parsePipeline(t, "tap -> sink", tapAndSink), 2))
	if p, _ := unserved.Pipeline("p"); !p.Leaving.IsZero() {
		t.Errorf("nobody serves it, and yet %s", formatGraph(p))
	}
}

// A removed pipeline that nodes still serve remains until Settle. Only then can its name be used again.
func TestRemove(t *testing.T) {
	p := parsePipeline(t, "tap -> a -> sink", tapAndSink)
	s := mustApply(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"p/tap"}}))
	s = mustApply(t, s, Create(p))
	for _, c := range []Command{Remove("q", 1), Remove("p", 2)} {
		if _, rejection := tryApply(t, s, c); rejection == "" {
			t.Errorf("%s was removed at version %d", c.Name, c.At)
		}
	}
	removed := mustApply(t, s, Remove("p", 1))
	removed = mustApply(t, removed, Remove("p", 1)) // a duplicate
	draining, _ := removed.Pipeline("p")
	closed := draining.Closed(topology.Edge{From: "tap", To: "a"})
	if !draining.IsEnding() || !draining.IsLeaving("tap") || !draining.IsLeaving("sink") || closed || removed.Epoch != s.Epoch+1 {
		t.Errorf("while it ends: %+v, epoch %d after %d", draining, removed.Epoch, s.Epoch)
	}
	if _, rejection := tryApply(t, removed, Apply(p, 1)); !strings.Contains(rejection, "pipeline p is being removed") {
		t.Errorf("applied while it ends: %q", rejection)
	}
	for name, after := range map[string]*State{
		"settled":         mustApply(t, removed, Settle("p", 1)),
		"nobody's":        mustApply(t, mustApply(t, s, Evict(true, "n1")), Remove("p", 1)),
		"one that failed": mustApply(t, mustApply(t, s, Fail("p", "why", 1)), Remove("p", 1)),
	} {
		if _, exists := after.Pipeline("p"); exists {
			t.Errorf("%s: it stays", name)
		}
	}
}

func TestPause(t *testing.T) {
	s := mustApply(t, &State{}, Create(parsePipeline(t, "tap -> a, b -> sink", tapAndSink)))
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
		s = mustApply(t, s, Pause("p", tt.role, tt.on, s.Index))
		if got := paused(s); got != tt.want {
			t.Errorf("pause %q %v: %q, want %q", tt.role, tt.on, got, tt.want)
		}
	}
	if s.Epoch != epoch {
		t.Error("a pause is no change of graph or roster")
	}
	for _, c := range []Command{Pause("q", "", true, s.Index), Pause("p", "c", true, s.Index)} {
		if _, rejection := tryApply(t, s, c); rejection == "" {
			t.Errorf("%s/%s was paused", c.Name, c.Role)
		}
	}
	s = mustApply(t, s, Pause("p", "b", true, s.Index))
	s = mustApply(t, s, Pause("p", "a", true, s.Index))
	s = mustApply(t, s, Apply(parsePipeline(t, "tap -> a -> sink", tapAndSink), 1))
	if got := paused(s); got != "a " {
		t.Errorf("after a new version %q is paused, want what stays of it", got)
	}
}

// A Pause command that was created before the most recent pause or resume is rejected.
func TestStalePauseIsRejected(t *testing.T) {
	initial := mustApply(t, &State{}, Create(parsePipeline(t, "tap -> a -> sink", tapAndSink)))
	s := mustApply(t, initial, Pause("p", "", false, initial.Index)) // counts as a resume, although nothing was paused
	for _, c := range []Command{Pause("p", "", true, initial.Index), Pause("p", "a", true, initial.Index)} {
		if _, rejection := tryApply(t, s, c); !strings.Contains(rejection, "pipeline p was paused or resumed meanwhile") {
			t.Errorf("a late pause: %q", rejection)
		}
	}
	s = mustApply(t, s, Pause("p", "a", true, s.Index))
	again := mustApply(t, s, Pause("p", "a", true, initial.Index)) // a retry after a lost response
	if _, rejection := tryApply(t, again, Pause("p", "", false, s.Index)); rejection != "" {
		t.Errorf("after a second try: %s", rejection)
	}
	s = mustApply(t, s, Apply(parsePipeline(t, "tap -> a, b -> sink", tapAndSink), 1))
	if _, rejection := tryApply(t, s, Pause("p", "a", false, initial.Index)); rejection == "" {
		t.Error("a new version forgets when it was paused")
	}
	if _, rejection := tryApply(t, s, Pause("p", "a", false, 0)); rejection != "" {
		t.Errorf("an entry of an earlier program: %s", rejection)
	}
}

// A failed pipeline runs again after it is applied, even without changes.
func TestApplyAfterFailure(t *testing.T) {
	s := mustApply(t, &State{}, Create(parsePipeline(t, "tap -> sink", tapAndSink)))
	s = mustApply(t, s, Fail("p", "a bug", 65))
	s = mustApply(t, s, Apply(parsePipeline(t, "tap -> sink", tapAndSink), 1))
	if p, _ := s.Pipeline("p"); p.Failed != nil || p.Version != 2 {
		t.Errorf("version %d, failed %v", p.Version, p.Failed)
	}
}

// Draining edges keep the sequence path settings that their records need for a downstream ordered role.
func TestDrainingEdgesKeepSequencePaths(t *testing.T) {
	ordered := parsePipeline(t, "tap -> a -> b -> old", map[string]topology.Kind{"tap": topology.KindTap, "old": topology.KindSink})
	ordered.Roles[2].Assembly = topology.AssemblyOrder
	plain := parsePipeline(t, "tap -> sink", tapAndSink)
	s := mustApply(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
	s = mustApply(t, s, Apply(ordered, 0))
	s = mustApply(t, s, Apply(plain, 1))
	p, _ := s.Pipeline("p")
	for _, e := range p.WithDraining().Graph.Edges {
		want := topology.SequencePath{ForkPath: 1, For: "old"}
		if e.To == "sink" {
			want = topology.SequencePath{}
		}
		if got := p.Routes(e.From, s.Roster)[e].SequencePath; got != want {
			t.Errorf("the trail of %s is %+v, want %+v", e, got, want)
		}
	}
}

// parseWithAssemblers returns a pipeline in which the roles m and n are merges, and log and out are ordered sinks.
func parseWithAssemblers(t *testing.T, graph string) topology.Pipeline {
	p := parsePipeline(t, graph, tapAndSink)
	for i, r := range p.Roles {
		switch r.Name {
		case "m", "n":
			p.Roles[i].Kind, p.Roles[i].Assembly = topology.KindMerge, topology.AssemblyParts
		case "log", "out":
			p.Roles[i].Kind, p.Roles[i].Assembly = topology.KindSink, topology.AssemblyOrder
		}
	}
	if err := p.Validate(); err != nil {
		t.Fatalf("%s: %v", graph, err)
	}
	return p
}

// While records flow, a role that remains in the pipeline must keep feeding the same merges and ordered roles.
func TestReviseMerge(t *testing.T) {
	const hint = "or stop the nodes that serve the pipeline, apply, and start them again"
	for _, tt := range []struct{ from, to, rejection string }{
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
		s := mustApply(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
		s = mustApply(t, s, Apply(parseWithAssemblers(t, tt.from), 0))
		want := ""
		if tt.rejection != "" {
			want = "pipeline p: " + tt.rejection + ", " + hint
		}
		if next, rejection := tryApply(t, s, Apply(parseWithAssemblers(t, tt.to), 1)); rejection != want {
			t.Errorf("from %s to %s: refused with %q, want %q", tt.from, tt.to, rejection, want)
		} else if want == "" && next.Pipelines[0].Version != 2 {
			t.Errorf("from %s to %s: taken for no change", tt.from, tt.to)
		}
	}
}

// A second update arrives while the roles removed by the first are still draining.
func TestReviseMergeTwice(t *testing.T) {
	const first = "tap -> f -> a, b -> m -> sink"
	s := mustApply(t, &State{}, Admit(topology.Node{ID: "n1", Boot: 1, Roles: []string{"tap"}}))
	s = mustApply(t, s, Apply(parseWithAssemblers(t, first), 0))

	replaced := mustApply(t, s, Apply(parseWithAssemblers(t, "tap -> g -> a, b -> m -> sink"), 1))
	mustApply(t, replaced, Apply(parseWithAssemblers(t, first), 2))
	if _, rejection := tryApply(t, replaced, Apply(parseWithAssemblers(t, "tap -> f, c; f -> a, b; a, b, c -> m -> sink"), 2)); rejection == "" {
		t.Error("a fork came back as a branch, though it may hold records without a trail")
	}

	s = mustApply(t, s, Apply(parseWithAssemblers(t, "tap -> f -> c, d -> n -> sink"), 1))
	s = mustApply(t, s, Apply(parseWithAssemblers(t, "tap -> g -> c, d -> n -> sink"), 2))
	for _, e := range s.Pipelines[0].WithDraining().Graph.Out("f") {
		if closed := s.Pipelines[0].Closed(e); closed != (e.To == "a" || e.To == "b") {
			t.Errorf("%s is closed: %v", e, closed)
		}
	}
}

// Releases before 0.5.0 drop the stored plan, so it must not affect anything on which all nodes have to agree.
func TestStoredPlanDoesNotAffectVersionOrHash(t *testing.T) {
	bare := parsePipeline(t, "tap -> sink", tapAndSink)
	with := func(p topology.Pipeline, basis string) topology.Pipeline {
		p.PlanFingerprint = basis
		return p
	}
	other := parsePipeline(t, "tap -> work -> sink", tapAndSink)
	s, _ := tryApply(t, new(State), Create(bare))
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
		s, _ = tryApply(t, s, step.command)
		if p, _ := s.Pipeline("p"); p.PlanFingerprint != step.want || p.Version != 1 || s.Hash() != hash {
			t.Errorf("%s: got basis %q, version %d and hash %s, want %q, 1 and %s", step.name, p.PlanFingerprint, p.Version, s.Hash(), step.want, hash)
		}
	}
	s, _ = tryApply(t, s, Apply(other, 1))
	if p, _ := s.Pipeline("p"); p.PlanFingerprint != "" {
		t.Errorf("an older program has changed the pipeline, and the basis %q stays", p.PlanFingerprint)
	}
}
