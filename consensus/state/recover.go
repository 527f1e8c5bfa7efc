package state

import (
	"cmp"
	"slices"
)

// indexGap is how many indexes the new log skips at least. Nodes that do not answer cannot have written so many entries.
// A random number below 2^32 is added, so that one of two recoveries at once is newer. After a million recoveries the index
// is still below 2^53, up to which JSON numbers are exact everywhere.
const indexGap = 1 << 32

// Recovered returns the first State of a new log with one voter.
func Recovered(states []*State, server Server, random uint32) *State {
	newest := slices.MaxFunc(states, func(a, b *State) int { return cmp.Compare(a.Index, b.Index) })
	n := *newest
	for _, s := range states {
		n = *WithCheckpointsOf(&n, s)
	}
	n.Began = n.Index + indexGap + uint64(random)
	n.setServers(&Entry{Index: n.Began, Servers: []Server{server}})
	n.Index = n.Began
	if n.Rules >= 1 { // an older program finds a job by the number of its record alone
		n.restartJobs()
	}
	return &n
}

// WithCheckpointsOf returns the State with those checkpoints of o that are higher.
func WithCheckpointsOf(s, o *State) *State {
	n := *s
	for _, p := range o.Pipelines {
		for _, m := range o.checkpointsOf(p.Name, p.Claims) {
			m.Done = false // the State has it if it was committed; otherwise the tap finds the end again
			n.checkpoint([]Checkpoint{m})
		}
	}
	return &n
}
