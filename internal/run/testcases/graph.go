package testcases

// "weir test" runs the test cases that a user has written for a pipeline. A case gives input to some roles, and lists the
// output that it expects at roles or ports. It may replace a program or an HTTP endpoint with a mock, which gives fixed
// replies.
//
// This file builds the graph that a test case runs, and rejects cases that do not match the pipeline. It performs no
// I/O.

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

// testGraph is the pipeline that one test case runs. It consists of the subgraph that is reachable from the inputs of
// the case, plus a tap for each input and a sink for each role or port whose output is checked.
type testGraph struct {
	plan.Subgraph            // provides Pipeline, the graph to run, and Reached, the set of roles that receive records
	fullPlan      *plan.Plan // plan of the entire, unmodified file
	file          *pipefile.File
	testCase      Case

	inputsByTap  map[string]Input // keyed by the name of the tap that reads the input
	expectations []expectation
}

// expectation binds an Expect of the case to the sink that collects the records to check.
type expectation struct {
	Expect          // as written in the test file; its field Place names the ROLE or ROLE.PORT to check
	sink     string // "" if no input reaches the role or port
	ordered  bool   // the pipeline guarantees that the lines from each source arrive here in order
	implicit bool   // added for a dead-letter port that the case does not mention, which must stay empty
}

