package stream

import (
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"weir/topology"
)

// place says where an output comes among those of its parent. The zero value is that of an output which no role downstream waits for.
// Of the outputs of one parent, exactly one is last. The field outputs is set where n is above 0 or last is false.
type place struct {
	of         trail // This is the trail of the parent, or nil if it has none.
	note       trail // These are the steps of the output's note.
	root       bool  // The output is a root, and has no parent.
	none       bool  // There is no output, so only tombstones go.
	tombstone  byte  // This tombstone goes by the ways to which the output does not go.
	n          int   // The outputs are numbered from 0.
	last       bool
	outputs    *outputSet // It is nil where the parent has no other output, and its ways need not know of each other.
	sentDirect bool       // The edges without trails have their copies already.
}

// outputSet is what the outputs of one parent have in common.
type outputSet struct {
	ports  []string             // The outputs leave at these ports.
	digest uint64               // This is a hash of all outputs, in their order.
	groups map[string]*ackGroup // The key is topology.Trail.For.
	of     trail                // This is the parent's trail where there are several ways and other records wait for it, and else nil.
	told   time.Time            // This is when sendDoneByOtherWays last sent tombstones, or was first called.
	wait   time.Duration        // So long after told it sends them again.
}

func newOutputSet() *outputSet { return &outputSet{groups: make(map[string]*ackGroup)} }

// add notes the next output.
func (s *outputSet) add(it *item) {
	s.digest = xxh3.HashSeed(it.rec.Body, xxh3.HashStringSeed(it.port, s.digest))
	if !slices.Contains(s.ports, it.port) {
		s.ports = append(s.ports, it.port)
	}
}

// trailMaker makes the trails of the copies that one output has on one way. It keeps no pointer to the item, since that
// would move every item to the heap. Pure.
type trailMaker struct {
	edge      topology.Trail // It is the same for all edges of the way.
	awaited   bool           // A role downstream waits for what becomes of the parent.
	tombstone byte           // It is 0 if the copies are records.
	copies    int
	size      forkSize
	body      uint64 // This hash keeps apart the copies of two attempts that gave different outputs.
	branches  uint64 // This hash of the roles that get copies keeps apart those of two versions of the graph.
}

func newTrailMaker(it *item, copies []edgeCopy, tombstone bool, hooks *Hooks) trailMaker {
	m := trailMaker{edge: copies[0].e.trail, copies: len(copies)}
	m.awaited = m.edge.For != "" && it.at.of != nil
	if tombstone {
		if m.tombstone = it.at.tombstone; m.edge.Fork {
			m.tombstone += tombstoneAbove
		}
	}
	if m.edge.Fork && !tombstone && it.rec.Header[HeaderRecord] != RecordFile {
		m.size = forkSizeOf(it.rec.Body)
	}
	if len(copies) > 1 && !it.at.root { // a root is the same at each attempt
		m.body = xxh3.Hash(it.rec.Body)
	}
	if len(copies) > 1 && !hooks.Has(BugNoShape) {
		for i := range copies {
			m.branches = xxh3.HashStringSeed(copies[i].e.edge.To, m.branches)
		}
	}
	return m
}

// appendTrail appends the trail of copy i to t. After the byte that says what the record is, a trail has these parts:
//
//	the parent's steps                     if a role waits for the parent
//	the hash of the parent's outputs       if a role waits for the parent, and it has several
//	the number of the output, and its note if a role waits for the parent, and the output is no root
//	the fork's ID, and the body's hash     if the copies are to be merged
//	the number of lines                    if they are, and the output is a block
//	the branches' hash, the copy's number  if there are several copies
func (m *trailMaker) appendTrail(t trail, it *item, i int) trail {
	at, start := &it.at, len(t)
	t = append(t, m.tombstone)
	if m.awaited {
		t = append(t, at.of[1:]...)
		t[start] |= at.of[0] & trailOuter
		if at.n > 0 || !at.last {
			t = t.digest(at.outputs.digest)
		}
		if !at.root {
			t = append(t.step(at.n, at.last), at.note...)
		}
	}
	if m.edge.Fork {
		t = t.fork(it.rec.Path).digest(m.body)
	}
	if m.size.lines > 0 && len(t)-start <= sizeTrailMax {
		t = t.size(m.size)
	}
	if m.copies > 1 {
		t = t.digest(m.branches^m.body).step(i, i == m.copies-1)
	}
	return t
}

// ackGroup returns the group in which the copies are acked, or nil for a copy that is acked alone. All outputs of the parent on this way
// share a group. The copies of a fork have one of their own within it.
func (m *trailMaker) ackGroup(all *outputSet) (group *ackGroup) {
	if m.awaited && all != nil {
		if group = all.groups[m.edge.For]; group == nil {
			group = &ackGroup{outputs: all}
			all.groups[m.edge.For] = group
		}
	}
	if m.edge.Fork || group == nil && m.copies > 1 {
		group = &ackGroup{fork: m.edge.Fork, outer: group}
	}
	return group
}
