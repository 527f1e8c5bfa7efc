package session

import (
	"cmp"
	"maps"
	"slices"

	"weir/internal/dead"
	"weir/internal/failure/deadreason"
	"weir/internal/run/datadir"
)

// CauseCount is the number of a role's dead letters that have the same cause.
type CauseCount struct {
	Role, Cause string
	Letters     int
}

// CountCauses groups the dead letters in the data directory by cause, the most common first. The counts only inform the
// user, so errors are ignored. Call it while no node runs.
func (s *Session) CountCauses() []CauseCount {
	if s.DataDir == "" {
		return nil
	}
	store, err := datadir.OpenDeadLetters(s.DataDir)
	if err != nil {
		return nil
	}
	defer store.Close()
	letters := make(map[CauseCount]int)
	_ = store.Each(dead.Filter{Name: s.Name}, func(l dead.Letter) {
		reason := deadreason.Split(l.Reason)
		reason.Location = ""
		letters[CauseCount{Role: l.Role, Cause: reason.String()}]++
	})
	counts := slices.Collect(maps.Keys(letters))
	for i := range counts {
		counts[i].Letters = letters[counts[i]]
	}
	slices.SortFunc(counts, func(a, b CauseCount) int {
		return cmp.Or(cmp.Compare(b.Letters, a.Letters), cmp.Compare(a.Role, b.Role), cmp.Compare(a.Cause, b.Cause))
	})
	return counts
}
