package send

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
	"weir/topology"
)

// A record may be the reason why a node crashed, and resending it would then crash one node after another. The
// quarantine finds such a poison record with little delay to the others:
//
//  1. When a link's peer dies, each record that one of its handlers may have had becomes a suspect. The other records
//     that were sent to it are only marked as exposed, and become suspects if their next node dies too.
//  2. Suspects are resent a few at a time, alongside ordinary records. A suspect whose handler returns is an ordinary
//     record again, unless it is only postponed (Retry).
//  3. A suspect whose node dies again is isolated, which means that it is sent only to a node without other suspects.
//  4. Once a record has been the only suspect on as many lost nodes as the role allows attempts, it is pending. A pending
//     suspect is not sent anywhere until it is clear whether those nodes died, or were only unreachable. On the last of
//     those nodes, it must have been the only record of any sender (receive.exclusiveRun).
//  5. If they died, the record is poison. The next receiver turns it into a dead letter without calling the handler.
//
// A record is "taken" when it leaves the receiver's queue for a handler, and the receiver reports that to the sender.
// For a suspect, the receiver then waits until the sender has confirmed the report with a TAKEN-ACK frame. A suspect
// that was merely queued is therefore never held responsible. DESIGN.md has the state diagram.

const (
	// suspectInterval is the longest time that the next suspect waits for the previous one to be handled. Most fatal records
	// crash a node within this time, and so are the only suspect when they do. Waiting until the handler returns would be too
	// slow where that takes seconds. The longer suspectIntervalBusy applies if every link already has a suspect. Isolated
	// suspects wait only for a node that has none.
	suspectInterval     = 50 * time.Millisecond
	suspectIntervalBusy = 200 * time.Millisecond
	// maxSerialSuspects is the longest queue of suspects that is sent one at a time. From a longer queue, an eighth is sent
	// together. The death of a node that runs a handler leaves few suspects, since it works on at most 50 records by default.
	// That of a sink's node leaves thousands, and one fsync for each would take many seconds. With this rule, 4096 suspects
	// need about a hundred sends.
	maxSerialSuspects = 64
	// linkStabilityPeriod is how long the links of an edge must be unchanged before a node without a link counts as
	// dead. It matches the time that gossip needs to declare a node dead.
	linkStabilityPeriod = 3 * time.Second
	// maxStabilityWait bounds the wait of a pending suspect if some link keeps opening and closing, so that the links never
	// become stable. After this time, the lost nodes count as dead if none of them has come back, and at least one link has
	// been open for this long, which shows that the sender itself is not cut off.
	maxStabilityWait = 30 * time.Second
)

// crashHistory is the evidence that a record crashes nodes. Most records have none, and their *crashHistory is nil.
type crashHistory struct {
	state             quarantineState
	deaths            []nodeDeath // nodes that died with this record as their only suspect; one per incarnation
	stabilityDeadline time.Time   // for a pending suspect: when it stops waiting for stable links
	// isolation is used instead of state on an edge to a merge or an ordered role, where state stays stateExposed. A sender
	// cannot hold back a record for which such a role waits, so there the receiver runs each suspect alone. On other edges,
	// it only records whether the latest exclusive run has ended.
	isolation isolationState
}

// quarantineState is the degree to which a record is suspected.
type quarantineState uint8

const (
	stateExposed  quarantineState = iota // its node died once, apparently before a handler had the record
	stateSuspect                         // its node died, and a handler may have had the record
	stateIsolated                        // its node died again, so it needs a node without other suspects
)

// nodeDeath records that a link closed in a way which suggests that its peer died.
type nodeDeath struct {
	peer        topology.NodeID
	incarnation uint64
}

// isQuarantined reports whether the record is a suspect, isolated or not. h may be nil.
func (h *crashHistory) isQuarantined() bool { return h != nil && h.state >= stateSuspect }

// recordDeath counts the death of the peer of s against the record, at most once per incarnation.
func (h *crashHistory) recordDeath(s *Sender) {
	if !slices.ContainsFunc(h.deaths, func(old nodeDeath) bool { return old.incarnation == s.incarnation }) {
		h.deaths = append(h.deaths, nodeDeath{s.peer, s.incarnation})
	}
}

