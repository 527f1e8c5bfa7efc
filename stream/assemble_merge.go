package stream

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/stream/wire"
)

// HeaderPartial marks a record whose merges proceed with the remaining parts even if a branch has turned it into a dead
// letter. A merge that is configured to accept any subset of its branches (Gather.Any) does that for all records.
const HeaderPartial = "weir-job-partial"

// amplificationHint is the advice in the error for a record that has produced too much output.
const amplificationHint = "make less of each record, or raise --memory"

// ticksPerTimeout is how often assembler.tick runs during a merge's timeout, which is how long a fork waits for its
// parts. A fork thus waits at most an eighth longer than the timeout.
const ticksPerTimeout = 8

// addToMerge adds a part to the group that collects the parts of its fork, and delivers the group once it is complete.
//
// A fork is a record that an upstream role copied to several branches, and a merge joins what the branches made of it.
// The part's sequence path (Trail) identifies the innermost fork, and gives the part's position within it. The merged
// record continues with the prefix of the path before the fork, which lets merges nest.
//
// A branch without output sends a tombstone, so a fork is complete when its parts and tombstones leave no gap. The kind
// of a tombstone, which is stored in the path, gives the reason: the branch had no output, or the record became a dead
// letter, or the group is already acked and needs no merging. The last is called a done tombstone. Each fork that a
// tombstone passes adds tombstoneForkLevel to its kind, and the matching merge subtracts it again.
func (a *assembler) addToMerge(p *groupPart) {
	prefix, forkID, elems, ok := sequencePath(p.rec.Trail).splitAtLastFork()
	p.elems = elems
	// A kind above tombstoneForkLevel arose before this merge's fork, so the tombstone is meant for a role after the merge.
	if kind := sequencePath(p.rec.Trail).tombstoneKind(); ok && kind > tombstoneForkLevel && kind%tombstoneForkLevel == tombstoneDone {
		a.forwardDoneTombstone(p, prefix.withKind(kind-tombstoneForkLevel), forkID)
		return
	}
	gen := generationID{p.rec.Source, p.rec.Gen}
	var group *assemblyGroup
	if ok {
		group = a.findOrCreateGroup(groupID{gen, p.rec.Seq, forkGroupKey(forkID, prefix, elems)})
	} else { // the record has not passed through a fork, so it is merged alone
		prefix, forkID = p.rec.Trail, p.rec.Path
		group = &assemblyGroup{slabs: &a.budget.slabs} // slabs is the pool of ack trackers
	}
	if group.delivered {
		a.handleLatePart(group, p, prefix)
		return
	}
	// The source record is below the low-water mark, so it is acked end to end. The part's sender must have been cut off by
	// the network.
	if p.rec.Seq < a.lowWater.firstUnacked(gen) {
		group.add(p)
		group.ackWithoutDelivery()
		return
	}
	if group.merged.Attempt == 0 { // this is the fork's first part
		group.merged = wire.Record{
			Source: p.rec.Source, Gen: p.rec.Gen, Claim: p.rec.Claim, Seq: p.rec.Seq, Path: forkID,
			Attempt: 1, Keyed: true, Slot: p.rec.Slot, // Path is the last component of a record's ID
		}
		if len(prefix) > 1 || prefix.isOrdered() { // another assembling role waits beyond this fork
			group.merged.Trail = prefix.withKind(0) // kind 0 is an ordinary record
		}
		a.out.requestTick()
	}
	if sequencePath(p.rec.Trail).tombstoneKind() == tombstoneDone {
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
	if limit := maxAmplifiedBytes(a.budget); group.bytes > limit && group.bytes/max(p.elems.findForkSize().lines, 1) > limit {
		group.reject(fmt.Errorf("amplification: the parts of one record have more than %d bytes, a fourth of the memory: %s", limit, amplificationHint))
	}
	if group.isComplete() {
		a.completeFork(group, nil)
	}
}

// forwardDoneTombstone forwards a done tombstone that is addressed to an assembling role further downstream. The fork
// is still merged here, because other roles may need the result.
func (a *assembler) forwardDoneTombstone(p *groupPart, seqPath sequencePath, fork uint64) {
	if p.elems.isFirst() { // every branch brings such a tombstone, and one is enough
		p.rec.Path, p.rec.Trail = fork, seqPath
		a.deliverPart(p)
		return
	}
	p.release()
	a.budget.slabs.releaseOne(p.tracker)
}

// forkGroupKey returns the key of a fork's group. It distinguishes forks that have the same ID, but different bodies or
// different positions at an assembling role further downstream. Such forks come from different attempts, and must not
// be mixed.
func forkGroupKey(fork uint64, prefix sequencePath, elems pathElements) uint64 {
	if len(elems) > 0 {
		content, _ := elems.next() // a hash of the body that the fork copied
		fork ^= content
	}
	if len(prefix) <= 1 {
		return fork
	}
	return xxh3.HashSeed(prefix.elements(), fork)
}

// handleLatePart handles a part that arrives after its fork has been delivered.
func (a *assembler) handleLatePart(group *assemblyGroup, p *groupPart, prefix sequencePath) {
	if group.timedOut && group.storedForkName != "" { // the fork's earlier parts were stored for a replay, so store this one too
		a.partStore.storeLatePart(p)
	}
	p.release()
	// If an assembling role waits downstream, send it a done tombstone in two cases. If this part is a done tombstone, the
	// merged record may be waiting there for records that are already acked. If the group is finished (reusable),
	// redelivered records may be waiting there for the merged record, which is already acked.
	if group.merged.Trail != nil && (sequencePath(p.rec.Trail).tombstoneKind() == tombstoneDone || group.reusable.Load()) {
		r := group.merged
		r.Trail = prefix.withKind(tombstoneDone)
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
		// If the fork fails, the parts that did arrive are stored as fragments, so that a replay can complete it later. fork is
		// the name under which they are stored, or "" if no dead letter will refer to them.
		fragments, fork := a.partStore.collectFragments(group)
		tombstone := a.resolveMissingBranches(group, missing)
		if fork != "" && (tombstone == tombstoneDeadLetter || group.rejectErr != nil) {
			group.storedForkName = fork
			a.partStore.storeAsync(fragments, group.parts)
		}
		if tombstone != 0 {
			group.releaseBuffers()
			group.dataParts, group.rejectErr = nil, nil
			if group.merged.Trail == nil { // no downstream role is waiting for the fork
				group.ackAllParts()
				return
			}
			group.merged.Trail = sequencePath(group.merged.Trail).withKind(tombstone)
		}
	}
	group.unacked.Store(1)
	t := &group.slabs.get(1, group, 0).trackers[0] // one ack tracker, numbered 0 and owned by the group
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
		if kind := sequencePath(p.rec.Trail).tombstoneKind(); kind == 0 {
			group.dataParts = append(group.dataParts, *p)
		} else {
			// The body of a tombstone names the role that produced no output.
			tombstone, missing = max(tombstone, kind), append(missing, string(p.rec.Body))
			p.release()
		}
	}
	if tombstone >= tombstoneForkLevel { // the tombstone originated upstream of the fork
		group.merged.Body = []byte(missing[len(missing)-1])
		return tombstone - tombstoneForkLevel
	}
	// A tombstone with placeholderBody only fills a gap in the sequence, and names no role.
	missing = slices.DeleteFunc(missing, func(role string) bool { return role == placeholderBody })
	switch {
	// Return 0 if the fork is already rejected, or if it has data and may be merged. Missing branches are tolerated if the
	// merge accepts any subset of them (a.Any), or if one became a dead letter and the record has HeaderPartial.
	case group.rejectErr != nil,
		len(group.dataParts) > 0 && (len(missing) == 0 || a.Any || tombstone == tombstoneDeadLetter && group.dataParts[0].rec.Header[HeaderPartial] != ""):
		return 0
	case a.Any, tombstone == tombstoneDeadLetter: // nothing to merge, or the record already has its dead letter
		return tombstone
	}
	slices.Sort(missing)
	group.rejectErr = fmt.Errorf("nothing to merge came from %s", strings.Join(slices.Compact(missing), " and "))
	if group.timedOut {
		group.rejectErr = fmt.Errorf("%w within the timeout of %v", group.rejectErr, a.Timeout)
	}
	return 0
}

// tick advances the timeout clock of each waiting fork, and delivers those that have timed out. links lists the inbound
// links, from which tick names the missing branches.
func (a *assembler) tick(links iter.Seq[linkKey]) {
	a.evictAckedGroups()
	for _, group := range a.groups {
		if group.delivered {
			continue
		}
		if group.ticks++; group.ticks <= ticksPerTimeout {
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
