package stream

import (
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"weir/stream/internal/seqpath"
	"weir/topology"
)

// A merge or an ordered role must know when it has received all outputs that descend from one record. Below, such a role
// is said to wait for that record, although only the record's descendants reach it. Each output on its way to the role
// therefore carries a sequence path, which says where the output stands among its siblings, and which of them is the
// last. This file builds those paths.
//
// A role may feed several assembling roles. Its edges that lead to the same ones form an edge group.
//
// outputPosition is the position of an output among the outputs of its input, which is called its parent. pathBuilder
// turns it into a sequence path. The zero value is for an output that no assembling role waits for.
//
// Exactly one output of a parent has last set. siblings is non-nil if the parent has several outputs.
type outputPosition struct {
	parentPath    seqpath.Path // nil if the parent has no sequence path
	annotation    seqpath.Path // extra data from the handler for the merge; it travels inside the path, so it is encoded as path elements
	isRoot        bool         // the output is a source record, and has no parent
	noOutput      bool         // there is no output, so only tombstones are sent
	tombstoneKind byte         // the kind of tombstone that each edge group gets if it does not get the output
	index         int          // from 0
	last          bool
	siblings      *siblingSet // state shared with the other outputs; may be nil for an only output
	sentDirect    bool        // the output was already sent on the edges that lead to no assembling role
}

// siblingSet is the state that all outputs of one parent share.
type siblingSet struct {
	ports      []string             // the ports of the outputs
	digest     uint64               // hash of all outputs, in order
	ackGroups  map[string]*ackGroup // the outputs that are acked together, keyed by the names of the assembling roles that wait for them
	parentPath seqpath.Path         // set only if the outputs go to several edge groups, and an assembling role waits for the parent
	// One assembling role may ack its outputs while another still holds a sibling. The parent then stays unacked, so
	// upstream nodes cannot learn that the first role is done with it. This node therefore sends that role a tombstone that
	// says so, after a delay and then repeatedly. doneSentAt is when it last did, or else when the first delay began.
	doneSentAt   time.Time
	doneInterval time.Duration // how long after doneSentAt the next such tombstone is due
}

func newSiblingSet() *siblingSet { return &siblingSet{ackGroups: make(map[string]*ackGroup)} }

// add includes the next output in the set.
func (s *siblingSet) add(item *outputItem) {
	s.digest = xxh3.HashSeed(item.rec.Body, xxh3.HashStringSeed(item.port, s.digest))
	if !slices.Contains(s.ports, item.port) {
		s.ports = append(s.ports, item.port)
	}
}

// pathBuilder builds the sequence paths for the copies of one output on one edge group. It keeps no pointer to the
// outputItem, because that would make every item escape to the heap.
type pathBuilder struct {
	// sequencing holds the settings for sequence paths, which are the same for all edges of the group. Its field For names
	// the assembling roles that wait for this role's outputs, and Fork is set if the copies will be merged.
	sequencing    topology.Trail
	parentAwaited bool // a downstream role waits for the parent's descendants
	tombstoneKind byte // 0 if the copies are records
	copies        int
	size          seqpath.ForkSize // line counts of a block that is forked
	bodyHash      uint64           // distinguishes attempts that produced different outputs
	branchHash    uint64           // hash of the roles that get copies; distinguishes versions of the graph
}

func newPathBuilder(item *outputItem, copies []edgeCopy, isTombstone bool, hooks *Hooks) pathBuilder {
	pb := pathBuilder{sequencing: copies[0].edge.sequencing, copies: len(copies)}
	pb.parentAwaited = pb.sequencing.For != "" && item.pos.parentPath != nil
	if isTombstone {
		if pb.tombstoneKind = item.pos.tombstoneKind; pb.sequencing.Fork {
			// The kind also counts the forks that a tombstone has passed: each fork adds this constant, and its merge subtracts it.
			// The merge thus sees that the tombstone arose before the fork, and not in one of its branches.
			pb.tombstoneKind += seqpath.TombstoneForkLevel
		}
	}
	if pb.sequencing.Fork && !isTombstone && item.rec.Header[HeaderRecord] != RecordFile { // a file is not counted in lines
		pb.size = seqpath.ForkSizeOf(item.rec.Body)
	}
	if len(copies) > 1 && !item.pos.isRoot { // a source record is the same on every attempt
		pb.bodyHash = xxh3.Hash(item.rec.Body)
	}
	if len(copies) > 1 && !hooks.Has(BugNoShape) { // BugNoShape is a planted bug that omits this hash.
		for i := range copies {
			pb.branchHash = xxh3.HashStringSeed(copies[i].edge.spec.To, pb.branchHash)
		}
	}
	return pb
}

// appendPath appends the sequence path of copy i to p. After the byte with the record's kind, a path has these
// sections:
//
//	the parent's elements                     if a role waits for the parent
//	digest of the parent's outputs            if a role waits for the parent, and it has several outputs
//	index of the output, and its annotation   if a role waits for the parent, and the output is not a source record
//	fork ID, and digest of the body           if the copies will be merged
//	number of lines                           if the copies will be merged, and the output is a block
//	digest of the branches, index of the copy if there are several copies
func (pb *pathBuilder) appendPath(p seqpath.Path, item *outputItem, i int) seqpath.Path {
	pos, start := &item.pos, len(p)
	p = append(p, pb.tombstoneKind)
	if pb.parentAwaited {
		p = append(p, pos.parentPath[1:]...)
		p[start] |= pos.parentPath[0] & seqpath.OrderedFlag // inherit the flag that says that an ordered role waits
		if pos.index > 0 || !pos.last {
			p = p.AppendDigest(pos.siblings.digest)
		}
		if !pos.isRoot {
			p = append(p.AppendIndex(pos.index, pos.last), pos.annotation...)
		}
	}
	if pb.sequencing.Fork {
		// The fork's ID is rec.Path, the part of the record's ID that tells outputs apart. Despite its name, that is a hash
		// and not a sequence path.
		p = p.AppendFork(item.rec.Path).AppendDigest(pb.bodyHash)
	}
	if pb.size.Lines > 0 && len(p)-start <= seqpath.MaxPathBytesForForkSize { // The line counts are optional, and a long path has no space for them.
		p = p.AppendForkSize(pb.size)
	}
	if pb.copies > 1 {
		p = p.AppendDigest(pb.branchHash^pb.bodyHash).AppendIndex(i, i == pb.copies-1)
	}
	return p
}

// ackGroupFor returns the ackGroup of the copies, which is the set of records that the assembling role will ack together
// with them. It returns nil if there is a single copy that is acked alone. All outputs of the parent on this edge group
// share one ackGroup. The copies of a fork form a nested group within it.
func (pb *pathBuilder) ackGroupFor(siblings *siblingSet) (group *ackGroup) {
	if pb.parentAwaited && siblings != nil {
		if group = siblings.ackGroups[pb.sequencing.For]; group == nil {
			group = &ackGroup{outputs: siblings}
			siblings.ackGroups[pb.sequencing.For] = group
		}
	}
	if pb.sequencing.Fork || group == nil && pb.copies > 1 {
		group = &ackGroup{isFork: pb.sequencing.Fork, outer: group}
	}
	return group
}
