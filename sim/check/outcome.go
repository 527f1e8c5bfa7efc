package check

import (
	"slices"
	"strings"
)

// Outcome says what must happen to a record at a role. A sink writes it. A whole role writes it to its spool, and what its program
// makes of it goes on later. From any other role it goes on to all
// of the next outcomes, or to one of them. At each role a dead letter may take the place of all this.
type Outcome struct {
	Path   string // the roles up to here
	Leaf   uint64 // the number of the record that a sink or the spool of a whole role writes; 0 = the role is neither
	Letter uint64 // the number of the dead letter
	All    []Outcome
	One    []Outcome           // where the role splits its records
	Lossy  bool                // a lossy edge leads to the role: the record may be missing, or there twice after a fault
	Detour bool                // an optional role is before the role: a record that comes again by the other way has another ID
	Second *Outcome            // of the second record that the role makes of one
	Paired func(n uint64) bool // whether the role makes two records of record n
	Mixed  bool                // it makes them in an order that changes

	// Nothing reports whether the role gives nothing for record n, where these are dead letters. nil: it always gives something.
	Nothing func(n uint64, letters []uint64) bool
}

// Missing returns the path of an outcome of record n that is not in got, or "" if all are there.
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

// Find returns the outcome with a number, that of a leaf or of a dead letter, or nil.
func (o *Outcome) Find(number uint64) *Outcome {
	if o.Leaf != 0 && o.Leaf == number || o.Letter == number {
		return o
	}
	for _, next := range [][]Outcome{o.All, o.One} {
		for i := range next {
			if found := next[i].Find(number); found != nil {
				return found
			}
		}
	}
	if o.Second != nil {
		return o.Second.Find(number)
	}
	return nil
}

// Rank adds the places of the leaves that a role writes among those of a record.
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

// repeats reports whether a file may have a leaf of record n more than once. That is so behind a lossy edge or a detour, and after a role
// that makes two records of one in an order that changes: a repeated attempt gives them other IDs, and no sink can tell.
func (o *Outcome) repeats(n, leaf uint64) bool {
	if (o.Lossy || o.Detour || o.Mixed && o.Paired(n)) && o.Find(leaf) != nil {
		return true
	}
	for _, next := range [][]Outcome{o.All, o.One} {
		for i := range next {
			if next[i].repeats(n, leaf) {
				return true
			}
		}
	}
	return o.Second != nil && o.Second.repeats(n, leaf)
}

// mixes reports whether a role before a leaf or a dead letter makes two records of record n, in an order that changes.
func (o *Outcome) mixes(n, number uint64) bool {
	if o.Find(number) == nil {
		return false
	}
	mixed := func(next Outcome) bool { return next.mixes(n, number) }
	return o.Mixed && o.Paired(n) || slices.ContainsFunc(o.All, mixed) || slices.ContainsFunc(o.One, mixed) || o.Second != nil && mixed(*o.Second)
}

// Fate is what happens to a record at a role. It follows from the seed, the record and the path it came by.
type Fate struct {
	Poison bool // every attempt fails
	AtOnce bool // the first attempt says that the others will fail too
	Hangs  bool // no attempt ends by itself
	Kills  bool // each attempt ends its node
	Fails  int  // number of attempts that fail
	None   bool // no record is made of it
	Pair   bool // two records are made of it
}

// Hopeless reports whether the record must end as a dead letter.
func (f Fate) Hopeless() bool { return f.Poison || f.Hangs || f.Kills }
