package seqpath

import (
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"weir/topology"
)

// A merge or an ordered role must know when it has received all outputs that descend from one record. Below, such a role
// is said to wait for that record, although only the record's descendants reach it. Each output on its way to the role
// therefore carries a sequence path, which says where the output stands among its siblings, and which of them is the
// last. This file builds those paths.
//
// A role may feed several assembling roles. Its edges that lead to the same ones form an edge group.

// Position is the position of an output among the outputs of its input, which is called its parent. Builder
// turns it into a sequence path. The zero value is for an output that no assembling role waits for.
//
// Exactly one output of a parent has Last set. Siblings is non-nil if the parent has several outputs.
type Position struct {
	ParentPath    Path // nil if the parent has no sequence path
	Annotation    Path // extra data from the handler for the merge; it travels inside the path, so it is encoded as path elements
	IsRoot        bool // the output is a source record, and has no parent
	NoOutput      bool // there is no output, so only tombstones are sent
	TombstoneKind byte // the kind of tombstone that each edge group gets if it does not get the output
	Index         int  // from 0
	Last          bool
	Siblings      *SiblingSet // state shared with the other outputs; may be nil for an only output
	SentDirect    bool        // the output was already sent on the edges that lead to no assembling role
}

// SiblingSet is the state that all outputs of one parent share.
type SiblingSet struct {
	Ports      []string             // the ports of the outputs
	digest     uint64               // hash of all outputs, in order
	AckGroups  map[string]*AckGroup // the outputs that are acked together, keyed by the names of the assembling roles that wait for them
	ParentPath Path                 // set only if the outputs go to several edge groups, and an assembling role waits for the parent
	// One assembling role may ack its outputs while another still holds a sibling. The parent then stays unacked, so
	// upstream nodes cannot learn that the first role is done with it. This node therefore sends that role a tombstone that
	// says so, after a delay and then repeatedly. DoneSentAt is when it last did, or else when the first delay began.
	DoneSentAt   time.Time
	DoneInterval time.Duration // how long after DoneSentAt the next such tombstone is due
}

func NewSiblingSet() *SiblingSet { return &SiblingSet{AckGroups: make(map[string]*AckGroup)} }

// Add includes the next output in the set.
func (s *SiblingSet) Add(port string, body []byte) {
	s.digest = xxh3.HashSeed(body, xxh3.HashStringSeed(port, s.digest))
	if !slices.Contains(s.Ports, port) {
		s.Ports = append(s.Ports, port)
	}
}

// Builder builds the sequence paths for the copies of one output on one edge group. It keeps no pointer to the
// output, because that would make every output escape to the heap.
type Builder struct {
	// Sequencing holds the settings for sequence paths, which are the same for all edges of the group. Its field For names
	// the assembling roles that wait for this role's outputs, and Fork is set if the copies will be merged.
	Sequencing    topology.SequencePath
	ParentAwaited bool // a downstream role waits for the parent's descendants
	TombstoneKind byte // 0 if the copies are records
	Copies        int
	Size          ForkSize // line counts of a block that is forked
	BodyHash      uint64   // distinguishes attempts that produced different outputs
	BranchHash    uint64   // hash of the roles that get copies; distinguishes versions of the graph
}

// AppendPath appends the sequence path of copy i to p. After the byte with the record's kind, a path has these
// sections:
//
//	the parent's elements                     if a role waits for the parent
//	digest of the parent's outputs            if a role waits for the parent, and it has several outputs
//	index of the output, and its annotation   if a role waits for the parent, and the output is not a source record
//	fork ID, and digest of the body           if the copies will be merged
//	number of lines                           if the copies will be merged, and the output is a block
//	digest of the branches, index of the copy if there are several copies
func (pb *Builder) AppendPath(p Path, pos *Position, idPath uint64, i int) Path {
	start := len(p)
	p = append(p, pb.TombstoneKind)
	if pb.ParentAwaited {
		p = append(p, pos.ParentPath[1:]...)
		p[start] |= pos.ParentPath[0] & OrderedFlag // inherit the flag that says that an ordered role waits
		if pos.Index > 0 || !pos.Last {
			p = p.AppendDigest(pos.Siblings.digest)
		}
		if !pos.IsRoot {
			p = append(p.AppendIndex(pos.Index, pos.Last), pos.Annotation...)
		}
	}
	if pb.Sequencing.Fork {
		// The fork's ID is idPath, the part of the record's ID that tells outputs apart. Despite its name, that is a hash
		// and not a sequence path.
		p = p.AppendFork(idPath).AppendDigest(pb.BodyHash)
	}
	if pb.Size.Lines > 0 && len(p)-start <= MaxPathBytesForForkSize { // The line counts are optional, and a long path has no space for them.
		p = p.AppendForkSize(pb.Size)
	}
	if pb.Copies > 1 {
		p = p.AppendDigest(pb.BranchHash^pb.BodyHash).AppendIndex(i, i == pb.Copies-1)
	}
	return p
}

// AckGroupFor returns the AckGroup of the copies, which is the set of records that the assembling role will ack together
// with them. It returns nil if there is a single copy that is acked alone. All outputs of the parent on this edge group
// share one AckGroup. The copies of a fork form a nested group within it.
func (pb *Builder) AckGroupFor(siblings *SiblingSet) (group *AckGroup) {
	if pb.ParentAwaited && siblings != nil {
		if group = siblings.AckGroups[pb.Sequencing.For]; group == nil {
			group = &AckGroup{outputs: siblings}
			siblings.AckGroups[pb.Sequencing.For] = group
		}
	}
	if pb.Sequencing.Fork || group == nil && pb.Copies > 1 {
		group = &AckGroup{IsFork: pb.Sequencing.Fork, outer: group}
	}
	return group
}
