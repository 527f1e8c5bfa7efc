package topology

// ForkOf returns the role whose copies a role merges; "" where it merges none.
func (p Pipeline) ForkOf(role string) string {
	for _, g := range p.gatherers(p.Index()) {
		if g.Name == role {
			return g.fork
		}
	}
	return ""
}

// MergeOf returns the merge that a role is, or to which it brings a part of a record; "" = none.
func (p Pipeline) MergeOf(role string) string {
	for _, g := range p.gatherers(p.Index()) {
		if g.Gather == GatherParts && (g.Name == role || g.between(role)) {
			return g.Name
		}
	}
	return ""
}

// between reports whether a role is between the fork, or the taps, and the role that gathers.
func (g gatherer) between(role string) bool {
	_, before := g.before[role]
	return before && role != g.fork
}
