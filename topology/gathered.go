package topology

// Awaited returns, by role, the gathering roles that wait for what the role makes of its records. Taps and forks are not in it: a
// gathering role waits for nothing that they have not sent.
func (p Pipeline) Awaited() map[string][]string {
	awaited := make(map[string][]string)
	for _, g := range p.gatherers() {
		for role, kind := range g.before {
			if g.between(role) && !kind.Reads() {
				awaited[role] = append(awaited[role], g.Name)
			}
		}
	}
	return awaited
}

// ForkOf returns the role whose copies a role merges; "" where it merges none.
func (p Pipeline) ForkOf(role string) string {
	for _, g := range p.gatherers() {
		if g.Name == role {
			return g.fork
		}
	}
	return ""
}

// MergeOf returns the merge that a role is, or to which it brings a part of a record; "" = none.
func (p Pipeline) MergeOf(role string) string {
	for _, g := range p.gatherers() {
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