// recountDeaths checks the recorded deaths against the current links. It discards a death if the same incarnation has a
// link, because the node is evidently alive. A death is confirmed if the node has come back as another incarnation. It
// is unconfirmed if the node has no link, because it may merely be partitioned.
func (h *crashHistory) recountDeaths(links []*Sender) (confirmed, unconfirmed uint64) {
	if h == nil {
		return 0, 0
	}
	h.deaths = slices.DeleteFunc(h.deaths, func(d nodeDeath) bool {
		switch {
		case slices.ContainsFunc(links, func(s *Sender) bool { return s.incarnation == d.incarnation }):
			return true
		case slices.ContainsFunc(links, func(s *Sender) bool { return s.peer == d.peer }):
			confirmed++
		default:
			unconfirmed++
		}
		return false
	})
	return confirmed, unconfirmed
}

// quarantine holds the suspects of one edge. Protected by Outlet.mu.
type quarantine struct {
	readyToSend     []unassignedRecord // suspects that are ready to be sent
	pendingSuspects []unassignedRecord // pending suspects: they may have crashed enough nodes, but that is not certain yet
	inflight        int                // suspects that are on a link and not yet handled
	lastSentAt      time.Time          // when a suspect was last sent
	linksChangedAt  time.Time          // when a link of the edge last opened or closed
	maxAttempts     uint64             // attempts per record, from the most recent handshake
	hooks           *datapath.Hooks
}

// queuedCount returns the number of suspects that are on no link.
func (q *quarantine) queuedCount() int { return len(q.readyToSend) + len(q.pendingSuspects) }

// blocksOrderedRole reports whether a downstream ordered role is waiting for the next suspect. It ignores isolated
// suspects, which may wait a long time for a free node.
func (q *quarantine) blocksOrderedRole() bool {
	return len(q.readyToSend) > 0 && q.readyToSend[0].crashes.state == stateSuspect && seqpath.Path(q.readyToSend[0].rec.SequencePath).IsOrdered()
}

// recordSent updates the counts after a record has been appended to the link s. It does nothing unless the record is a
// suspect.
func (q *quarantine) recordSent(s *Sender, crashes *crashHistory) {
	if !crashes.isQuarantined() {
		return
	}
	crashes.recountDeaths(s.edge.senders)
	s.suspects.count++
	s.suspects.hasIsolated = crashes.state == stateIsolated
	s.suspects.appendedBelow = s.link.Next()
	if s.suspects.hasIsolated && q.isOneCrashFromLimit(crashes) {
		crashes.isolation.survived = false
		s.suspects.sendTrialFrame(wire.Trial{Seq: s.link.Next() - 1})
	}
	q.inflight++
}

// isOneCrashFromLimit reports whether one more death would make a record poison.
func (q *quarantine) isOneCrashFromLimit(crashes *crashHistory) bool {
	return uint64(len(crashes.deaths))+1 == q.maxAttempts
}

// recordHandled updates the counts after a record on the link s was handled or came back. It does nothing unless the
// record is a suspect.
func (q *quarantine) recordHandled(s *Sender, crashes *crashHistory) {
	if crashes.isQuarantined() {
		s.suspects.count--
		s.suspects.hasIsolated = false // an isolated suspect can only have been this one
		q.inflight--
	}
}

// closedLinkClassifier determines the quarantine state of each unacked record of a link that has closed.
type closedLinkClassifier struct {
	sender        *Sender
	peerMayBeDead bool
	sentBelow     uint64 // records below this link sequence number were written
	singleSuspect bool   // the link had exactly one suspect
	// maxUnreportedTaken is how many more records may have been in a handler when the link closed. The receiver's last report
	// of taken records may have been lost, so this starts at the number that its handlers can hold at a time.
	maxUnreportedTaken uint64

	// On a keyed edge, each slot is divided into lanes, which are finer hash buckets of keys. A receiver handles the records
	// of a lane one at a time, so only the first unhandled one can have been in a handler. occupiedLanes has, for each
	// slot, the lanes in which that first record has been found.
	occupiedLanes [topology.Slots]link.LaneSet
}

// newClassifier returns a classifier for the records of the closed link s.
func (q *quarantine) newClassifier(s *Sender, peerMayBeDead bool) closedLinkClassifier {
	return closedLinkClassifier{sender: s, peerMayBeDead: peerMayBeDead, sentBelow: s.link.SentBelow(),
		singleSuspect: s.suspects.count == 1, maxUnreportedTaken: s.capacity}
}

