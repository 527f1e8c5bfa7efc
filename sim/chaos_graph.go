package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"weir/internal/base/draw"
)

// This file generates graphs with forks, merges and ordered roles for the random scenarios that the function Chaos
// builds. A fork copies each record to several branches, and a merge joins their outputs again. An ordered role receives
// records in the order in which their tap read them. All functions are pure.
//
// The output is text in the scenario language. For example, "role work nodes 2 takes 5ms fails 0.5%" describes a role
// that runs on two nodes, takes 5 ms per record, and fails on 0.5% of the records. "keeps order" makes a role ordered.
//
// Every graph has a tap named "source", a sink named "sink", and at least one worker, which here means an ordinary role
// that transforms records. The first worker is named "work".

const (
	// complexGraphOdds makes one in every three seeds have merges, ordered roles, or both.
	complexGraphOdds = 3
	// maxGeneratedRoles limits the size of a graph, because each role costs run time. It allows three nested merges.
	maxGeneratedRoles = 11
)

// graphGenerator builds the scenario statements for a random graph. Every branch starts at a role that copies its
// output to all branches, and ends at a merge. Branches may contain further merges.
type graphGenerator struct {
	*rand.Rand
	hasDisks      bool     // the nodes can store dead letters
	rolesLeft     int      // how many roles may still be added
	nameCounter   int      // workers and merges so far; numbers their names
	graphParts    []string // parts of the graph statement, such as "a -> b"
	roleLines     []string // the statements that configure the roles
	omitLines     []string // the "omit" statements, each of which removes an optional role from the graph from time to time
	allowOptional bool     // branches may have roles that are removed from time to time
}

// generateGraph returns the statements for the graph of a seed, and for its roles other than "work" and "sink". It also
// returns the options for "sink". The graph fits on the given number of nodes. Most seeds keep the default graph, and
// both results are then empty.
func generateGraph(seed uint64, nodes int, hasDisks, hasKeyedEdges bool) (text, sinkOptions string) {
	// Hash the seed together with a label, so that this choice is independent of the other choices that are derived from
	// the same seed. draw.Hash hashes a string, and draw.Mix combines numbers into one hash.
	if draw.Mix(seed, draw.Hash("graph"))%complexGraphOdds != 0 {
		return "", ""
	}
	g := &graphGenerator{Rand: rand.New(rand.NewPCG(seed, draw.Hash("graph"))), hasDisks: hasDisks}
	g.rolesLeft = min(nodes, maxGeneratedRoles) - 2 // two are reserved for source and sink
	g.allowOptional = g.IntN(3) > 0
	sinkOptions = " nodes 1"
	if g.IntN(2) == 0 {
		sinkOptions += " keeps order"
	}
	last := "source"
	if g.rolesLeft < 3 || g.IntN(2) == 0 {
		last = g.addWorker(last)
	}
	last = g.addMerges(g.maybeAddOrdered(last))
	if g.nameCounter == 0 {
		last = g.addWorker(last)
	}
	g.graphParts = append(g.graphParts, g.maybeAddOrdered(last)+" -> sink")
	if g.rolesLeft > 0 && g.IntN(3) == 0 {
		g.graphParts = append(g.graphParts, "work -> log")
		g.roleLines = append(g.roleLines, "role log nodes 1")
		if !hasKeyedEdges && g.IntN(2) == 0 {
			g.roleLines = append(g.roleLines, "lossy "+[]string{"newest", "oldest"}[g.IntN(2)]+" work -> log")
		}
	}
	return "graph " + strings.Join(g.graphParts, "; ") + "\n" + strings.Join(slices.Concat(g.roleLines, g.omitLines, []string{""}), "\n"), sinkOptions
}

