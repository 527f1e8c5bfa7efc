// Package forkplan decides whether the dead letters that arose between a fork and its merge can be replayed.
//
// A fork is one record that was copied to several branches, whose outputs a merge joins again. If a branch fails, the fork
// is stored as fragments of two kinds:
//
//   - a dead letter for each failed branch;
//   - a stored part for each output that had reached the merge.
//
// Both kinds have the type dead.Letter, whose field Part tells them apart. The merge can complete only with all
// fragments, so they are replayed together.
package forkplan

import (
	"slices"

	"weir/internal/dead"
	"weir/stream"
	"weir/stream/receive"
	"weir/topology"
)

// Planner decides which forks of a pipeline can be replayed.
type Planner struct {
	pipeline topology.Pipeline
	merges   map[string][]string // cache of topology.Pipeline.MergesOf
}

// New returns a Planner for the graph of p.
func New(p topology.Pipeline) *Planner {
	return &Planner{p, make(map[string][]string)}
}

// mergesOf returns the merges on whose branches a role lies, and the role itself if it is a merge. There are several if
// forks are nested.
func (fp *Planner) mergesOf(role string) []string {
	merges, known := fp.merges[role]
	if !known {
		merges = fp.pipeline.MergesOf(role)
		fp.merges[role] = merges
	}
	return merges
}

// Plan returns the IDs of the fragments to send, and the merge of the outermost fork that contains them. It returns
// nothing if a fragment is missing, or if the graph no longer leads all fragments to that one merge.
func (fp *Planner) Plan(fork []dead.Letter) (ids []string, merge string) {
	fork = slices.Concat(
		slices.DeleteFunc(slices.Clone(fork), func(l dead.Letter) bool { return l.Part }),
		// Parts come last, and so win over a dead letter for the same branch: their work is already done.
		slices.DeleteFunc(slices.Clone(fork), func(l dead.Letter) bool { return !l.Part }),
	)
	fragments := make([]stream.Letter, len(fork))
	for i, l := range fork {
		fragments[i].SequencePath = l.SequencePath // shows whether a fragment is missing
	}
	// CompleteFork returns the indexes of fragments that fill each position of the fork exactly once, or nil if one is
	// missing.
	for _, i := range receive.CompleteFork(fragments) {
		merges := fp.mergesOf(fork[i].Role)
		outermost := slices.DeleteFunc(slices.Clone(merges), func(m string) bool { return len(fp.mergesOf(m)) > 1 }) // a merge that lies on no branch of another
		// Forks is the number of nested forks that contained the fragment. The graph must still have a merge for each of them.
		if len(merges) != receive.ForkDepth(fragments[i]) || len(outermost) != 1 || merge != "" && merge != outermost[0] {
			return nil, ""
		}
		ids = append(ids, fork[i].ID)
		merge = outermost[0]
	}
	return ids, merge
}

// CountUnmergeable counts the dead letters of a pipeline that cannot be replayed, because their merge could not complete. The
// argument all holds the pipeline's dead letters and stored parts.
func CountUnmergeable(p topology.Pipeline, all []dead.Letter) (count int) {
	fp, forks := New(p), make(map[string][]dead.Letter)
	for _, l := range all {
		if l.Fork != "" {
			forks[l.Fork] = append(forks[l.Fork], l)
		} else if len(fp.mergesOf(l.Role)) > 0 { // the role is in a branch now, but the dead letter belongs to no fork
			count++
		}
	}
	for _, fork := range forks {
		if ids, _ := fp.Plan(fork); ids == nil {
			count += len(slices.DeleteFunc(fork, func(l dead.Letter) bool { return l.Part }))
		}
	}
	return count
}
