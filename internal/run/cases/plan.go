package cases

// This file makes the graph that a case runs, and refuses a case that does not fit the pipeline. It is pure.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/keys"
	"weir/internal/connector/kinds"
	"weir/internal/step"
	"weir/node/spec"
	"weir/topology"
)

// A plan is the part of a pipeline that the inputs of a case reach, with a tap for each input and a sink for each place that is watched.
type plan struct {
	file  *spec.File // as the user has it
	index *topology.Index
	c     Case

	pipeline topology.Pipeline
	reached  map[string]bool  // the roles of the file that are in pipeline
	starved  map[string]bool  // These merges lack a branch, since an input enters after their fork. They become sinks.
	taps     map[string]Input // by the tap that reads it
	watches  []watch
}

// A watch is an expectation, and the sink whose records it is about.
type watch struct {
	Expect
	sink    string // "" = no input reaches the place
	ordered bool   // The pipeline promises the order of the lines of each source.
	implied bool   // The case does not name this port dead, so nothing may leave by it.
}

func newPlan(f *spec.File, c Case) (*plan, error) {
	p := &plan{file: f, index: f.Pipeline.Index(), c: c, starved: make(map[string]bool), taps: make(map[string]Input)}
	if err := p.reach(); err != nil {
		return nil, err
	}
	p.copyReached()
	for _, in := range c.Inputs {
		p.addInput(in)
	}
	for _, e := range c.Expects {
		if err := p.addWatch(e); err != nil {
			return nil, err
		}
	}
	if !slices.ContainsFunc(p.watches, func(w watch) bool { return w.sink != "" }) {
		return nil, refuse(c.Expects[0].Pos, "no input of the case reaches %s, so it checks nothing: give input to a role upstream", c.Expects[0].Place)
	}
	if err := cmp.Or(p.checkMocks(), p.watchDeadLetters()); err != nil {
		return nil, err
	}
	slices.SortFunc(p.pipeline.Roles, func(a, b topology.Role) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(p.pipeline.Keys, func(a, b topology.EdgeKey) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	if problems, ok := errors.AsType[topology.Problems](p.pipeline.Validate()); ok {
		return nil, refuse(c.Pos, "the pipeline cannot run with the inputs and expectations of this case: %s", problems[0].Text)
	}
	return p, nil
}

// role returns a role that a case names.
func (p *plan) role(at keys.Pos, name string) (spec.Role, error) {
	r, ok := p.file.Roles[name]
	if !ok || r.IsTotal() {
		graph, _ := p.file.Written()
		return r, refuse(at, "the pipeline has no role %q: it has %s", name, strings.Join(graph.Roles(), ", "))
	}
	return r, nil
}

// reach finds the roles that get records.
func (p *plan) reach() error {
	var entries []string
	for _, in := range p.c.Inputs {
		r, err := p.role(in.Pos, in.Role)
		if err != nil {
			return err
		}
		if r.Merge != nil {
			return refuse(in.Pos, "role %s merges the parts of one record: give the input to its fork", in.Role)
		}
		entries = append(entries, in.Role)
		downstream := p.index.Downstream(nil, in.Role)
		unfed := func(e topology.Edge) bool { return e.From != in.Role && !downstream[e.From] }
		for name := range downstream {
			if p.file.Roles[name].Merge != nil && slices.ContainsFunc(p.index.In(name), unfed) {
				p.starved[name] = true
			}
		}
	}
	p.reached = p.index.Downstream(func(role string) bool { return p.starved[role] }, entries...)
	for _, name := range entries {
		p.reached[name] = true
	}
	return nil
}

// runs reports whether a role of the file emits records in this case.
func (p *plan) runs(role string) bool {
	return p.reached[role] && !p.starved[role] && p.file.Roles[role].Sink == nil
}

// copyReached copies the roles that get records, and their edges. No edge stays lossy, since its drops would differ from run to run.
func (p *plan) copyReached() {
	whole := p.file.Pipeline
	p.pipeline = topology.Pipeline{Name: whole.Name, RecordMax: whole.RecordMax}
	for _, r := range whole.Roles {
		switch {
		case !p.reached[r.Name]:
			continue
		case p.starved[r.Name]:
			r = topology.Role{Name: r.Name, Kind: topology.KindSink}
		case r.Kind == topology.KindTap:
			r = topology.Role{Name: r.Name, Kind: r.Kind, Records: r.Records, Send: r.Send}
		}
		p.pipeline.Roles = append(p.pipeline.Roles, r)
	}
	p.pipeline.Graph.Edges = slices.DeleteFunc(slices.Clone(whole.Graph.Edges), func(e topology.Edge) bool { return !p.runs(e.From) })
	p.pipeline.Keys = slices.DeleteFunc(slices.Clone(whole.Keys), func(k topology.EdgeKey) bool { return !p.runs(k.From) })
}

// addRole adds a role under a name that the file does not have, and returns that.
func (p *plan) addRole(r topology.Role) string {
	r.Name = fmt.Sprintf("test-%d", len(p.pipeline.Roles))
	for p.file.Roles[r.Name].Kind() != "" {
		r.Name += "x"
	}
	p.pipeline.Roles = append(p.pipeline.Roles, r)
	return r.Name
}

// addInput gives a role that is no tap one more edge, which has the cut and the key of its first.
func (p *plan) addInput(in Input) {
	if p.file.Roles[in.Role].Tap != nil {
		p.taps[in.Role] = in
		return
	}
	tap := p.addRole(topology.Role{Kind: topology.KindTap, Records: recordsInto(p.file, in.Role)})
	p.taps[tap] = in
	edge := topology.Edge{From: tap, To: in.Role}
	p.pipeline.Graph.Edges = append(p.pipeline.Graph.Edges, edge)
	for _, k := range p.file.Pipeline.Keys {
		if k.Edge == p.index.In(in.Role)[0] {
			p.pipeline.Keys = append(p.pipeline.Keys, topology.EdgeKey{Edge: edge, Key: k.Key})
		}
	}
}

// recordsInto returns how the input of a role is cut: line, block or file.
func recordsInto(f *spec.File, role string) string {
	edges := f.Pipeline.Graph.In(role)
	if len(edges) == 0 {
		return f.Roles[role].Records
	}
	from := f.Roles[edges[0].From]
	if from.Kind().Reads() || from.Records == "line" {
		return from.Records
	}
	return recordsInto(f, edges[0].From)
}

func (p *plan) addWatch(e Expect) error {
	name, port, hasPort := strings.Cut(e.Place, ".")
	r, err := p.role(e.Pos, name)
	if err != nil {
		return err
	}
	if ports := p.ports(name); hasPort && !slices.Contains(ports, port) {
		return refuse(e.Pos, "role %s has no port %q: it has %s", name, port, cmp.Or(strings.Join(ports, ", "), "none"))
	}
	for _, merge := range slices.Sorted(maps.Keys(p.starved)) {
		if name == merge || p.index.Downstream(nil, merge)[name] {
			return refuse(e.Pos, "%s needs the merge %s, and an input reaches only some of its branches: give that to the fork", e.Place, merge)
		}
	}
	if !hasPort {
		name = cmp.Or(p.file.Total(name), name)
	}
	w := watch{Expect: e}
	switch in := p.index.In(name); {
	case !p.reached[name]:
	case r.Sink != nil:
		w.sink = name
		w.ordered = r.Order || kinds.OfSink(r.Sink).Bytes() && r.Nodes == 1 && len(in) == 1 && !p.keyed(name) && p.printsOnce(in[0].From)
	case p.splits(name, port):
		return refuse(e.Pos, "role %s has send: split, so no edge has all its records: expect them at the roles downstream", name)
	default:
		w.sink = p.addSink(name, port)
		w.ordered = p.printsOnce(name)
	}
	p.watches = append(p.watches, w)
	return nil
}

// ports returns the named ports of a role.
func (p *plan) ports(role string) (ports []string) {
	switch p.file.Roles[role].Kind() {
	case topology.KindTap, topology.KindSink:
		return nil
	case topology.KindWhole:
		if !p.file.Roles[role].Stateful() {
			return nil
		}
		ports = append(ports, step.KindOf(p.file.Roles[role].Step).Ports...)
	case topology.KindEach, topology.KindLine, topology.KindFrame:
		ports = append(ports, topology.PortErr)
	}
	for _, e := range p.index.Out(role) {
		if e.Port != "" {
			ports = append(ports, e.Port)
		}
	}
	return keys.Distinct(append(ports, topology.PortDead))
}

// printsOnce reports whether the output of a role is that of one run of one program, which weir passes on byte for byte.
func (p *plan) printsOnce(role string) bool {
	r := p.file.Roles[role]
	return r.Mode == topology.KindWhole && r.Step == nil && !p.keyed(role)
}

func (p *plan) keyed(role string) bool {
	return slices.ContainsFunc(p.file.Pipeline.Keys, func(k topology.EdgeKey) bool { return k.To == role })
}

// splits reports whether one more edge at a port would take records away from the others.
func (p *plan) splits(role, port string) bool {
	return p.file.Roles[role].Send == topology.SendSplit && slices.ContainsFunc(p.index.Out(role), func(e topology.Edge) bool { return e.Port == port })
}

// addSink adds a sink that gets a copy of what leaves by a port.
func (p *plan) addSink(role, port string) string {
	sink := p.addRole(topology.Role{Kind: topology.KindSink})
	p.pipeline.Graph.Edges = append(p.pipeline.Graph.Edges, topology.Edge{From: role, Port: port, To: sink})
	return sink
}

// watchDeadLetters expects nothing at each port dead, unless the case has an expectation there or downstream of it.
func (p *plan) watchDeadLetters() error {
	for _, role := range p.file.Pipeline.Graph.Roles() {
		if !p.runs(role) || p.ports(role) == nil {
			continue
		}
		place := role + "." + topology.PortDead
		covering := map[string]bool{place: true}
		for _, e := range p.index.Out(role) {
			if e.Port == topology.PortDead {
				covering[e.To] = true
				maps.Copy(covering, p.index.Downstream(nil, e.To))
			}
		}
		if slices.ContainsFunc(p.c.Expects, func(e Expect) bool { return covering[e.Place] }) {
			continue
		}
		if p.splits(role, topology.PortDead) {
			return refuse(p.c.Pos, "role %s has send: split, so its dead letters show only downstream of %s: add an expectation there", role, place)
		}
		p.watches = append(p.watches, watch{Expect: Expect{Pos: p.c.Pos, Place: place}, sink: p.addSink(role, topology.PortDead), implied: true})
	}
	return nil
}

func (p *plan) checkMocks() error {
	for _, name := range slices.Sorted(maps.Keys(p.c.Mocks)) {
		at := p.c.Mocks[name].Pos
		r, err := p.role(at, name)
		if err != nil {
			return err
		}
		if r.HTTP == nil && r.Sh == "" && len(r.Exec) == 0 && !step.KindOf(r.Step).UserCode {
			return refuse(at, "role %s is no endpoint and no program, so it cannot have a mock: steps are real, and taps and sinks are replaced anyway", name)
		}
	}
	for _, name := range p.file.Pipeline.Graph.Roles() {
		if _, mocked := p.c.Mocks[name]; p.runs(name) && p.file.Roles[name].HTTP != nil && !mocked {
			return refuse(p.c.Pos, "role %s is an endpoint, and a test opens no connection: add mock: {%[1]s: {reply: 'TEXT'}} to the case", name)
		}
	}
	return nil
}
