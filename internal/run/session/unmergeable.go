package session

import (
	"slices"

	"weir/internal/run/datadir"
	"weir/node/dead"
	"weir/node/letters"
	"weir/topology"
)

// CountUnmergeable returns the number of dead letters that failed on one branch of a fork and that a replay could not
// merge with the results of the other branches. Call it after all nodes have stopped.
func (s *Session) CountUnmergeable() int {
	// Only a pipeline with a merge, the role that assembles the parts of a fork, can have such dead letters.
	if !slices.ContainsFunc(s.Plan.Pipeline().Roles, func(r topology.Role) bool { return r.Gather == topology.GatherParts }) {
		return 0
	}
	store, err := datadir.OpenDeadLetters(s.DataDir)
	if err != nil {
		return 0 // A replay would report the error.
	}
	defer store.Close()
	// Load the dead letters together with the parts that merges have stored. A replay would report this error too.
	all, _ := store.All(dead.Filter{Name: s.Name, Parts: true})
	// Stranded counts the dead letters whose merge could not complete with those parts.
	return letters.Stranded(s.Plan.Pipeline(), all)
}
