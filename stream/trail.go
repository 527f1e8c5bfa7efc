package stream

import (
	"encoding/binary"
	"slices"
)

// A trail says where a record comes among all that became of its root, for the gathering roles ahead. It is a byte of what the record
// is, and a step for each hop: the number of the output among those of its parent, and whether it is the last one. Several outputs
// have their digest before that step. Copies for several edges have two more steps: their digest, and the number of the copy. Where the
// copies are to be merged, the ID of the fork and the digest of its body are before these.
type trail []byte

// A record with a trail is ordinary (0) or a tombstone, which says that no record comes to this place. No handler gets a tombstone.
const (
	tombstoneNothing = 1 // a role gave nothing for its record
	tombstoneLetter  = 2 // the record is a dead letter
	tombstoneDone    = 3 // the group of this place is acked
	// tombstoneAbove is added at each fork that a tombstone passes, and taken off at its merge: no branch of that fork is to blame.
	tombstoneAbove = 4
	// trailOuter is a bit: a role gathers beyond all forks of the trail.
	trailOuter = 1 << 7
)

const (
	stepLast   = 1 << 1 // the number of a step is in the bits above
	stepFork   = 1      // the ID of a fork follows, 8 bytes
	stepDigest = 3      // a hash is in the bits above
)

// rootTrail is that of a root, which the roles ahead order.
var rootTrail = trail{trailOuter}

// step appends a step. It copies nothing that others use.
func (t trail) step(n int, last bool) trail {
	s := uint64(n) << 2
	if last {
		s |= stepLast
	}
	return binary.AppendUvarint(t, s)
}

// fork appends the ID of a fork.
func (t trail) fork(id uint64) trail {
	return binary.BigEndian.AppendUint64(append(t, stepFork), id)
}

// digest appends 26 bits of a hash of what the next step counts: the outputs of a record, or the edges that get copies. So records of two
// attempts are never put together if the handler gave other outputs, or the graph has changed.
func (t trail) digest(hash uint64) trail {
	return binary.AppendUvarint(t, hash>>38<<2|stepDigest)
}

func isDigest(step uint64) bool { return step&stepDigest == stepDigest }

// tombstone returns what the record is.
func (t trail) tombstone() byte {
	if len(t) == 0 {
		return 0
	}
	return t[0] &^ trailOuter
}

// outer reports whether a role gathers beyond all forks of the trail: it keeps an order.
func (t trail) outer() bool { return len(t) > 0 && t[0]&trailOuter != 0 }

// become returns a copy of the trail for a record that is this, with room for some steps.
func (t trail) become(tombstone byte) trail {
	c := append(make(trail, 0, len(t)+16), t...)
	c[0] = c[0]&trailOuter | tombstone
	return c
}

// steps returns what is behind the first byte.
func (t trail) steps() steps {
	if len(t) == 0 {
		return nil
	}
	return steps(t[1:])
}

// cut returns the trail up to the last fork, the ID of the fork, and the steps since. It reports false where there is no fork.
func (t trail) cut() (before trail, id uint64, since steps, ok bool) {
	for rest := t.steps(); len(rest) > 0; {
		if rest[0] == stepFork && len(rest) > 8 {
			before, id, ok = t[:len(t)-len(rest)], binary.BigEndian.Uint64(rest[1:]), true
			rest = rest[9:]
			since = rest
			continue
		}
		_, rest = rest.next()
	}
	return before, id, since, ok
}

// steps are those of a trail, without the ID of a fork.
type steps []byte

// next returns the first step and those behind it.
func (s steps) next() (uint64, steps) {
	if s[0] < 0x80 {
		return uint64(s[0]), s[1:]
	}
	step, n := binary.Uvarint(s)
	if n <= 0 {
		return 0, nil
	}
	return step, s[n:]
}

// first reports whether nothing comes before these steps.
func (s steps) first() bool {
	for len(s) > 0 {
		var step uint64
		if step, s = s.next(); step>>2 != 0 && !isDigest(step) {
			return false
		}
	}
	return true
}

// last reports whether nothing comes behind these steps.
func (s steps) last() bool {
	for len(s) > 0 {
		var step uint64
		if step, s = s.next(); step&stepLast == 0 {
			return false
		}
	}
	return true
}

// alone reports whether a record with these steps is all that came of its root.
func (s steps) alone() bool {
	return !slices.ContainsFunc(s, func(step byte) bool { return step != stepLast })
}

// relation is how the steps of two records are to each other.
type relation uint8

const (
	joined  relation = iota // nothing comes between them
	apart                   // something does
	clashes                 // both cannot be: one is of an attempt that counts no more, or they have the same place
)

// compare returns whether a comes before b, and their relation.
func (a steps) compare(b steps) (before bool, how relation) {
	for len(a) > 0 && len(b) > 0 {
		var x, y uint64
		x, a = a.next()
		y, b = b.next()
		switch {
		case x == y:
			continue
		case isDigest(x) || isDigest(y):
			return false, clashes
		case x>>2 == y>>2:
			return y&stepLast == 0, clashes
		case x > y:
			x, y, a, b = y, x, b, a
		default:
			before = true
		}
		switch {
		case x&stepLast != 0:
			return before, clashes
		case y>>2 == x>>2+1 && a.last() && b.first():
			return before, joined
		}
		return before, apart
	}
	return len(a) < len(b), clashes
}
