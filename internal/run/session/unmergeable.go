package session

import (
	"slices"

	"weir/internal/dead"
	"weir/internal/dead/forkplan"
	"weir/internal/run/datadir"
	"weir/topology"
)

// CountUnmergeable returns the number of dead letters that cannot be replayed because of a merge. Such a record failed
// on one branch of a fork, and the merge lacks the stored results of the other branches that it would need to complete.
// The count only serves as advice to the user, so errors are ignored here. A replay would report them.
//
// Call CountUnmergeable after all nodes have stopped.
func (s *Session) CountUnmergeable() int {
	// Only a pipeline with a merge, the role that assembles the parts of a fork, can have such dead letters.
	if !slices.ContainsFunc(s.Plan.Pipeline().Roles, func(r topology.Role) bool { return r.Assembly == topology.AssemblyParts }) {
		return 0
	}
	store, err := datadir.OpenDeadLetters(s.DataDir)
	if err != nil {
		return 0
	}
	defer store.Close()
	// Load the dead letters together with the parts that merges have stored.
	all, _ := store.All(dead.Filter{Name: s.Name, Parts: true})
	return forkplan.CountUnmergeable(s.Plan.Pipeline(), all)
}