// classify returns the new crash history of a record of the link. It must be called in the order of the link sequence
// numbers.
func (c *closedLinkClassifier) classify(entry *windowEntry, stage link.Stage, seq uint64) *crashHistory {
	crashes := entry.crashes
	if k := c.sender.edge.keyed; k != nil && k.key.IsForAssembly() { // the edge leads to a merge or an ordered role
		return c.classifyForAssemblingRole(crashes, seq)
	}
	if stage != link.Unhandled {
		return nil
	}
	c.sender.edge.quarantine.recordHandled(c.sender, crashes)
	if entry.keyed {
		wasQueued := c.occupiedLanes[entry.slot]&link.LaneMask(entry.lane) != 0
		if c.occupiedLanes[entry.slot] |= link.LaneMask(entry.lane); wasQueued {
			return crashes // it was queued after an earlier record of its lane
		}
	}
	switch {
	// No node died, or no handler had the record.
	case !c.peerMayBeDead || seq >= c.sentBelow ||
		crashes.isQuarantined() && seq >= c.sender.suspects.confirmedBelow:
		return crashes
	case crashes.isQuarantined():
		// The last death counts only in an exclusive run, and only an isolated suspect gets one.
		ranAlone := crashes.state == stateIsolated && !crashes.isolation.survived
		mayCount := ranAlone || !c.sender.edge.quarantine.isOneCrashFromLimit(crashes)
		if c.singleSuspect && mayCount {
			crashes.recordDeath(c.sender)
		}
		crashes.state = stateIsolated
		return crashes
	// The remaining cases are for a record that was no suspect. A non-nil history means that it was exposed before. A record
	// of a keyed edge skips stateSuspect: it is exposed by the first death, and isolated by the second.
	case entry.keyed && crashes != nil:
		crashes.state = stateIsolated
		return crashes
	case entry.keyed:
		return &crashHistory{state: stateExposed}
	// Any other record is a suspect if it was reported as taken, was exposed before, or may have been taken without a report.
	case seq < c.sender.link.TakenBelow() || crashes != nil || c.maxUnreportedTaken > 0:
		c.maxUnreportedTaken -= min(c.maxUnreportedTaken, 1)
		return &crashHistory{state: stateSuspect}
	}
	return &crashHistory{state: stateExposed}
}

// admitIfSuspect takes a record that has lost its link into quarantine, if it is a suspect. It reports whether it did.
func (q *quarantine) admitIfSuspect(u *unassignedRecord, links []*Sender) bool {
	if !u.crashes.isQuarantined() {
		return false
	}
	if confirmed, unconfirmed := u.crashes.recountDeaths(links); confirmed+unconfirmed >= q.maxAttempts {
		u.crashes.stabilityDeadline = time.Now().Add(maxStabilityWait)
		q.pendingSuspects = append(q.pendingSuspects, *u)
	} else {
		q.readyToSend = append(q.readyToSend, *u)
	}
	return true
}

// resolvePending moves each pending suspect on which evaluateSuspect reaches a decision to readyToSend. It returns when
// to check the others again.
func (q *quarantine) resolvePending(now time.Time, links []*Sender) (nextCheck time.Time) {
	if len(links) == 0 {
		return nextCheck
	}
	q.pendingSuspects = slices.DeleteFunc(q.pendingSuspects, func(u unassignedRecord) bool {
		if recheckAt := q.evaluateSuspect(&u, now, links); !recheckAt.IsZero() {
			nextCheck = recheckAt
			return false
		}
		q.readyToSend = append(q.readyToSend, u)
		return true
	})
	return nextCheck
}

// evaluateSuspect marks a suspect as poison if enough nodes are known to have died with it, by raising its attempt
// number above the limit. If enough of those nodes turn out to be alive, it leaves the suspect unchanged, to be sent
// again. In both cases it returns the zero time. If it cannot decide yet, it returns when to check again.
//
// A node that was only partitioned eventually reconnects, as the same or another incarnation. A node that has no link
// while the other links have been stable for linkStabilityPeriod counts as dead.
func (q *quarantine) evaluateSuspect(u *unassignedRecord, now time.Time, links []*Sender) (nextCheck time.Time) {
	stableAt := q.linksChangedAt.Add(linkStabilityPeriod)
	confirmed, unconfirmed := u.crashes.recountDeaths(links)
	deathsKnown := !now.Before(stableAt) || !now.Before(u.crashes.stabilityDeadline) &&
		slices.ContainsFunc(links, func(s *Sender) bool { return now.Sub(s.openedAt) >= maxStabilityWait })
	switch {
	case confirmed >= q.maxAttempts || confirmed+unconfirmed >= q.maxAttempts && deathsKnown:
		q.hooks.Sometimes("a record is condemned") // reports branch coverage to the simulator
		u.rec.Attempt = q.maxAttempts + 1
	case confirmed+unconfirmed >= q.maxAttempts:
		return stableAt
	}
	return nextCheck
}

