package stream

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/stream/internal/lineage"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// HeaderPartial marks a record that may be merged incompletely. If one branch turns the record into a dead letter, the
// merge proceeds with the parts from the other branches. A merge that is configured to accept any subset of its branches
// (Assembly.Any) does that for all records.
const HeaderPartial = "weir-job-partial"

// amplificationHint is the advice in the error for a record that has produced too much output.
const amplificationHint = "produce less output per record, or raise --memory"

// ticksPerTimeout is how often assembler.tick runs during a merge's timeout, which is how long a fork waits for its
// parts. A fork thus waits at most an eighth longer than the timeout.
const ticksPerTimeout = 8

// addToMerge adds a part to the group that collects the parts of its fork, and delivers the group to the role's handler
// once it is complete.
//
// In this file, a fork is one record that an upstream role has copied to several branches. A merge joins what the
// branches made of it. Forks may be nested, so a part's sequence path (SequencePath) is split at the innermost one. The elements
// after the split (elems) give the part's position within that fork. The prefix before it becomes the sequence path of
// the merged record.
//
// A branch without output sends a tombstone, so a fork is complete when its parts and tombstones leave no gap. The
// sequence path also holds a number, the tombstone's kind, which is 0 for an ordinary record. There are three kinds:
//
//   - seqpath.TombstoneNoOutput: a role produced no output.
//   - seqpath.TombstoneDeadLetter: the record became a dead letter.
//   - seqpath.TombstoneDone, a "done tombstone": the other records of the group are already acked, so there is no point in waiting.
//
// When a tombstone is itself forked, seqpath.TombstoneForkLevel is added to its kind, and the matching merge subtracts it again.
// A kind above seqpath.TombstoneForkLevel thus shows that the tombstone arose before the fork, and not in one of its branches.
func (a *assembler) addToMerge(p *groupPart) {
	prefix, forkID, elems, wasForked := seqpath.Path(p.rec.SequencePath).SplitAtLastFork()
	p.elems = elems
	// A done tombstone that arose before this fork is meant for an assembling role after the merge.
	if kind := seqpath.Path(p.rec.SequencePath).TombstoneKind(); wasForked && kind > seqpath.TombstoneForkLevel && kind%seqpath.TombstoneForkLevel == seqpath.TombstoneDone {
		a.forwardDoneTombstone(p, prefix.WithKind(kind-seqpath.TombstoneForkLevel), forkID)
		return
	}
	gen := watermark.GenerationID{Source: p.rec.Source, Gen: p.rec.Gen}
	var group *assemblyGroup
	if wasForked {
		group = a.findOrCreateGroup(groupID{gen, p.rec.Seq, forkGroupKey(forkID, prefix, elems)})
	} else { // the record has not passed through a fork, so it is merged alone
		prefix, forkID = p.rec.SequencePath, p.rec.Path
		group = &assemblyGroup{slabs: &a.budget.slabs} // slabs is the pool of ack trackers, the reference counts that decide when a record is acked
	}
	if group.delivered {
		a.handleLatePart(group, p, prefix)
		return
	}
	// The source record is below the low-water mark, so it has already been processed and acked end to end. This part is a
	// late copy from a sender that the network had cut off, and only needs an ack.
	if p.rec.Seq < a.lowWater.FirstUnacked(gen) {
		group.add(p)
		group.ackWithoutDelivery()
		return
	}
	if group.merged.Attempt == 0 { // The merged record is not initialized yet, so this is the fork's first part.
		group.merged = wire.Record{
			Source: p.rec.Source, Gen: p.rec.Gen, Claim: p.rec.Claim, Seq: p.rec.Seq, Path: forkID,
			Attempt: 1, Keyed: true, Slot: p.rec.Slot, // Path is a hash in the record's ID, and is unrelated to the sequence path.
		}
		if len(prefix) > 1 || prefix.IsOrdered() { // another assembling role waits beyond this fork
			group.merged.SequencePath = prefix.WithKind(0) // kind 0 is an ordinary record
		}
		a.out.requestTick()
	}
	if seqpath.Path(p.rec.SequencePath).TombstoneKind() == seqpath.TombstoneDone {
		// Sometimes reports to the simulator that a rare branch was reached.
		a.hooks.Sometimes("a merge hears that a fork is done with")
		group.ackWithoutDelivery()
		a.handleLatePart(group, p, prefix)
		return
	}
	group.add(p)
	if p.rec.Suspect { // the part is suspected of crashing nodes
		group.merged.Suspect = true
		// If a part has used up its attempts by crashing nodes, the entire fork becomes a dead letter.
		group.merged.Attempt = max(group.merged.Attempt, p.rec.Attempt)
	}
	// Limit the parts of one record. If the fork copied a block, the limit applies to each of the block's lines.
	if limit := maxAmplifiedBytes(a.budget); group.bytes > limit && group.bytes/max(p.elems.FindForkSize().Lines, 1) > limit {
		group.reject(fmt.Errorf("too much output: the parts of one record have more than %d bytes, a quarter of the memory: %s", limit, amplificationHint))
	}
	if group.isComplete() {
		a.completeFork(group, nil)
	}
}

