package assembly

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// If a record fails in one branch of a fork, replaying only its dead letter is not enough, because the merge also needs
// the results of the other branches. A failed fork is therefore stored as a set of fragments, all of which have the type
// of a dead letter, Letter:
//
//  1. The dead letter of a branch includes its sequence path, which is its position within the fork.
//  2. A merge that abandons the fork, because of such a dead letter or its timeout, stores the other parts with their
//     sequence paths.
//  3. Together, these fragments fill every position of the fork (CompleteFork). A replay sends each one to its role, as
//     an output of one new source record, and the merges assemble them as they would have the first time.
//
// The first byte of an encoded sequence path is 0 for an ordinary record. For a tombstone, it says why the record is
// missing. The path's elements follow: one for each fork that the record has passed, and others for its position. A
// merge collects the parts of one fork in a Group.

// forkName returns a name that is the same for all fragments of one fork. p must come from FromOutermostFork.
// The name covers the fork's ID and the digests after it. A digest is an element that holds a hash instead of a position,
// and distinguishes different attempts, or different sets of branches, of the same fork.
func forkName(id stream.ID, p seqpath.Path) string {
	rest := p.Elements()[9:]
	for len(rest) > 0 {
		elem, after := rest.Next()
		if !seqpath.IsDigest(elem) {
			break
		}
		rest = after
	}
	return fmt.Sprintf("%016x-%016x-%d-%016x", id.Source, id.Gen, id.Seq, xxh3.Hash(p[1:len(p)-len(rest)]))
}

// SetForkPosition sets the dead letter's fork name (Fork) and sequence path from p, if the record is
// within a fork.
func SetForkPosition(l *stream.Letter, p seqpath.Path) {
	l.SequencePath = p.FromOutermostFork()
	if l.SequencePath != nil {
		l.Fork = forkName(l.Record.ID, l.SequencePath)
	}
}

// CompleteFork checks whether the given dead letters and stored parts suffice to replay their fork. It returns the
// indices of those that fill each position of the fork exactly once, or nil if some position stays empty. If two are
// for the same position, the later one wins.
func CompleteFork(fragments []stream.Letter) (indices []int) {
	var group Group
	for i := range fragments {
		if len(fragments[i].SequencePath) > 0 {
			elems, _ := seqpath.Path(fragments[i].SequencePath).WithoutForkIDs()
			group.add(&Part{Record: wire.Record{Seq: uint64(i)}, elems: elems}) // Seq carries the fragment's index
		}
	}
	if !group.isComplete() {
		return nil
	}
	for _, p := range group.parts {
		indices = append(indices, int(p.Record.Seq))
	}
	return indices
}

// senderRole returns the role that produced a part.
func (a *Assembler) senderRole(p *Part) string {
	_, role := a.out.Origin(p.Tracker)
	return cmp.Or(role, p.Record.Header[recordconv.HeaderFrom])
}

// PartStore stores the parts of the forks that a merge abandons. Its functions must not block.
type PartStore struct {
	Role string // of the merge
	// StoresDeadLetters reports whether a role's dead letters are stored. Otherwise no replay needs the other parts.
	StoresDeadLetters func(role string) bool
	// StoreAsync stores fragments in the background, and then releases one reference of each tracker.
	StoreAsync func(fragments []stream.Letter, trackers []*acktrack.Tracker)
}

// collectFragments returns the fragments that this merge must store for a replay of the fork, and the fork's name. The
// name is "" if no stored dead letter will refer to the fork.
func (a *Assembler) collectFragments(group *Group) (fragments []stream.Letter, fork string) {
	ps := a.PartStore
	if ps == nil || group.rejectErr != nil { // with rejectErr, the merge itself turns the fork into a dead letter
		return nil, ""
	}
	var failedRoles []string
	for i := range group.parts {
		if r := &group.parts[i].Record; seqpath.Path(r.SequencePath).TombstoneKind() == seqpath.TombstoneDeadLetter {
			failedRoles = append(failedRoles, string(r.Body)) // a tombstone's body names the role that failed
		}
	}
	if group.timedOut && len(failedRoles) == 0 {
		failedRoles = []string{ps.Role}
	}
	if len(failedRoles) == 0 || slices.ContainsFunc(failedRoles, func(role string) bool { return !ps.StoresDeadLetters(role) }) {
		return nil, ""
	}
	for i := range group.parts {
		l, needed := a.toFragment(&group.parts[i])
		fork = l.Fork
		if needed {
			fragments = append(fragments, l)
		}
	}
	return fragments, fork
}

// toFragment returns a copy of a part in the form in which it is stored. needed is false if a dead letter already fills
// the part's position.
func (a *Assembler) toFragment(p *Part) (_ stream.Letter, needed bool) {
	pipeline, from := a.out.Origin(p.Tracker)
	r := recordconv.Append(nil, &p.Record, from)[0] // converts the part from its wire form to a Record
	recordconv.RestoreFrom(&r)
	r.ID.Sum = xxh3.Hash(p.Record.SequencePath) // makes the stored ID depend on the part's position instead of its body
	r.Body = slices.Clone(r.Body)
	r.Key = slices.Clone(r.Key)
	r.Header = maps.Clone(r.Header)
	// Part marks the entry as a stored part, which has not failed itself.
	l := stream.Letter{Pipeline: pipeline, Role: a.PartStore.Role, Record: r, Part: true}
	SetForkPosition(&l, p.Record.SequencePath)
	// A replay must fill every position, so it needs ordinary records, and also the tombstones that stand for a branch
	// without output. A tombstone's kind grows by seqpath.TombstoneForkLevel at each fork that it passes, so taking it modulo that
	// constant gives the original kind.
	return l, seqpath.Path(p.Record.SequencePath).TombstoneKind()%seqpath.TombstoneForkLevel <= seqpath.TombstoneNoOutput
}

// storeFragments starts to store fragments, and delays the acks of parts until that is done.
func (a *Assembler) storeFragments(fragments []stream.Letter, parts []Part) {
	if len(fragments) == 0 {
		return
	}
	// Take a reference on each part's ack tracker. A part is acked only when all references have been released.
	trackers := make([]*acktrack.Tracker, len(parts))
	for i := range parts {
		trackers[i] = parts[i].Tracker
		atomic.AddInt32(&trackers[i].Refs, 1)
	}
	a.PartStore.StoreAsync(fragments, trackers)
}

// storeLatePart stores a part that arrives after its fork has timed out and its other parts have been stored.
func (a *Assembler) storeLatePart(p *Part) {
	l, needed := a.toFragment(p)
	if needed {
		a.storeFragments([]stream.Letter{l}, []Part{*p})
	}
}
