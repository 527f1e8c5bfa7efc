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
	if !slices.ContainsFunc(s.Plan.Pipeline().Roles, func(r topology.Role) bool { return r.Gather == topology.GatherParts }) {
		return 0
	}
	store, err := datadir.OpenDeadLetters(s.DataDir)
	if err != nil {
		return 0 // A replay would report the error.
	}
	defer store.Close()
	all, _ := store.All(dead.Filter{Name: s.Name, Parts: true}) // A replay would report this error too.
	return letters.Stranded(s.Plan.Pipeline(), all)
}