// forwardDoneTombstone forwards a done tombstone that is addressed to an assembling role further downstream. The fork
// is still merged here, because other roles may need the result.
func (a *assembler) forwardDoneTombstone(p *groupPart, seqPath seqpath.Path, forkID uint64) {
	if p.elems.IsFirst() { // The fork has copied the tombstone to every branch, so forward only the first copy.
		p.rec.Path, p.rec.SequencePath = forkID, seqPath
		a.deliverPart(p)
		return
	}
	p.release()
	a.budget.slabs.ReleaseOne(p.tracker)
}

// forkGroupKey returns the key of a fork's group. If a nondeterministic role upstream is retried, two attempts may yield
// forks with the same ID, but with a different body or a different prefix of the sequence path. The key includes both, so
// that the parts of such forks are not mixed.
func forkGroupKey(forkID uint64, prefix seqpath.Path, elems seqpath.Elements) uint64 {
	if len(elems) > 0 {
		bodyHash, _ := elems.Next() // a hash of the body that the fork copied
		forkID ^= bodyHash
	}
	if len(prefix) <= 1 {
		return forkID
	}
	return xxh3.HashSeed(prefix.Elements(), forkID)
}

// handleLatePart handles a part that arrives after its fork has been delivered.
func (a *assembler) handleLatePart(group *assemblyGroup, p *groupPart, prefix seqpath.Path) {
	if group.timedOut && group.storedForkName != "" { // the fork's earlier parts were stored for a replay, so store this one too
		a.partStore.storeLatePart(p)
	}
	p.release()
	// If another assembling role follows this merge (the merged record has a sequence path), it may be waiting in vain. Send
	// it a done tombstone in two cases:
	//
	//   - This part is a done tombstone. The merged record may then be waiting there for records that are already acked.
	//   - The merged record is already acked, which has made the group reusable. Redelivered records may be waiting there
	//     for it.
	if group.merged.SequencePath != nil && (seqpath.Path(p.rec.SequencePath).TombstoneKind() == seqpath.TombstoneDone || group.reusable.Load()) {
		r := group.merged
		r.SequencePath = prefix.WithKind(seqpath.TombstoneDone)
		a.out.queueForHandler(queuedRecord{rec: r, tracker: p.tracker})
		return
	}
	a.hooks.Sometimes("a part comes to a merge twice")
	group.addDuplicate(p.tracker)
}

// completeFork delivers the merged record of a fork. missing names the roles from which nothing arrived before the
// timeout.
func (a *assembler) completeFork(group *assemblyGroup, missing []string) {
	group.seal()
	group.dataParts = group.parts
	if group.tombstones > 0 || len(missing) > 0 {
		// If the fork fails, copies of the parts that did arrive (fragments) are stored, so that a replay of its dead letter can
		// complete the merge later. They are stored under forkName, which is "" if no dead letter will refer to them.
		fragments, forkName := a.partStore.collectFragments(group)
		tombstone := a.resolveMissingBranches(group, missing)
		if forkName != "" && (tombstone == seqpath.TombstoneDeadLetter || group.rejectErr != nil) {
			group.storedForkName = forkName
			a.partStore.storeAsync(fragments, group.parts)
		}
		if tombstone != 0 {
			group.releaseBuffers()
			group.dataParts, group.rejectErr = nil, nil
			if group.merged.SequencePath == nil { // no downstream role is waiting for the fork
				group.ackAllParts()
				return
			}
			group.merged.SequencePath = seqpath.Path(group.merged.SequencePath).WithKind(tombstone)
		}
	}
	group.unacked.Store(1)
	// Take an ack tracker from the pool for the merged record. When that record is acked, the group acks its parts.
	t := &group.slabs.Get(1, group, 0).Trackers[0]
	if group.rejectErr == nil && a.out.canDeliverNow(&group.merged) {
		a.out.deliverNow(&group.merged, t, nil, group)
		return
	}
	a.out.queueForHandler(queuedRecord{rec: group.merged, tracker: t, group: group})
}

