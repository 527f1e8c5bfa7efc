package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"weir/sim/draw"
)

// This file is pure.

const (
	// chaosGraph: in one of so many seeds records split up and are merged, or roles keep their order, or both.
	chaosGraph = 3
	// chaosRoles is the most roles of such a graph. Each costs time, and three merges within each other have them.
	chaosRoles = 11
)

// graphDraw draws a graph. Its branches begin at a role, and meet at a merge.
type graphDraw struct {
	*rand.Rand
	disks   bool // dead letters are kept
	left    int  // how many roles may still come
	count   int
	chains  []string // of the graph
	roles   []string // what the text says about them
	steps   []string // that change the graph
	changes bool     // branches may have optional roles
}

// drawGraph returns the statements about the graph of a seed and its roles, other than work and sink, and what the text says about sink. The
// graph is small enough for so many nodes. It is "" for most seeds.
func drawGraph(seed uint64, nodes int, disks, keys bool) (text, sink string) {
	if draw.Mix(seed, draw.Hash("graph"))%chaosGraph != 0 {
		return "", ""
	}
	d := &graphDraw{Rand: rand.New(rand.NewPCG(seed, draw.Hash("graph"))), disks: disks}
	d.left = min(nodes, chaosRoles) - 2 // source and sink
	d.changes = d.IntN(3) > 0
	sink = " nodes 1"
	if d.IntN(2) == 0 {
		sink += " keeps order"
	}
	last := "source"
	if d.left < 3 || d.IntN(2) == 0 {
		last = d.role(last)
	}
	last = d.forks(d.order(last))
	if d.count == 0 {
		last = d.role(last)
	}
	d.chains = append(d.chains, d.order(last)+" -> sink")
	if d.left > 0 && d.IntN(3) == 0 {
		d.chains = append(d.chains, "work -> log")
		d.roles = append(d.roles, "role log nodes 1")
		if !keys && d.IntN(2) == 0 {
			d.roles = append(d.roles, "lossy "+[]string{"newest", "oldest"}[d.IntN(2)]+" work -> log")
		}
	}
	return "graph " + strings.Join(d.chains, "; ") + "\n" + strings.Join(slices.Concat(d.roles, d.steps, []string{""}), "\n"), sink
}

// forks draws merges of what a role makes, one behind the other, and returns the last one.
func (d *graphDraw) forks(from string) string {
	for d.left >= 3 && d.IntN(3) > 0 {
		branches := 2 + d.IntN(min(d.left-1, 3)-1)
		d.left -= branches + 1
		var ends []string
		for range branches {
			if extra := d.optional(from, 4); extra != from { // a whole branch
				ends = append(ends, extra)
			}
			first := d.optional(from, 8)
			d.left++ // was counted above
			ends = append(ends, d.optional(d.forks(d.role(first)), 8))
		}
		d.count++
		from = fmt.Sprintf("join%d", d.count)
		d.chains = append(d.chains, strings.Join(ends, ", ")+" -> "+from)
		merges := "any"
		if d.disks && d.IntN(4) > 0 {
			merges = "all"
		}
		d.roles = append(d.roles, fmt.Sprintf("role %s merges %s takes %v capacity 64 fails %.1f%%", from, merges, millis(d.Rand, 1, 20), d.Float64()))
	}
	return from
}

// order may draw a role that keeps order behind another one. It returns the last of the two.
func (d *graphDraw) order(from string) string {
	if d.left < 2 || d.IntN(4) > 0 {
		return from
	}
	return d.add(from, "order", "keeps order takes 1ms fails 0.5%")
}

// optional draws, in one of so many calls, a role that the graph is without again and again. It returns that role, or the one before.
func (d *graphDraw) optional(from string, in int) string {
	if !d.changes || d.left < 1 || d.IntN(in) > 0 {
		return from
	}
	name := d.add(from, "extra", fmt.Sprintf("takes %v capacity 64", millis(d.Rand, 1, 300)))
	gone := millis(d.Rand, 500, 5000)
	d.steps = append(d.steps, fmt.Sprintf("every %v from %v omit %s for %v", gone+millis(d.Rand, 500, 5000), chaosStart, name, gone))
	return name
}

// add adds a role of a kind behind another one, and returns its name.
func (d *graphDraw) add(from, kind, words string) string {
	d.left--
	name := fmt.Sprintf("%s%d", kind, len(d.roles)+1)
	d.chains, d.roles = append(d.chains, from+" -> "+name), append(d.roles, "role "+name+" "+words)
	return name
}

// role draws a role behind another one. The first is work, which the rest of the text describes.
func (d *graphDraw) role(from string) (name string) {
	d.left--
	d.count++
	if name = "work"; d.count > 1 {
		name = fmt.Sprintf("role%d", d.count)
		takes := millis(d.Rand, 1, 50)
		if d.IntN(4) == 0 {
			takes = millis(d.Rand, 100, 300) // much slower than the others
		}
		line := fmt.Sprintf("role %s takes %v capacity 64 fails %.1f%% pairs %.1f%% drops %.1f%%", name, takes, d.Float64(), 5*d.Float64(), d.Float64())
		if d.disks {
			line += fmt.Sprintf(" poisons %.2f%%", 0.2*d.Float64())
		}
		d.roles = append(d.roles, line)
	}
	d.chains = append(d.chains, from+" -> "+name)
	return name
}
