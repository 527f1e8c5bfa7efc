package session

import (
	"slices"

	"weir/internal/run/datadir"
	"weir/node/dead"
	"weir/node/letters"
	"weir/topology"
)

// CountUnmergeable counts the dead letters that no replay can merge again. Call it when all nodes have ended.
func (s *Session) CountUnmergeable() int {
	if !slices.ContainsFunc(s.Plan.Pipeline().Roles, func(r topology.Role) bool { return r.Gather == topology.GatherParts }) {
		return 0
	}
	shelf, err := datadir.OpenDeadLetters(s.DataDir)
	if err != nil {
		return 0 // A replay says what is wrong.
	}
	defer shelf.Close()
	all, _ := shelf.All(dead.Filter{Name: s.Name, Parts: true}) // Likewise.
	return letters.Stranded(s.Plan.Pipeline(), all)
}