// sendDueSuspects calls send for each suspect whose wait is over, until send reports false. It returns when the next
// ones will be due.
func (q *quarantine) sendDueSuspects(now time.Time, links []*Sender, send func(*unassignedRecord) bool) (nextCheck time.Time) {
	if len(q.readyToSend) == 0 {
		return nextCheck
	}
	state, n, sent := q.readyToSend[0].crashes.state, 1, 0
	dueAt := q.lastSentAt.Add(suspectIntervalFor(links))
	switch {
	case state == stateIsolated:
		n = len(q.readyToSend) // as many as there are free nodes
	case q.inflight > 0 && now.Before(dueAt):
		return dueAt
	case len(q.readyToSend) > maxSerialSuspects:
		n = len(q.readyToSend) / 8
	}
	for sent < n && q.readyToSend[sent].crashes.state == state && send(&q.readyToSend[sent]) {
		sent++
	}
	if sent == 0 {
		return nextCheck
	}
	q.hooks.Sometimes("a suspect goes through quarantine")
	q.readyToSend = slices.Delete(q.readyToSend, 0, sent)
	q.lastSentAt = now
	if len(q.readyToSend) > 0 {
		nextCheck = now.Add(suspectIntervalFor(links))
	}
	return nextCheck
}

// suspectIntervalFor returns how long the next suspect waits for the previous one.
func suspectIntervalFor(links []*Sender) time.Duration {
	if hasLinkWithoutSuspect(links) {
		return suspectInterval
	}
	return suspectIntervalBusy
}

// hasLinkWithoutSuspect reports whether some usable link carries no suspect.
func hasLinkWithoutSuspect(links []*Sender) bool {
	return slices.ContainsFunc(links, func(s *Sender) bool { return s.suspects.count == 0 && !s.draining && !s.health.isUnhealthy() })
}

// linkSuspects tracks the suspects on one link. Protected by Outlet.mu.
type linkSuspects struct {
	sender         *Sender
	count          int    // suspects that are on the link and not yet handled
	hasIsolated    bool   // the link's suspect must remain the only one
	appendedBelow  uint64 // link sequence number after the last suspect that was queued for sending
	writtenBelow   uint64 // link sequence number after the last suspect that was written to the stream
	confirmedBelow uint64 // link sequence number in the last TAKEN-ACK sent
	trialFrames    []byte // encoded TRIAL frames that are yet to be written
}

func (*linkSuspects) Handles(t wire.Type) bool { return t == wire.TypeTrial }

// MayHaveFrames reports whether the peer has taken suspects that no TAKEN-ACK has confirmed yet.
func (l *linkSuspects) MayHaveFrames() bool {
	return l.confirmedBelow < min(l.sender.link.TakenBelow(), l.writtenBelow)
}

func (l *linkSuspects) AppendFrames(frames []byte) []byte {
	if l.MayHaveFrames() {
		l.confirmedBelow = l.sender.link.TakenBelow()
		frames = wire.TakenAck{Below: l.confirmedBelow}.Append(frames)
	}
	frames = append(frames, l.trialFrames...)
	l.trialFrames = nil
	return frames
}

func (l *linkSuspects) OnBatchSent() { l.writtenBelow = l.appendedBelow }

// HoldsBatch reports whether the sender must hold back its next batch until it has sent a TAKEN-ACK. The peer reads
// no further batch while it waits with suspects. A TAKEN-ACK that followed such a batch on the stream might never be read.
func (l *linkSuspects) HoldsBatch() bool { return l.confirmedBelow < l.writtenBelow }

// sendTrialFrame queues a TRIAL frame, which precedes the link's next batch. The caller must hold Outlet.mu.
func (l *linkSuspects) sendTrialFrame(t wire.Trial) {
	l.trialFrames = t.Append(l.trialFrames)
	wait.Notify(l.sender.wakeWriter)
}
