package plan

// This file traces where the records of each role come from. Records originate at a record source, which is a tap, or a
// role that stores its input and emits new records: a program in `mode: whole`, an aggregate, or a stateful step such as
// dedupe. All other roles transform records one by one.

import (
	"slices"
	"strings"

	"weir/internal/connector/fileseries"
	"weir/topology"
)

// graphFacts holds the results that require a traversal of the entire graph. They are computed once per plan, so that
// the cost does not grow with the number of roles that need them.
type graphFacts struct {
	sinkFiles      []sinkFile // for each sink that writes files, its path or a typical example of its paths; sorted by path
	datedSinkFiles []sinkFile // sinks whose file names contain a time, which no single example represents
	topicTaps      []string   // taps that consume the topics of a broker such as Kafka
	perLineSinks   []string   // sinks that choose the file name or the encoding for each line
	liveWindows    []string   // windowed aggregates over unbounded input, sorted

	// downstreamOfMode maps each value of the key `mode` to the set of roles downstream of any program in that mode.
	downstreamOfMode map[topology.Kind]map[string]bool
	// feedsMerge is the set of roles whose records reach a merge. A role with the key `document`, which processes its records as
	// JSON objects, counts as a merge here.
	feedsMerge map[string]bool
	// blockSplittingEdge maps a record source to a keyed edge on the path from it to a merge or an ordered role. Only an
	// edge that routes each line separately counts, because it splits the source's blocks.
	blockSplittingEdge map[string]*topology.Edge

	// rejoins lists the forks whose branches meet again before an ordered role. If such a fork divided the lines of a block
	// among its branches, they would reach that role out of order.
	rejoins []rejoin
	// linesNeededFor has the roles that must emit one record per line, instead of blocks, because of one of those forks.
	// The value is that fork.
	linesNeededFor map[string]rejoin
	// splitsLinesFor has the roles that must emit one record per line for a role with `idempotent: false`, which is the value.
	splitsLinesFor map[string]string
}

// A sinkFile is the path of a file that a sink role writes, or a typical example of such a path.
type sinkFile struct{ path, role string }

// computeGraphFacts fills in p.graphFacts.
func (p *Plan) computeGraphFacts() {
	index, facts := p.index, &p.graphFacts
	facts.downstreamOfMode = make(map[topology.Kind]map[string]bool)
	facts.blockSplittingEdge = make(map[string]*topology.Edge)
	var mergeOrDocumentRoles, mergeOrOrderRoles []string
	rolesByMode := make(map[topology.Kind][]string)
	for _, name := range p.names {
		r := p.role(name)
		// A stateful step has the Mode of a whole-input role, because both store their input. Leave it out, because unlike such a
		// program it emits while input still arrives.
		if !r.stepTraits.Stateful {
			rolesByMode[r.Mode] = append(rolesByMode[r.Mode], name)
		}
		if path := r.sinkTraits.Sample; path != "" { // Sample is the sink's path, or a typical example of its paths.
			facts.sinkFiles = append(facts.sinkFiles, sinkFile{path, name})
		}
		// Rotates means that the sink writes a series of files, and ByLine that it chooses the file or the encoding for each line.
		if s := r.sinkTraits; (s.Rotates || s.ByLine) && fileseries.HasTime(s.File) {
			facts.datedSinkFiles = append(facts.datedSinkFiles, sinkFile{s.File, name})
		}
		if len(r.tapTraits.Brokers) > 0 {
			facts.topicTaps = append(facts.topicTaps, name)
		}
		if r.sinkTraits.ByLine {
			facts.perLineSinks = append(facts.perLineSinks, name)
		}
		if r.Merge != nil || r.Document != nil {
			mergeOrDocumentRoles = append(mergeOrDocumentRoles, name)
		}
		if r.isLiveWindow() {
			facts.liveWindows = append(facts.liveWindows, name)
		}
		if r.assemblyMode() != "" { // The role is a merge or an ordered role.
			mergeOrOrderRoles = append(mergeOrOrderRoles, name)
		}
	}
	slices.SortStableFunc(facts.sinkFiles, func(a, b sinkFile) int { return strings.Compare(a.path, b.path) })
	for mode, roles := range rolesByMode {
		facts.downstreamOfMode[mode] = index.Downstream(nil, roles...) // nil: no role stops the search
	}
	p.findRejoins()
	p.findLineSplitters()
	// Upstream returns the roles that reach the given ones. It does not search past a role that satisfies its first argument.
	facts.feedsMerge = index.Upstream(p.isRecordSource, mergeOrDocumentRoles...)
	feedsMergeOrOrder := index.Upstream(p.isRecordSource, mergeOrOrderRoles...)
	// Fill in blockSplittingEdge by searching upstream from each such edge. An earlier search has already covered everything
	// upstream of the roles in visited.
	visited := make(map[string]bool)
	for _, k := range p.file.Pipeline.Keys {
		if !k.Key.OfLines() || !feedsMergeOrOrder[k.To] || p.isRecordSource(k.To) || visited[k.To] { // OfLines: each line is routed separately.
			continue
		}
		visited[k.To] = true
		for role := range index.Upstream(func(role string) bool { return p.isRecordSource(role) || visited[role] }, k.To) {
			visited[role] = true
			if p.isRecordSource(role) && facts.blockSplittingEdge[role] == nil {
				facts.blockSplittingEdge[role] = &k.Edge
			}
		}
	}
}