// resolveMissingBranches decides what becomes of a fork for which some branch produced no output. It returns the kind
// of tombstone to forward instead of a merged record. If it returns 0, the group's data parts are merged, or become a
// dead letter if group.rejectErr is set.
func (a *assembler) resolveMissingBranches(group *assemblyGroup, missing []string) (tombstone byte) {
	group.dataParts = nil
	for i := range group.parts {
		p := &group.parts[i]
		if kind := seqpath.Path(p.rec.SequencePath).TombstoneKind(); kind == 0 {
			group.dataParts = append(group.dataParts, *p)
		} else {
			// The body of a tombstone names the role that produced no output.
			tombstone, missing = max(tombstone, kind), append(missing, string(p.rec.Body))
			p.release()
		}
	}
	if tombstone >= seqpath.TombstoneForkLevel { // the tombstone originated upstream of the fork
		group.merged.Body = []byte(missing[len(missing)-1])
		return tombstone - seqpath.TombstoneForkLevel
	}
	// A tombstone with placeholderBody only fills a gap in the sequence, and names no role.
	missing = slices.DeleteFunc(missing, func(role string) bool { return role == placeholderBody })
	switch {
	// Return 0 if the fork is already rejected, or if it has data and may be merged. Missing branches are tolerated if the
	// merge accepts any subset of them (a.Any), or if one became a dead letter and the record has HeaderPartial.
	case group.rejectErr != nil,
		len(group.dataParts) > 0 && (len(missing) == 0 || a.Any || tombstone == seqpath.TombstoneDeadLetter && group.dataParts[0].rec.Header[HeaderPartial] != ""):
		return 0
	case a.Any, tombstone == seqpath.TombstoneDeadLetter: // nothing to merge, or the record already has its dead letter
		return tombstone
	}
	slices.Sort(missing)
	group.rejectErr = fmt.Errorf("nothing to merge came from %s", strings.Join(slices.Compact(missing), " and "))
	if group.timedOut {
		group.rejectErr = fmt.Errorf("%w within the timeout of %v", group.rejectErr, a.Timeout)
	}
	return 0
}

// tick adds one to the tick count of each waiting fork, and completes those that have waited for more than
// ticksPerTimeout ticks. links lists the inbound links, from which tick names the missing branches.
func (a *assembler) tick(links iter.Seq[linkKey]) {
	a.evictAckedGroups()
	for _, group := range a.groups {
		if group.delivered {
			continue
		}
		if group.timeoutTicks++; group.timeoutTicks <= ticksPerTimeout {
			a.out.requestTick()
			continue
		}
		a.hooks.Sometimes("the parts of a fork wait no longer")
		var missing []string
		for key := range links {
			if key.edge.From != "" && !slices.ContainsFunc(group.parts, func(p groupPart) bool { return p.senderRole() == key.edge.From }) {
				missing = append(missing, key.edge.From)
			}
		}
		if len(missing) == 0 {
			missing = []string{"a branch"}
		}
		group.timedOut = true
		a.completeFork(group, missing)
	}
}

// joinParts flattens a merged record for use as a dead letter. The result has the bodies of all parts, separated by
// newlines, and the headers of the first part.
func (r Record) joinParts() Record {
	if len(r.Parts) > 0 {
		bodies := make([][]byte, len(r.Parts))
		for i, p := range r.Parts {
			bodies[i] = p.Body
		}
		r.Body, r.Header, r.Parts = bytes.Join(bodies, newline), r.Parts[0].Header, nil
	}
	return r
}

// mergedLineage returns the lineage of a record that a merge assembles from parts. If each branch delivered the fork's
// entire weight in one part, the merged record gets that weight. Otherwise it gets a weight that completes no result.
func mergedLineage(parts []groupPart) (l wire.Lineage) {
	for i := range parts {
		switch other := parts[i].rec.Lineage; {
		case i == 0:
			l = other
		case other.Origin != l.Origin:
			return wire.Lineage{}
		case other.Share != l.Share:
			l.Share = lineage.IncompleteWeight
		}
		l.Redelivered = l.Redelivered || parts[i].rec.Lineage.Redelivered
	}
	return l
}
