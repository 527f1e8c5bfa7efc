package assembly

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/stream"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// AmplificationHint is the advice in the error for a record that has produced too much output.
const AmplificationHint = "produce less output per record, or raise --memory"

// TicksPerTimeout is how often Assembler.Tick runs during a merge's timeout, which is how long a fork waits for its
// parts. A fork thus waits at most an eighth longer than the timeout.
const TicksPerTimeout = 8

// addToMerge adds a part to the group that collects the parts of its fork, and delivers the group to the role's handler
// once it is complete.
//
// In this file, a fork is one record that an upstream role has copied to several branches. A merge joins what the
// branches made of it. Forks may be nested, so a part's sequence path is split at the innermost one. The elements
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
func (a *Assembler) addToMerge(p *Part) {
	prefix, forkID, elems, wasForked := seqpath.Path(p.Record.SequencePath).SplitAtLastFork()
	p.elems = elems
	// A done tombstone that arose before this fork is meant for an assembling role after the merge.
	if kind := seqpath.Path(p.Record.SequencePath).TombstoneKind(); wasForked && kind > seqpath.TombstoneForkLevel && kind%seqpath.TombstoneForkLevel == seqpath.TombstoneDone {
		a.forwardDoneTombstone(p, prefix.WithKind(kind-seqpath.TombstoneForkLevel), forkID)
		return
	}
	gen := watermark.GenerationID{Source: p.Record.Source, Gen: p.Record.Gen}
	var group *Group
	if wasForked {
		group = a.findOrCreateGroup(groupID{gen, p.Record.Seq, forkGroupKey(forkID, prefix, elems)})
	} else { // the record has not passed through a fork, so it is merged alone
		prefix, forkID = p.Record.SequencePath, p.Record.Path
		group = &Group{slabs: &a.budget.Slabs} // slabs is the pool of ack trackers, the reference counts that decide when a record is acked
	}
	if group.delivered {
		a.handleLatePart(group, p, prefix)
		return
	}
	// The source record is below the low-water mark, so it has already been processed and acked end to end. This part is a
	// late copy from a sender that the network had cut off, and only needs an ack.
	if p.Record.Seq < a.lowWater.FirstUnacked(gen) {
		group.add(p)
		group.ackWithoutDelivery()
		return
	}
	if group.merged.Attempt == 0 { // The merged record is not initialized yet, so this is the fork's first part.
		group.merged = wire.Record{
			Source: p.Record.Source, Gen: p.Record.Gen, Claim: p.Record.Claim, Seq: p.Record.Seq, Path: forkID,
			Attempt: 1, Keyed: true, Slot: p.Record.Slot, // Path is a hash in the record's ID, and is unrelated to the sequence path.
		}
		if len(prefix) > 1 || prefix.IsOrdered() { // another assembling role waits beyond this fork
			group.merged.SequencePath = prefix.WithKind(0) // kind 0 is an ordinary record
		}
		a.out.RequestTick()
	}
	if seqpath.Path(p.Record.SequencePath).TombstoneKind() == seqpath.TombstoneDone {
		// Sometimes reports to the simulator that a rare branch was reached.
		a.hooks.Sometimes("a merge hears that a fork is done with")
		group.ackWithoutDelivery()
		a.handleLatePart(group, p, prefix)
		return
	}
	group.add(p)
	if p.Record.Suspect { // the part is suspected of crashing nodes
		group.merged.Suspect = true
		// If a part has used up its attempts by crashing nodes, the entire fork becomes a dead letter.
		group.merged.Attempt = max(group.merged.Attempt, p.Record.Attempt)
	}
	// Limit the parts of one record. If the fork copied a block, the limit applies to each of the block's lines.
	if limit := MaxAmplifiedBytes(a.budget); group.bytes > limit && group.bytes/max(p.elems.FindForkSize().Lines, 1) > limit {
		group.reject(fmt.Errorf("too much output: the parts of one record have more than %d bytes, a quarter of the memory: %s", limit, AmplificationHint))
	}
	if group.isComplete() {
		a.completeFork(group, nil)
	}
}

