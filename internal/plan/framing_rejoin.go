package plan

// A rejoin is a fork in the graph whose branches meet again before an ordered role. That role sorts entire records: it
// receives all outputs of a record from one branch before any of its outputs from the next branch. If the record is a
// block of many lines, those lines therefore arrive out of order. To prevent this, records must be single lines where
// they fork. This file finds the rejoins, and the roles that must emit one record per line because of them.

import (
	"fmt"
	"maps"
	"slices"

	"weir/topology"
)

// A rejoin is a fork whose branches meet again before an ordered role.
type rejoin struct {
	forkRole, orderedRole string
	kind                  forkKind
}

// A forkKind describes how records end up on different branches.
type forkKind int

const (
	forkByPort       forkKind = iota // Each branch starts at its own port.
	forkByCopy                       // Several branches receive the same record.
	forkByDeadLetter                 // One branch starts at the port "dead", and carries dead letters.
)

func (j rejoin) String() string {
	return fmt.Sprintf("the branches of role %s meet again before role %s, which needs an order", j.forkRole, j.orderedRole)
}

// findRejoins fills in p.rejoins, and p.linesNeededFor, which maps each role that must emit single lines to the rejoin
// that requires it. It skips live windows, which are windowed aggregates over unbounded input. Only some of their inputs
// need an order, so the plan checks them separately.
func (p *Plan) findRejoins() {
	for _, name := range p.names {
		if !p.needsOrder(name) || p.role(name).isLiveWindow() {
			continue
		}
		// Search upstream as far as the record sources, where records originate: taps, whole-input roles and stateful steps.
		// The first argument of Upstream selects the roles at which the search stops.
		upstream := p.index.Upstream(p.isRecordSource, name)
		leadsToOrdered := func(e topology.Edge) bool { return e.To == name || upstream[e.To] && !p.isRecordSource(e.To) }
		// The branches of a fork upstream of a merge are already joined there, so this search also stops at merges.
		possibleForks := p.index.Upstream(func(role string) bool { return p.isRecordSource(role) || p.role(role).Merge != nil }, name)
		for _, fork := range slices.Sorted(maps.Keys(possibleForks)) {
			for _, kind := range p.forkKinds(fork, leadsToOrdered) {
				p.rejoins = append(p.rejoins, rejoin{fork, name, kind})
			}
		}
	}
	p.linesNeededFor = make(map[string]rejoin)
	for _, j := range p.rejoins {
		for _, role := range p.rolesForcedToLines(j) {
			// Keep the first rejoin of each role, but replace one through dead letters, whose order matters less.
			if first, found := p.linesNeededFor[role]; !found || first.kind == forkByDeadLetter {
				p.linesNeededFor[role] = j
			}
		}
	}
}

// needsOrder reports whether a role needs its input in the order in which the tap read it. A node that got its role from
// the cluster, and not from a file, lacks the settings of the other roles. So needsOrder also consults the role as the
// Raft log describes it.
func (p *Plan) needsOrder(name string) bool {
	roleInLog, _ := p.file.Pipeline.Role(name)
	return p.role(name).Order || roleInLog.Assembly == topology.AssemblyOrder
}

// forkKinds returns how a role forks, considering only the edges for which include returns true. With "send: split",
// each record takes only one of the edges of its port, so these count as a single branch.
//
// The port "dead" does not count as a branch in two cases. A role in "mode: each" starts a process for every record, so
// single lines would be too costly. A record source, such as a stateful step, emits its dead letters before all other
// output anyway.
func (p *Plan) forkKinds(name string, include func(topology.Edge) bool) (result []forkKind) {
	r := p.role(name)
	edgesByPort := make(map[string]int)
	forksDeadLetters, forksCopies := false, false
	for _, e := range p.index.Out(name) {
		switch {
		case !include(e):
		case IsResultEdge(e): // the edge carries regular output, and not dead letters or stderr
			edgesByPort[e.Port]++
			forksCopies = forksCopies || edgesByPort[e.Port] > 1 && r.Send != topology.SendSplit
		case e.Port == topology.PortDead:
			forksDeadLetters = !p.isRecordSource(name) && r.Mode != topology.KindEach
		}
	}
	if len(edgesByPort) > 1 {
		result = append(result, forkByPort)
	}
	if forksCopies {
		result = append(result, forkByCopy)
	}
	if forksDeadLetters && len(edgesByPort) > 0 {
		result = append(result, forkByDeadLetter)
	}
	return result
}