func newTestGraph(f *pipefile.File, c Case) (*testGraph, error) {
	g := &testGraph{fullPlan: plan.New(f, plan.RunMode{}), file: f, testCase: c, inputsByTap: make(map[string]Input)}
	var inputRoles []string
	for _, in := range c.Inputs {
		r, err := g.lookupRole(in.Pos, in.Role)
		if err != nil {
			return nil, err
		}
		if r.Merge != nil {
			return nil, errorAt(in.Pos, "role %s merges the parts of one record: give the input to its fork", in.Role)
		}
		inputRoles = append(inputRoles, in.Role)
	}
	g.Subgraph = g.fullPlan.SubgraphFrom(inputRoles...)
	for _, in := range c.Inputs {
		g.addInput(in)
	}
	for _, e := range c.Expects {
		if err := g.addExpectation(e); err != nil {
			return nil, err
		}
	}
	if !slices.ContainsFunc(g.expectations, func(e expectation) bool { return e.sink != "" }) {
		return nil, errorAt(c.Expects[0].Pos, "no input of the case reaches %s, so it checks nothing: give input to a role upstream", c.Expects[0].Place)
	}
	if err := g.checkMocks(); err != nil {
		return nil, err
	}
	if err := g.expectNoDeadLetters(); err != nil {
		return nil, err
	}
	slices.SortFunc(g.Pipeline.Roles, func(a, b topology.Role) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(g.Pipeline.Keys, func(a, b topology.EdgeKey) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	if problems, ok := errors.AsType[topology.Problems](g.Pipeline.Validate()); ok {
		return nil, errorAt(c.Pos, "the pipeline cannot run with the inputs and expectations of this case: %s", problems[0].Text)
	}
	return g, nil
}

// lookupRole returns the role that a case refers to at pos, a position in the test file. The plan splits each aggregate
// into two roles, of which the second (KindTotal) combines the partial results of the first. The user has not declared
// that role, so a case cannot refer to it.
func (g *testGraph) lookupRole(pos configkey.Pos, name string) (pipefile.Role, error) {
	r, ok := g.file.Roles[name]
	if !ok || g.fullPlan.Kind(name) == plan.KindTotal {
		graph, _ := g.fullPlan.DeclaredGraph()
		return r, errorAt(pos, "the pipeline has no role %q: it has %s", name, strings.Join(graph.Roles(), ", "))
	}
	return r, nil
}

// addRole adds r under a generated name that the file does not use, and returns that name.
func (g *testGraph) addRole(r topology.Role) string {
	r.Name = fmt.Sprintf("test-%d", len(g.Pipeline.Roles))
	for g.file.Roles[r.Name].Kind() != "" { // Kind is "" unless the file has a role of that name.
		r.Name += "x"
	}
	g.Pipeline.Roles = append(g.Pipeline.Roles, r)
	return r.Name
}

// addInput connects an input of the case. An input for a tap replaces that tap. For any other role, addInput adds a
// tap and an edge with the same framing and key as the role's first incoming edge.
func (g *testGraph) addInput(in Input) {
	if g.file.Roles[in.Role].Tap != nil {
		g.inputsByTap[in.Role] = in
		return
	}
	// InjectedInput describes the input that the role normally receives: its framing, and its routing key, if any.
	framing, key, keyed := g.fullPlan.InjectedInput(in.Role)
	tap := g.addRole(topology.Role{Kind: topology.KindTap, Records: framing})
	g.inputsByTap[tap] = in
	edge := topology.Edge{From: tap, To: in.Role}
	g.Pipeline.Graph.Edges = append(g.Pipeline.Graph.Edges, edge)
	if keyed {
		g.Pipeline.Keys = append(g.Pipeline.Keys, topology.EdgeKey{Edge: edge, Key: key})
	}
}

// addExpectation validates e, and connects it to a sink that collects the output of its role or port.
func (g *testGraph) addExpectation(e Expect) error {
	name, port, hasPort := strings.Cut(e.Place, ".")
	r, err := g.lookupRole(e.Pos, name)
	if err != nil {
		return err
	}
	if ports := g.fullPlan.Ports(name); hasPort && !slices.Contains(ports, port) {
		return errorAt(e.Pos, "role %s has no port %q: it has %s", name, port, cmp.Or(strings.Join(ports, ", "), "none"))
	}
	// A merge can never complete if the case's inputs reach only some of its branches. Starved is the set of such merges.
	// Nothing can be expected at them or downstream of them.
	for _, merge := range slices.Sorted(maps.Keys(g.Starved)) {
		if name == merge || g.fullPlan.Downstream(merge)[name] {
			return errorAt(e.Pos, "%s needs the merge %s, and an input reaches only some of its branches: give that to the fork", e.Place, merge)
		}
	}
	if !hasPort {
		// The plan splits an aggregate into two roles, and its output comes from the second, which StateOwner returns. For any
		// other role, StateOwner returns the name unchanged.
		name = g.fullPlan.StateOwner(name)
	}
	exp := expectation{Expect: e, ordered: g.fullPlan.PreservesOrder(name)}
	switch {
	case !g.Reached[name]:
	case r.Sink != nil:
		exp.sink = name
	// With "send: split", each record goes to only one edge. An added edge would take records away from the existing ones.
	case g.fullPlan.SplitsAtPort(name, port):
		return errorAt(e.Pos, "role %s has send: split, so no edge has all its records: expect them at the roles downstream", name)
	default:
		exp.sink = g.addSink(name, port)
	}
	g.expectations = append(g.expectations, exp)
	return nil
}

// addSink adds a sink that receives a copy of the records on a role's port, and returns the sink's name.
func (g *testGraph) addSink(role, port string) string {
	sink := g.addRole(topology.Role{Kind: topology.KindSink})
	g.Pipeline.Graph.Edges = append(g.Pipeline.Graph.Edges, topology.Edge{From: role, Port: port, To: sink})
	return sink
}

// expectNoDeadLetters adds the expectation that each dead-letter port stays empty, unless the case has its own
// expectation at that port or downstream of it.
func (g *testGraph) expectNoDeadLetters() error {
	for _, role := range g.file.Pipeline.Graph.Roles() {
		if !g.Emits(role) || g.fullPlan.Ports(role) == nil { // The role sends nothing in this case, or has no ports.
			continue
		}
		deadPort := role + "." + topology.PortDead
		// seenAt is the set of roles and ports at which an expectation would see this role's dead letters.
		seenAt := g.fullPlan.DownstreamOfPort(role, topology.PortDead)
		seenAt[deadPort] = true
		if slices.ContainsFunc(g.testCase.Expects, func(e Expect) bool { return seenAt[e.Place] }) {
			continue
		}
		if g.fullPlan.SplitsAtPort(role, topology.PortDead) {
			return errorAt(g.testCase.Pos, "role %s has send: split, so its dead letters show only downstream of %s: add an expectation there", role, deadPort)
		}
		g.expectations = append(g.expectations, expectation{Expect: Expect{Pos: g.testCase.Pos, Place: deadPort},
			sink: g.addSink(role, topology.PortDead), implicit: true})
	}
	return nil
}

// checkMocks checks that each mock is valid for its role, and that each endpoint which the case reaches has a mock.
func (g *testGraph) checkMocks() error {
	for _, name := range slices.Sorted(maps.Keys(g.testCase.Mocks)) {
		pos := g.testCase.Mocks[name].Pos
		r, err := g.lookupRole(pos, name)
		if err != nil {
			return err
		}
		// A mock can replace an HTTP endpoint, a program, or a step that runs a user's Go function (Func).
		if r.HTTP == nil && r.Sh == "" && len(r.Exec) == 0 && g.fullPlan.Traits(name).Step.Func == "" {
			return errorAt(pos, "role %s is neither an endpoint nor a program, so it cannot have a mock: steps are real, and taps and sinks are replaced anyway", name)
		}
		if problem := validateMockFailure(g.file.Roles[name], g.testCase.Mocks[name]); problem != "" {
			return errorAt(pos, "the mock of %s %s", name, problem)
		}
	}
	for _, name := range g.file.Pipeline.Graph.Roles() {
		if _, mocked := g.testCase.Mocks[name]; g.Emits(name) && g.file.Roles[name].HTTP != nil && !mocked {
			return errorAt(g.testCase.Pos, "role %s is an endpoint, and a test opens no connection: add mock: {%[1]s: {reply: 'TEXT'}} to the case", name)
		}
	}
	return nil
}