// forwardDoneTombstone forwards a done tombstone that is addressed to an assembling role further downstream. The fork
// is still merged here, because other roles may need the result.
func (a *Assembler) forwardDoneTombstone(p *Part, seqPath seqpath.Path, forkID uint64) {
	if p.elems.IsFirst() { // The fork has copied the tombstone to every branch, so forward only the first copy.
		p.Record.Path, p.Record.SequencePath = forkID, seqPath
		a.deliverPart(p)
		return
	}
	p.release()
	a.budget.Slabs.ReleaseOne(p.Tracker)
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
func (a *Assembler) handleLatePart(group *Group, p *Part, prefix seqpath.Path) {
	if group.timedOut && group.storedForkName != "" { // the fork's earlier parts were stored for a replay, so store this one too
		a.storeLatePart(p)
	}
	p.release()
	// If another assembling role follows this merge (the merged record has a sequence path), it may be waiting in vain. Send
	// it a done tombstone in two cases:
	//
	//   - This part is a done tombstone. The merged record may then be waiting there for records that are already acked.
	//   - The merged record is already acked, which has made the group reusable. Redelivered records may be waiting there
	//     for it.
	if group.merged.SequencePath != nil && (seqpath.Path(p.Record.SequencePath).TombstoneKind() == seqpath.TombstoneDone || group.reusable.Load()) {
		r := group.merged
		r.SequencePath = prefix.WithKind(seqpath.TombstoneDone)
		a.out.Queue(&r, p.Tracker, nil, nil)
		return
	}
	a.hooks.Sometimes("a part comes to a merge twice")
	group.addDuplicate(p.Tracker)
}

// completeFork delivers the merged record of a fork. missing names the roles from which nothing arrived before the
// timeout.
func (a *Assembler) completeFork(group *Group, missing []string) {
	group.seal()
	group.dataParts = group.parts
	if group.tombstones > 0 || len(missing) > 0 {
		// If the fork fails, copies of the parts that did arrive (fragments) are stored, so that a replay of its dead letter can
		// complete the merge later. They are stored under forkName, which is "" if no dead letter will refer to them.
		fragments, forkName := a.collectFragments(group)
		tombstone := a.resolveMissingBranches(group, missing)
		if forkName != "" && (tombstone == seqpath.TombstoneDeadLetter || group.rejectErr != nil) {
			group.storedForkName = forkName
			a.storeFragments(fragments, group.parts)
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
	if group.rejectErr == nil && a.out.CanDeliverNow(&group.merged) {
		a.out.DeliverNow(&group.merged, t, nil, group)
		return
	}
	a.out.Queue(&group.merged, t, nil, group)
}

// resolveMissingBranches decides what becomes of a fork for which some branch produced no output. It returns the kind
// of tombstone to forward instead of a merged record. If it returns 0, the group's data parts are merged, or become a
// dead letter if group.rejectErr is set.
func (a *Assembler) resolveMissingBranches(group *Group, missing []string) (tombstone byte) {
	group.dataParts = nil
	for i := range group.parts {
		p := &group.parts[i]
		if kind := seqpath.Path(p.Record.SequencePath).TombstoneKind(); kind == 0 {
			group.dataParts = append(group.dataParts, *p)
		} else {
			// The body of a tombstone names the role that produced no output.
			tombstone, missing = max(tombstone, kind), append(missing, string(p.Record.Body))
			p.release()
		}
	}
	if tombstone >= seqpath.TombstoneForkLevel { // the tombstone originated upstream of the fork
		group.merged.Body = []byte(missing[len(missing)-1])
		return tombstone - seqpath.TombstoneForkLevel
	}
	// A tombstone with seqpath.PlaceholderBody only fills a gap in the sequence, and names no role.
	missing = slices.DeleteFunc(missing, func(role string) bool { return role == seqpath.PlaceholderBody })
	switch {
	// Return 0 if the fork is already rejected, or if it has data and may be merged. Missing branches are tolerated if the
	// merge accepts any subset of them (a.Any), or if one became a dead letter and the record has HeaderPartial.
	case group.rejectErr != nil,
		len(group.dataParts) > 0 && (len(missing) == 0 || a.Any || tombstone == seqpath.TombstoneDeadLetter && group.dataParts[0].Record.Header[stream.HeaderPartial] != ""):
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

// Tick adds one to the tick count of each waiting fork, and completes those that have waited for more than
// TicksPerTimeout ticks. senders lists the roles with a link to the merge, from which Tick names the missing branches.
func (a *Assembler) Tick(senders iter.Seq[string]) {
	a.evictAckedGroups()
	for _, group := range a.groups {
		if group.delivered {
			continue
		}
		if group.timeoutTicks++; group.timeoutTicks <= TicksPerTimeout {
			a.out.RequestTick()
			continue
		}
		a.hooks.Sometimes("the parts of a fork wait no longer")
		var missing []string
		for role := range senders {
			if role != "" && !slices.ContainsFunc(group.parts, func(p Part) bool { return a.senderRole(&p) == role }) {
				missing = append(missing, role)
			}
		}
		if len(missing) == 0 {
			missing = []string{"a branch"}
		}
		group.timedOut = true
		a.completeFork(group, missing)
	}
}