// A searchKey identifies an upstream search in Plan.searchCache. Predicates cannot be compared, so callers give each search a
// name, and must always use that name with the same predicate.
type searchKey struct {
	searchName    string
	stopAtSources bool // The search does not continue past record sources.
}

// findUpstreamTap returns the alphabetically first tap upstream of a role that satisfies matches, or "" if there is
// none. Results are cached under searchName, so the same search for all roles costs a single traversal.
func (p *Plan) findUpstreamTap(role, searchName string, matches func(tap string) bool) string {
	return p.firstUpstream(role, searchKey{searchName, false}, func(from string) bool { return p.role(from).Tap != nil && matches(from) })
}

// findUpstreamSource returns the alphabetically first record source that satisfies matches, among those at which the
// role's records originate, or "" if there is none. Results are cached under searchName.
func (p *Plan) findUpstreamSource(role, searchName string, matches func(from string) bool) string {
	return p.firstUpstream(role, searchKey{searchName, true}, func(from string) bool { return p.isRecordSource(from) && matches(from) })
}

// firstUpstream returns the alphabetically first role upstream of role that satisfies matches, or "". It memoizes the
// result for each role that it visits.
func (p *Plan) firstUpstream(role string, key searchKey, matches func(string) bool) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.firstUpstreamLocked(role, key, matches)
}

// firstUpstreamLocked is the recursive part of firstUpstream. p.mu must be held.
func (p *Plan) firstUpstreamLocked(role string, key searchKey, matches func(string) bool) string {
	if p.searchCache[key] == nil {
		p.searchCache[key] = make(map[string]string)
	}
	first, cached := p.searchCache[key][role]
	if cached {
		return first
	}
	p.searchCache[key][role] = "" // ends the recursion if the graph has a cycle
	consider := func(from string) {
		if from != "" && (first == "" || from < first) {
			first = from
		}
	}
	for _, e := range p.index.In(role) {
		if matches(e.From) {
			consider(e.From)
		}
		if !key.stopAtSources || !p.isRecordSource(e.From) {
			consider(p.firstUpstreamLocked(e.From, key, matches))
		}
	}
	p.searchCache[key][role] = first
	return first
}

// anyRole reports whether one of the roles in a set, such as the result of Downstream, satisfies matches.
func (p *Plan) anyRole(names map[string]bool, matches func(*roleInfo) bool) bool {
	for name := range names {
		if matches(p.role(name)) {
			return true
		}
	}
	return false
}

// blockSourceOf returns the first record source that sends blocks of lines toward a role, or "" if there is none.
func (p *Plan) blockSourceOf(role string) string {
	return p.findUpstreamSource(role, "blocks", func(from string) bool { return p.role(from).Records == Blocks }) // Records is the framing of a role's output.
}

// isRecordSource reports whether records originate at a role. Aggregates and stateful steps count as whole-input roles, and
// so as sources.
func (p *Plan) isRecordSource(role string) bool { return p.role(role).Kind().IsSource() }

// MergeReceivesBlocks reports whether blocks of lines reach a merge.
func (p *Plan) MergeReceivesBlocks(merge string) bool {
	emitsBlocks := func(r *roleInfo) bool { return r.Kind().IsSource() && r.Records == Blocks }
	return p.anyRole(p.index.Upstream(p.isRecordSource, merge), emitsBlocks)
}

// ReachableVia returns the set of roles that can be reached from a role over the edges for which follow returns true.
func (p *Plan) ReachableVia(from string, follow func(topology.Edge) bool) map[string]bool {
	found := make(map[string]bool)
	for queue := []string{from}; len(queue) > 0; queue = queue[1:] {
		for _, e := range p.index.Out(queue[0]) {
			if follow(e) && !found[e.To] {
				found[e.To] = true
				queue = append(queue, e.To)
			}
		}
	}
	return found
}

// createsNewLines reports whether a role emits new lines that inherit nothing from upstream records. That holds for
// every record source except a stateful step such as dedupe, which passes its input lines on.
func (p *Plan) createsNewLines(role string) bool {
	return p.isRecordSource(role) && !p.role(role).stepTraits.Stateful
}

// unboundedTapOf returns the first tap upstream of a role that never ends, or "" if there is none.
func (p *Plan) unboundedTapOf(role string) string {
	return p.findUpstreamTap(role, "endless", func(tap string) bool { return p.role(tap).tapTraits.Endless })
}

// AllPathsPassThrough reports whether every path from a tap to a sink contains one of the roles. Given the roles that are
// failing, it thus tells whether no line can get around them. It is false if roles is empty.
func (p *Plan) AllPathsPassThrough(roles []string) bool {
	isListed := func(name string) bool { return slices.Contains(roles, name) }
	taps := slices.DeleteFunc(p.Roles(), func(name string) bool { return p.Kind(name) != KindTap })
	for name := range p.index.Downstream(isListed, taps...) {
		if p.Kind(name) == KindSink && !isListed(name) {
			return false
		}
	}
	return len(roles) > 0
}

// IsResultEdge reports whether an edge carries regular output, as opposed to dead letters or stderr.
func IsResultEdge(e topology.Edge) bool {
	return e.Port != topology.PortDead && e.Port != topology.PortErr
}