// rolesForcedToLines returns the roles that must emit single lines for a rejoin: the forking role itself if it can
// choose its framing, and otherwise the nearest roles upstream that can.
func (p *Plan) rolesForcedToLines(j rejoin) []string {
	choosesFraming := func(name string) bool {
		// Some built-in steps can emit either blocks or lines. A step that runs a Go function of the user (Func) cannot choose.
		return p.isRecordSource(name) || p.role(name).isFramingStep() && p.role(name).stepTraits.Func == ""
	}
	switch {
	case j.kind == forkByPort && p.Kind(j.forkRole) == KindOperator: // KindOperator is a stateful step. It already starts a new record wherever the port changes.
		return nil
	case j.kind != forkByDeadLetter && choosesFraming(j.forkRole):
		return []string{j.forkRole}
	}
	upstream := slices.Collect(maps.Keys(p.index.Upstream(choosesFraming, j.forkRole)))
	return slices.DeleteFunc(upstream, func(name string) bool { return !choosesFraming(name) })
}

// upstreamForcedToLines returns the first role upstream of a role that emits single lines only because of a rejoin, or
// "" if there is none.
func (p *Plan) upstreamForcedToLines(name string) string {
	// The search key is a name under which the result is cached, and a flag that stops the search at record sources.
	return p.firstUpstream(name, searchKey{"rejoined", true}, func(from string) bool {
		_, needed := p.linesNeededFor[from]
		return needed && p.role(from).Records == Lines && p.role(from).AnyRecords // Records is the role's framing. AnyRecords means that blocks would otherwise work too.
	})
}

// interleavesPorts reports whether a step must emit its output in line order, rather than grouped by port.
func (p *Plan) interleavesPorts(name string) bool {
	forks := slices.ContainsFunc(p.rejoins, func(j rejoin) bool { return j.forkRole == name && j.kind == forkByPort })
	return forks && (p.Kind(name) == KindOperator || p.role(name).Records == Lines)
}

// OrderLossReason explains why an ordered role downstream would get lines out of order if the given role emitted blocks.
// It returns "" if none would. It is acceptable for dead letters to arrive after the other lines of their block.
func (p *Plan) OrderLossReason(name string) string {
	j, needed := p.linesNeededFor[name]
	if !needed || j.kind == forkByDeadLetter || !p.isRecordSource(name) && !slices.Contains(p.InputFramings(name), Blocks) {
		return ""
	}
	return p.withDeclaredNames(j.String()) // omits the names of roles that weir has generated
}

// lintRejoin rejects a role that emits blocks although a rejoin needs single lines.
func (p *Plan) lintRejoin(name string) []string {
	if reason := p.OrderLossReason(name); reason != "" && p.role(name).Records == Blocks {
		return []string{fmt.Sprintf("has records: block, but %s, so each block would arrive branch by branch: set records: line", reason)}
	}
	return nil
}

// lintStateBypass warns if some lines of a source reach an ordered role through a stateful step, while others bypass
// that step. The step stores its lines and renumbers them, so there is no order between the two branches.
func (p *Plan) lintStateBypass(name string) []string {
	if !p.role(name).Order || p.role(name).isLiveWindow() {
		return nil
	}
	sources := slices.Sorted(maps.Keys(p.index.Upstream(p.isRecordSource, name)))
	sources = slices.DeleteFunc(sources, func(role string) bool { return !p.isRecordSource(role) })
	for _, statefulStep := range sources {
		if !p.role(statefulStep).stepTraits.Stateful {
			continue
		}
		// Search up to the roles that create lines, passing through steps such as dedupe, which only forward theirs.
		upstream := p.index.Upstream(p.createsNewLines, statefulStep)
		for _, other := range sources {
			if other != statefulStep && (upstream[other] || p.role(other).stepTraits.Stateful && p.sharesSource(statefulStep, other)) {
				return []string{fmt.Sprintf("needs an order, but there is none between the lines that pass role %s and those that take "+
					"another branch: move role %[1]s before the fork, or to where the branches have met", statefulStep)}
			}
		}
	}
	return nil
}

// sharesSource reports whether two roles receive lines from the same tap or whole-input role.
func (p *Plan) sharesSource(a, b string) bool {
	upstreamOfB := p.index.Upstream(p.createsNewLines, b)
	for role := range p.index.Upstream(p.createsNewLines, a) {
		if upstreamOfB[role] {
			return true
		}
	}
	return false
}

// WithOriginalFraming returns a plan in which each role that may emit either lines or blocks (AnyRecords) uses the
// framing that it started with, so that its record IDs do not change. original maps role names to those framings. Taps
// and whole-input roles always retain theirs, because a position is valid for only one framing. Steps retain theirs
// only if records are in flight.
func (p *Plan) WithOriginalFraming(original map[string]string, inFlight bool) *Plan {
	f := p.file.Clone()
	for i, role := range f.Pipeline.Roles {
		if previous := original[role.Name]; role.FlexibleFraming && (previous == Lines || previous == Blocks) && (inFlight || p.isRecordSource(role.Name)) {
			r := f.Roles[role.Name]
			r.Records = previous
			f.Roles[role.Name] = r
			f.Pipeline.Roles[i].Records = previous
		}
	}
	return buildPlan(f, p.runMode)
}
