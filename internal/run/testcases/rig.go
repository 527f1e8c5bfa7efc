package testcases

// This file makes the graph that a case runs, and refuses a case that does not fit the pipeline. It is pure.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/topology"
)

// A rig is the part of a pipeline that the inputs of a case reach, with a tap for each input and a sink for each place that is watched.
type rig struct {
	plan.Subgraph
	whole *plan.Plan // of the file as the user has it
	file  *pipefile.File
	c     Case

	taps    map[string]Input // by the tap that reads it
	watches []watch
}

// A watch is an expectation, and the sink whose records it is about.
type watch struct {
	Expect
	sink    string // "" = no input reaches the place
	ordered bool   // The pipeline promises the order of the lines of each source.
	implied bool   // The case does not name this port dead, so nothing may leave by it.
}

func newRig(f *pipefile.File, c Case) (*rig, error) {
	g := &rig{whole: plan.New(f, plan.RunMode{}), file: f, c: c, taps: make(map[string]Input)}
	var entries []string
	for _, in := range c.Inputs {
		r, err := g.role(in.Pos, in.Role)
		if err != nil {
			return nil, err
		}
		if r.Merge != nil {
			return nil, refuse(in.Pos, "role %s merges the parts of one record: give the input to its fork", in.Role)
		}
		entries = append(entries, in.Role)
	}
	g.Subgraph = g.whole.SubgraphFrom(entries...)
	for _, in := range c.Inputs {
		g.addInput(in)
	}
	for _, e := range c.Expects {
		if err := g.addWatch(e); err != nil {
			return nil, err
		}
	}
	if !slices.ContainsFunc(g.watches, func(w watch) bool { return w.sink != "" }) {
		return nil, refuse(c.Expects[0].Pos, "no input of the case reaches %s, so it checks nothing: give input to a role upstream", c.Expects[0].Place)
	}
	if err := cmp.Or(g.checkMocks(), g.watchDeadLetters()); err != nil {
		return nil, err
	}
	slices.SortFunc(g.Pipeline.Roles, func(a, b topology.Role) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(g.Pipeline.Keys, func(a, b topology.EdgeKey) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	if problems, ok := errors.AsType[topology.Problems](g.Pipeline.Validate()); ok {
		return nil, refuse(c.Pos, "the pipeline cannot run with the inputs and expectations of this case: %s", problems[0].Text)
	}
	return g, nil
}

// role returns a role that a case names.
func (g *rig) role(at configkey.Pos, name string) (pipefile.Role, error) {
	r, ok := g.file.Roles[name]
	if !ok || g.whole.Kind(name) == plan.KindTotal {
		graph, _ := g.whole.DeclaredGraph()
		return r, refuse(at, "the pipeline has no role %q: it has %s", name, strings.Join(graph.Roles(), ", "))
	}
	return r, nil
}

// addRole adds a role under a name that the file does not have, and returns that.
func (g *rig) addRole(r topology.Role) string {
	r.Name = fmt.Sprintf("test-%d", len(g.Pipeline.Roles))
	for g.file.Roles[r.Name].Kind() != "" {
		r.Name += "x"
	}
	g.Pipeline.Roles = append(g.Pipeline.Roles, r)
	return r.Name
}

// addInput gives a role that is no tap one more edge, which has the cut and the key of its first.
func (g *rig) addInput(in Input) {
	if g.file.Roles[in.Role].Tap != nil {
		g.taps[in.Role] = in
		return
	}
	records, key, keyed := g.whole.InjectedInput(in.Role)
	tap := g.addRole(topology.Role{Kind: topology.KindTap, Records: records})
	g.taps[tap] = in
	edge := topology.Edge{From: tap, To: in.Role}
	g.Pipeline.Graph.Edges = append(g.Pipeline.Graph.Edges, edge)
	if keyed {
		g.Pipeline.Keys = append(g.Pipeline.Keys, topology.EdgeKey{Edge: edge, Key: key})
	}
}

func (g *rig) addWatch(e Expect) error {
	name, port, hasPort := strings.Cut(e.Place, ".")
	r, err := g.role(e.Pos, name)
	if err != nil {
		return err
	}
	if ports := g.whole.Ports(name); hasPort && !slices.Contains(ports, port) {
		return refuse(e.Pos, "role %s has no port %q: it has %s", name, port, cmp.Or(strings.Join(ports, ", "), "none"))
	}
	for _, merge := range slices.Sorted(maps.Keys(g.Starved)) {
		if name == merge || g.whole.Downstream(merge)[name] {
			return refuse(e.Pos, "%s needs the merge %s, and an input reaches only some of its branches: give that to the fork", e.Place, merge)
		}
	}
	if !hasPort {
		name = g.whole.StateOwner(name)
	}
	w := watch{Expect: e, ordered: g.whole.PreservesOrder(name)}
	switch {
	case !g.Reached[name]:
	case r.Sink != nil:
		w.sink = name
	case g.whole.SplitsAtPort(name, port):
		return refuse(e.Pos, "role %s has send: split, so no edge has all its records: expect them at the roles downstream", name)
	default:
		w.sink = g.addSink(name, port)
	}
	g.watches = append(g.watches, w)
	return nil
}

// addSink adds a sink that gets a copy of what leaves by a port.
func (g *rig) addSink(role, port string) string {
	sink := g.addRole(topology.Role{Kind: topology.KindSink})
	g.Pipeline.Graph.Edges = append(g.Pipeline.Graph.Edges, topology.Edge{From: role, Port: port, To: sink})
	return sink
}

// watchDeadLetters expects nothing at each port dead, unless the case has an expectation there or downstream of it.
func (g *rig) watchDeadLetters() error {
	for _, role := range g.file.Pipeline.Graph.Roles() {
		if !g.Emits(role) || g.whole.Ports(role) == nil {
			continue
		}
		place := role + "." + topology.PortDead
		covering := g.whole.DownstreamOfPort(role, topology.PortDead)
		covering[place] = true
		if slices.ContainsFunc(g.c.Expects, func(e Expect) bool { return covering[e.Place] }) {
			continue
		}
		if g.whole.SplitsAtPort(role, topology.PortDead) {
			return refuse(g.c.Pos, "role %s has send: split, so its dead letters show only downstream of %s: add an expectation there", role, place)
		}
		g.watches = append(g.watches, watch{Expect: Expect{Pos: g.c.Pos, Place: place}, sink: g.addSink(role, topology.PortDead), implied: true})
	}
	return nil
}

func (g *rig) checkMocks() error {
	for _, name := range slices.Sorted(maps.Keys(g.c.Mocks)) {
		at := g.c.Mocks[name].Pos
		r, err := g.role(at, name)
		if err != nil {
			return err
		}
		if r.HTTP == nil && r.Sh == "" && len(r.Exec) == 0 && g.whole.StepTraits(name).Func == "" {
			return refuse(at, "role %s is no endpoint and no program, so it cannot have a mock: steps are real, and taps and sinks are replaced anyway", name)
		}
		if why := checkFailure(g.file.Roles[name], g.c.Mocks[name]); why != "" {
			return refuse(at, "the mock of %s %s", name, why)
		}
	}
	for _, name := range g.file.Pipeline.Graph.Roles() {
		if _, mocked := g.c.Mocks[name]; g.Emits(name) && g.file.Roles[name].HTTP != nil && !mocked {
			return refuse(g.c.Pos, "role %s is an endpoint, and a test opens no connection: add mock: {%[1]s: {reply: 'TEXT'}} to the case", name)
		}
	}
	return nil
}