// addMerges appends zero or more consecutive fork-and-merge sections after the role from. It returns the last merge,
// or from if it has added none.
func (g *graphGenerator) addMerges(from string) string {
	for g.rolesLeft >= 3 && g.IntN(3) > 0 {
		branches := 2 + g.IntN(min(g.rolesLeft-1, 3)-1)
		g.rolesLeft -= branches + 1
		var branchEnds []string
		for range branches {
			// Sometimes add an extra branch that consists of a single optional role.
			if extra := g.maybeAddOptional(from, 4); extra != from {
				branchEnds = append(branchEnds, extra)
			}
			first := g.maybeAddOptional(from, 8)
			// A worker for each branch was already deducted from rolesLeft above. Undo that for this one, because addWorker deducts
			// it again.
			g.rolesLeft++
			branchEnds = append(branchEnds, g.maybeAddOptional(g.addMerges(g.addWorker(first)), 8))
		}
		g.nameCounter++
		from = fmt.Sprintf("join%d", g.nameCounter)
		g.graphParts = append(g.graphParts, strings.Join(branchEnds, ", ")+" -> "+from)
		// "merges any" tolerates a branch that yields no output. "merges all" makes a dead letter of such a record, so it needs
		// nodes with disks.
		mode := "any"
		if g.hasDisks && g.IntN(4) > 0 {
			mode = "all"
		}
		g.roleLines = append(g.roleLines, fmt.Sprintf("role %s merges %s takes %v capacity 64 fails %.1f%%",
			from, mode, randomMillis(g.Rand, 1, 20), g.Float64()))
	}
	return from
}

// maybeAddOrdered sometimes appends an ordered role after the role from. It returns the new role, or else from.
func (g *graphGenerator) maybeAddOrdered(from string) string {
	if g.rolesLeft < 2 || g.IntN(4) > 0 {
		return from
	}
	return g.appendRole(from, "order", "keeps order takes 1ms fails 0.5%")
}

// maybeAddOptional appends, with a probability of 1/odds, a role that the scenario repeatedly removes from the graph
// and restores. It returns the new role, or else from.
func (g *graphGenerator) maybeAddOptional(from string, odds int) string {
	if !g.allowOptional || g.rolesLeft < 1 || g.IntN(odds) > 0 {
		return from
	}
	name := g.appendRole(from, "extra", fmt.Sprintf("takes %v capacity 64", randomMillis(g.Rand, 1, 300)))
	omitFor := randomMillis(g.Rand, 500, 5000)
	g.omitLines = append(g.omitLines, fmt.Sprintf("every %v from %v omit %s for %v", omitFor+randomMillis(g.Rand, 500, 5000), chaosWarmup, name, omitFor))
	return name
}

// appendRole appends a role with the given options after the role from. It returns the role's name, which is kind
// followed by a number.
func (g *graphGenerator) appendRole(from, kind, options string) string {
	g.rolesLeft--
	name := fmt.Sprintf("%s%d", kind, len(g.roleLines)+1)
	g.graphParts, g.roleLines = append(g.graphParts, from+" -> "+name), append(g.roleLines, "role "+name+" "+options)
	return name
}

// addWorker appends a worker role after the role from, and returns its name. The first one is "work", whose options
// Chaos generates.
func (g *graphGenerator) addWorker(from string) (name string) {
	g.rolesLeft--
	g.nameCounter++
	if name = "work"; g.nameCounter > 1 {
		name = fmt.Sprintf("role%d", g.nameCounter)
		takes := randomMillis(g.Rand, 1, 50)
		if g.IntN(4) == 0 {
			takes = randomMillis(g.Rand, 100, 300) // much slower than the others
		}
		// "fails" is the percentage of records that fail a few times, "pairs" of those that yield two outputs, and "drops" of
		// those that yield none. "poisons" is the percentage that always fails.
		line := fmt.Sprintf("role %s takes %v capacity 64 fails %.1f%% pairs %.1f%% drops %.1f%%", name, takes, g.Float64(), 5*g.Float64(), g.Float64())
		if g.hasDisks {
			line += fmt.Sprintf(" poisons %.2f%%", 0.2*g.Float64())
		}
		g.roleLines = append(g.roleLines, line)
	}
	g.graphParts = append(g.graphParts, from+" -> "+name)
	return name
}
