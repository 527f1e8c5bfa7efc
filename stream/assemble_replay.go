package stream

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/idpath"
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
// merge collects the parts of one fork in an assemblyGroup.

// headerFrom is the record header that tells a merge which role produced a replayed part (Record.From). A merge normally
// learns that from the link on which the part arrives. A replayed part, however, comes straight from the store of dead
// letters, so its link names no upstream role.
const headerFrom = "weir-from"

// forkName returns a name that is the same for all fragments of one fork. p must come from FromOutermostFork.
// The name covers the fork's ID and the digests after it. A digest is an element that holds a hash instead of a position,
// and distinguishes different attempts, or different sets of branches, of the same fork.
func forkName(id ID, p seqpath.Path) string {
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

// setForkPosition sets the dead letter's fork name (Fork) and sequence path (SequencePath) from p, if the record is
// within a fork.
func (l *Letter) setForkPosition(p seqpath.Path) {
	l.SequencePath = p.FromOutermostFork()
	if l.SequencePath != nil {
		l.Fork = forkName(l.Record.ID, l.SequencePath)
	}
}

// Forks returns the number of nested forks that contain the dead letter.
func (l Letter) Forks() int {
	_, forks := seqpath.Path(l.SequencePath).WithoutForkIDs()
	return forks
}

// CompleteFork checks whether the given dead letters and stored parts suffice to replay their fork. It returns the
// indices of those that fill each position of the fork exactly once, or nil if some position stays empty. If two are
// for the same position, the later one wins.
func CompleteFork(fragments []Letter) (indices []int) {
	var group assemblyGroup
	for i := range fragments {
		if len(fragments[i].SequencePath) > 0 {
			elems, _ := seqpath.Path(fragments[i].SequencePath).WithoutForkIDs()
			group.add(&groupPart{rec: wire.Record{Seq: uint64(i)}, elems: elems}) // Seq carries the fragment's index
		}
	}
	if !group.isComplete() {
		return nil
	}
	for _, p := range group.parts {
		indices = append(indices, int(p.rec.Seq))
	}
	return indices
}

// senderRole returns the role that produced the part.
func (p *groupPart) senderRole() string {
	receiver, _ := inboundLink(p.tracker)
	return cmp.Or(receiver.key.edge.From, p.rec.Header[headerFrom])
}

// restoreFrom restores the From field of a replayed part from headerFrom, and removes that header.
func (r *Record) restoreFrom() {
	from, has := r.Header[headerFrom]
	if r.From != "" || !has {
		return
	}
	r.From, r.Header = from, maps.Clone(r.Header)
	delete(r.Header, headerFrom)
	if len(r.Header) == 0 {
		r.Header = nil
	}
}

// headerWithFrom returns the headers of a part with headerFrom added, unless that would exceed the size limit.
func (r *Record) headerWithFrom() map[string]string {
	rec := wire.Record{Header: map[string]string{headerFrom: r.From}}
	maps.Copy(rec.Header, r.Header)
	if rec.Check() != nil { // the headers are too large
		return r.Header
	}
	return rec.Header
}

// forkPartStore stores the parts of the forks that a merge abandons. Its methods do not block, and the caller must hold
// Inlet.mu.
type forkPartStore struct {
	inlet             *Inlet
	storesDeadLetters func(role string) bool
	store             func(context.Context, Letter) error
}

// KeepParts makes a merge store the parts of each fork that it abandons because of dead letters, so that the fork can be
// replayed. It applies only if storesDeadLetters reports true for all roles that produced those dead letters.
// storesDeadLetters must not block. store must return nil only once the entry is durable. Call KeepParts before Run.
func (in *Inlet) KeepParts(storesDeadLetters func(role string) bool, store func(context.Context, Letter) error) {
	if in.assembly != nil && !in.assembly.Order { // the role is a merge, and not an ordered role
		in.assembly.partStore = &forkPartStore{in, storesDeadLetters, store}
	}
}

// collectFragments returns the fragments that this merge must store for a replay of the fork, and the fork's name. The
// name is "" if no stored dead letter will refer to the fork. ps may be nil.
func (ps *forkPartStore) collectFragments(group *assemblyGroup) (fragments []Letter, fork string) {
	if ps == nil || group.rejectErr != nil { // with rejectErr, the merge itself turns the fork into a dead letter
		return nil, ""
	}
	var failedRoles []string
	for i := range group.parts {
		if r := &group.parts[i].rec; seqpath.Path(r.SequencePath).TombstoneKind() == seqpath.TombstoneDeadLetter {
			failedRoles = append(failedRoles, string(r.Body)) // a tombstone's body names the role that failed
		}
	}
	if group.timedOut && len(failedRoles) == 0 {
		failedRoles = []string{ps.inlet.cfg.Role}
	}
	if len(failedRoles) == 0 || slices.ContainsFunc(failedRoles, func(role string) bool { return !ps.storesDeadLetters(role) }) {
		return nil, ""
	}
	for i := range group.parts {
		l, needed := ps.toFragment(&group.parts[i])
		fork = l.Fork
		if needed {
			fragments = append(fragments, l)
		}
	}
	return fragments, fork
}

// toFragment returns a copy of a part in the form in which it is stored. needed is false if a dead letter already fills
// the part's position.
func (ps *forkPartStore) toFragment(p *groupPart) (_ Letter, needed bool) {
	receiver, _ := inboundLink(p.tracker)
	r := appendRecord(nil, &p.rec, p.tracker)[0] // converts the part from its wire form to a Record
	r.restoreFrom()
	r.ID.Sum = xxh3.Hash(p.rec.SequencePath) // makes the stored ID depend on the part's position instead of its body
	r.Body = slices.Clone(r.Body)
	r.Key = slices.Clone(r.Key)
	r.Header = maps.Clone(r.Header)
	// Part marks the entry as a stored part, which has not failed itself.
	l := Letter{Pipeline: receiver.hello.Pipeline, Role: ps.inlet.cfg.Role, Record: r, Part: true}
	l.setForkPosition(p.rec.SequencePath)
	// A replay must fill every position, so it needs ordinary records, and also the tombstones that stand for a branch
	// without output. A tombstone's kind grows by seqpath.TombstoneForkLevel at each fork that it passes, so taking it modulo that
	// constant gives the original kind.
	return l, seqpath.Path(p.rec.SequencePath).TombstoneKind()%seqpath.TombstoneForkLevel <= seqpath.TombstoneNoOutput
}

// storeAsync stores fragments in a new goroutine. It delays the acks of parts until all fragments are stored.
func (ps *forkPartStore) storeAsync(fragments []Letter, parts []groupPart) {
	in := ps.inlet
	if len(fragments) == 0 {
		return
	}
	// Take a reference on each part's ack tracker. A part is acked only when all references have been released.
	trackers := make([]*acktrack.Tracker, len(parts))
	for i := range parts {
		trackers[i] = parts[i].tracker
		atomic.AddInt32(&trackers[i].Refs, 1)
	}
	if in.closed {
		return // the parts stay unacked, and are redelivered when their links close
	}
	ctx := in.stealer.ctx         // the context of Inlet.Run; only the work stealer has a reference to it
	in.deadLetters.wg.Go(func() { // exits when the fragments are stored or ctx is done
		if wait.Acquire(ctx, in.deadLetters.sem) != nil {
			return
		}
		defer in.deadLetters.releasePermit()
		for _, l := range fragments {
			if ps.store(ctx, l) != nil {
				return
			}
		}
		for _, t := range trackers {
			in.cfg.Budget.slabs.ReleaseOne(t) // drops the reference, and acks the part if it was the last
		}
	})
}

// storeLatePart stores a part that arrives after its fork has timed out and its other parts have been stored.
func (ps *forkPartStore) storeLatePart(p *groupPart) {
	l, needed := ps.toFragment(p)
	if needed {
		ps.storeAsync([]Letter{l}, []groupPart{*p})
	}
}

// emitReplayedFork sends the fragments of a fork in place of the source record root, each on the edge to its role. The
// caller must hold o.mu.
func (o *Outlet) emitReplayedFork(ctx context.Context, root *outputItem) error {
	// The merge acks all fragments together. A shared seqpath.AckGroup tells the senders so.
	forkAcks := &seqpath.AckGroup{IsFork: true}
	for i, l := range o.cfg.Pieces() { // Pieces returns the fragments of the fork
		item := *root
		item.rec.Path = idpath.Child(root.rec.Path, 0, i, true) // derive the fragment's ID from that of root and from i
		item.rec.Key, item.rec.Header, item.rec.Body = l.Record.Key, l.Record.Header, l.Record.Body
		if l.Part {
			item.rec.Header = l.Record.headerWithFrom()
		}
		for {
			edgeIndex := slices.IndexFunc(o.openEdges, func(e *outboundEdge) bool { return e.spec.To == l.Role })
			if edgeIndex < 0 {
				return fmt.Errorf("role %s is no longer in a branch of this merge", l.Role)
			}
			// Read the count of memory releases first, so that the wait cannot miss one.
			releaseSeq := o.cfg.Budget.memory.ReleaseCount()
			// Try to send the fragment. If its edge has no capacity, wait and try again.
			fullEdge := trySendCopies([]edgeCopy{{edge: o.openEdges[edgeIndex], seqPath: l.SequencePath, ackGroup: forkAcks}}, &item)
			if fullEdge == nil {
				break
			}
			if err := fullEdge.waitForCapacity(ctx, wire.RecordBytes(&item.rec), releaseSeq); err != nil {
				return err
			}
		}
	}
	return nil
}
