package plan

// Branches that meet again before a role that needs an order. That role gets all that became of a record on one branch before it gets
// that of the next branch. So a record must be a single line where it forks.

import (
	"fmt"
	"maps"
	"slices"

	"weir/topology"
)

// A rejoin is a fork whose branches meet again before an ordered role.
type rejoin struct {
	fork, ordered string
	by            forking
}

// forking is how records come to differ in their branches.
type forking int

const (
	byPorts   forking = iota // Each branch begins at a port of its own.
	byCopies                 // Several branches get the same record.
	byLetters                // One branch begins at the port dead.
)

func (j rejoin) String() string {
	return fmt.Sprintf("the branches of role %s meet again before role %s, which needs an order", j.fork, j.ordered)
}

// findRejoins fills in rejoins and cutsFor. forkedWindow sees to live windows, since only some of their inputs need an order.
func (p *Plan) findRejoins() {
	for _, name := range p.names {
		if !p.ordered(name) || p.of(name).live() {
			continue
		}
		above := p.index.Upstream(p.reads, name)
		leads := func(e topology.Edge) bool { return e.To == name || above[e.To] && !p.reads(e.To) }
		unmerged := p.index.Upstream(func(role string) bool { return p.reads(role) || p.of(role).Merge != nil }, name)
		for _, fork := range slices.Sorted(maps.Keys(unmerged)) {
			for _, by := range p.forkings(fork, leads) {
				p.rejoins = append(p.rejoins, rejoin{fork, name, by})
			}
		}
	}
	p.cutsFor = make(map[string]rejoin)
	for _, j := range p.rejoins {
		for _, role := range p.cutters(j) {
			if first, found := p.cutsFor[role]; !found || first.by == byLetters {
				p.cutsFor[role] = j
			}
		}
	}
}

// ordered reports whether a role needs an order. Of the roles around a shipped one, only the log's pipeline says so.
func (p *Plan) ordered(name string) bool {
	logged, _ := p.file.Pipeline.Role(name)
	return p.of(name).Order || logged.Gather == topology.GatherOrder
}

// forkings returns how a role forks into those of its edges that pass a test. With send: split, the edges of a port are one branch.
// The port dead does not count where lines would cost a process each, nor where letters leave before all else, as in a step with state.
func (p *Plan) forkings(name string, passes func(topology.Edge) bool) (all []forking) {
	r := p.of(name)
	edges := make(map[string]int) // by port
	letters, copies := false, false
	for _, e := range p.index.Out(name) {
		switch {
		case !passes(e):
		case carriesResults(e):
			edges[e.Port]++
			copies = copies || edges[e.Port] > 1 && r.Send != topology.SendSplit
		case e.Port == topology.PortDead:
			letters = !p.reads(name) && r.Mode != topology.KindEach
		}
	}
	if len(edges) > 1 {
		all = append(all, byPorts)
	}
	if copies {
		all = append(all, byCopies)
	}
	if letters && len(edges) > 0 {
		all = append(all, byLetters)
	}
	return all
}

// cutters returns the roles that must emit lines for a rejoin: the fork itself if it can cut, and else the nearest such roles upstream.
func (p *Plan) cutters(j rejoin) []string {
	cuts := func(name string) bool { return p.reads(name) || p.of(name).cutsOutput() && p.of(name).step.Func == "" }
	switch {
	case j.by == byPorts && p.Kind(j.fork) == KindOperator: // It ends a record wherever the port changes.
		return nil
	case j.by != byLetters && cuts(j.fork):
		return []string{j.fork}
	}
	above := slices.Collect(maps.Keys(p.index.Upstream(cuts, j.fork)))
	return slices.DeleteFunc(above, func(name string) bool { return !cuts(name) })
}

// cutterAbove returns the first role upstream of one that emits lines only for a rejoin; "" = none.
func (p *Plan) cutterAbove(name string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.firstLocked(name, question{"rejoined", true}, func(from string) bool {
		_, needed := p.cutsFor[from]
		return needed && p.of(from).Records == Lines && p.of(from).AnyRecords
	})
}

// interleaves reports whether a step must emit in the order of its lines, and not port by port.
func (p *Plan) interleaves(name string) bool {
	forks := slices.ContainsFunc(p.rejoins, func(j rejoin) bool { return j.fork == name && j.by == byPorts })
	return forks && (p.Kind(name) == KindOperator || p.of(name).Records == Lines)
}

// linesFor says why blocks of a role would lose an order; "": they would not. That dead letters come last in their block is no loss.
func (p *Plan) linesFor(name string) string {
	j, needed := p.cutsFor[name]
	if !needed || j.by == byLetters || !p.reads(name) && !slices.Contains(p.gets(name), Blocks) {
		return ""
	}
	return p.asWritten(j.String())
}

// lintRejoin refuses blocks where a rejoin needs lines.
func (p *Plan) lintRejoin(name string) []string {
	if why := p.linesFor(name); why != "" && p.of(name).Records == Blocks {
		return []string{fmt.Sprintf("has records: block, but %s, so each block would arrive branch by branch: set records: line", why)}
	}
	return nil
}

// lintBypass warns where some lines of a role reach an ordered role through a step with state, and others pass that step by. The
// step stores its lines and numbers them anew, so there is no order between the two.
func (p *Plan) lintBypass(name string) []string {
	if !p.of(name).Order || p.of(name).live() {
		return nil
	}
	sources := slices.Sorted(maps.Keys(p.index.Upstream(p.reads, name)))
	sources = slices.DeleteFunc(sources, func(role string) bool { return !p.reads(role) })
	for _, step := range sources {
		if !p.of(step).step.Stateful {
			continue
		}
		above := p.index.Upstream(p.makesLines, step)
		for _, other := range sources {
			if other != step && (above[other] || p.of(other).step.Stateful && p.sharesSource(step, other)) {
				return []string{fmt.Sprintf("needs an order, but there is none between the lines that pass role %s and those that take "+
					"another branch: move role %[1]s before the fork, or to where the branches have met", step)}
			}
		}
	}
	return nil
}

// sharesSource reports whether two roles get the lines of one tap or whole role.
func (p *Plan) sharesSource(a, b string) bool {
	above := p.index.Upstream(p.makesLines, b)
	for role := range p.index.Upstream(p.makesLines, a) {
		if above[role] {
			return true
		}
	}
	return false
}

// WithOriginalFraming returns the plan in which each role that may cut either way cuts as it has begun. Its records then keep their IDs. Taps
// and whole roles have positions, which hold for one cut only. So they keep theirs always, and steps only with records in flight.
func (p *Plan) WithOriginalFraming(begun map[string]string, inFlight bool) *Plan {
	f := p.file.Clone()
	for i, logged := range f.Pipeline.Roles {
		if was := begun[logged.Name]; logged.AnyRecords && (was == Lines || was == Blocks) && (inFlight || p.reads(logged.Name)) {
			r := f.Roles[logged.Name]
			r.Records = was
			f.Roles[logged.Name] = r
			f.Pipeline.Roles[i].Records = was
		}
	}
	return analyse(f, p.way)
}
