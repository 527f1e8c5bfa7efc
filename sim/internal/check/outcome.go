package check

import (
	"slices"
	"strings"
)

// Outcome is a vertex in the tree that describes where a source record must end up. The tree starts at a tap and has a
// vertex for each path through the graph. The checkers compare it with what sinks and dead-letter stores really hold.
// In the methods, n is the number that identifies the source record.
//
// What must happen depends on the role at the end of the path:
//
//   - A sink writes the record.
//   - A whole-input role writes the record to its spool. Once its program has run, the output goes to the next roles.
//   - Any other role passes the record to all of the next roles (All) or to one of them (One).
//
// Any role may instead store the record as a dead letter, and nothing more is then required on that path.
type Outcome struct {
	// Path lists the roles up to and including this one, as in "source>work>sink".
	Path string
	// Leaf is the ID of the output that a sink or the spool of a whole-input role writes. Such a final output is called a
	// leaf. The field is 0 for other roles.
	Leaf uint64
	// Letter is the ID that the record's dead letter has if the record fails at this role.
	Letter uint64
	// All holds the next outcomes if the role copies each record to all its edges.
	All []Outcome
	// One holds the next outcomes if the role sends each record along just one of its edges.
	One []Outcome
	// Lossy is set if a lossy edge leads to the role. The record may then be missing, or duplicated after a fault.
	Lossy bool
	// Detour is set if the record can reach this role by two routes: directly, or through a role that a scenario removes
	// from the graph and adds again. A record that is resent by the other route has a different ID, so it may be
	// duplicated.
	Detour bool
	// Second is the outcome of the second output, if the role emits two outputs for some inputs.
	Second *Outcome
	// Paired reports whether the role emits two outputs for record n. It is set whenever Second is.
	Paired func(n uint64) bool
	// Mixed is set if the role may emit those two outputs in a different order on each attempt.
	Mixed bool

	// Nothing reports whether the role is expected to emit no output for record n. That is so if the role drops the record,
	// or if it is a merge and the record became a dead letter on one of its branches. deadLetters must therefore include the
	// IDs of the record's dead letters. If Nothing is nil, the role always emits an output.
	Nothing func(n uint64, deadLetters []uint64) bool
}

// Missing returns the path of a required output of record n that is absent from got, or "" if none is. got holds the
// IDs of the leaves and dead letters that exist for the record.
func (o *Outcome) Missing(n uint64, got []uint64) string {
	switch {
	case o.Lossy, slices.Contains(got, o.Letter), o.Leaf != 0 && slices.Contains(got, o.Leaf):
		return ""
	case o.Nothing != nil && o.Nothing(n, got):
		return ""
	case o.Leaf != 0 && o.All == nil && o.One == nil:
		return o.Path
	}
	if len(o.One) > 0 && !slices.ContainsFunc(o.One, func(o Outcome) bool { return o.Missing(n, got) == "" }) {
		return o.One[0].Missing(n, got)
	}
	for i := range o.All {
		if m := o.All[i].Missing(n, got); m != "" {
			return m
		}
	}
	if o.Second != nil && o.Paired(n) {
		return o.Second.Missing(n, got)
	}
	return ""
}

// Find returns the outcome in the tree whose Leaf or Letter is id, or nil.
func (o *Outcome) Find(id uint64) *Outcome {
	if o.Leaf != 0 && o.Leaf == id || o.Letter == id {
		return o
	}
	for _, next := range [][]Outcome{o.All, o.One} {
		for i := range next {
			if found := next[i].Find(id); found != nil {
				return found
			}
		}
	}
	if o.Second != nil {
		return o.Second.Find(id)
	}
	return nil
}

// Rank numbers the leaves that the given role writes, in the order in which a source record's outputs must appear. It
// stores the numbers in ranks, keyed by leaf ID.
func (o *Outcome) Rank(role string, ranks map[uint64]int) {
	if o.Leaf != 0 && strings.HasSuffix(o.Path, ">"+role) {
		ranks[o.Leaf] = len(ranks)
	}
	for _, next := range [][]Outcome{o.All, o.One} {
		for i := range next {
			next[i].Rank(role, ranks)
		}
	}
	if o.Second != nil {
		o.Second.Rank(role, ranks)
	}
}

// mayRepeat reports whether a sink's file may legitimately hold a leaf of record n more than once. That is so
// downstream of a lossy edge, of a role that a scenario removes and adds again, and of a role that emits two outputs in
// varying order. In the last two cases a retry gives the outputs different IDs, so that no sink can recognize the
// duplicate.
func (o *Outcome) mayRepeat(n, leaf uint64) bool {
	if (o.Lossy || o.Detour || o.Mixed && o.Paired(n)) && o.Find(leaf) != nil {
		return true
	}
	for _, next := range [][]Outcome{o.All, o.One} {
		for i := range next {
			if next[i].mayRepeat(n, leaf) {
				return true
			}
		}
	}
	return o.Second != nil && o.Second.mayRepeat(n, leaf)
}

// maySwap reports whether a role on the path to a leaf or dead letter emits two outputs for record n in varying order.
func (o *Outcome) maySwap(n, id uint64) bool {
	if o.Find(id) == nil {
		return false
	}
	swaps := func(next Outcome) bool { return next.maySwap(n, id) }
	return o.Mixed && o.Paired(n) || slices.ContainsFunc(o.All, swaps) || slices.ContainsFunc(o.One, swaps) || o.Second != nil && swaps(*o.Second)
}

// Fate is the behavior that the simulated workload plans for a record at a role. It is a function of the seed, the
// record and its path, so the checkers know it in advance.
type Fate struct {
	Poison bool // every attempt fails
	AtOnce bool // with Poison: the first failure makes the record a dead letter, without retries
	Hangs  bool // every attempt blocks until it is canceled
	Kills  bool // every attempt crashes its node
	Fails  int  // the number of attempts that fail before one succeeds
	None   bool // the role emits no output
	Pair   bool // the role emits two outputs
}

// Hopeless reports whether every attempt must fail, so that the record must end as a dead letter.
func (f Fate) Hopeless() bool { return f.Poison || f.Hangs || f.Kills }
