package check

import (
	"maps"

	"weir/topology"
)

// fencingChecker checks that receivers fence off stale senders. Reports list this property under the label "I5".
//
//   - Each time a sender reopens a link, the link gets a new incarnation with a higher generation. The history calls an
//     incarnation a Life. A receiver reads only the newest incarnation, and only after the previous one has ended.
//   - A claim is the fencing token of a tap's partition. A receiver that has accepted records under one claim rejects
//     records under older claims.
type fencingChecker struct {
	run    *checkedRun
	links  map[topology.Link]*linkIncarnations
	ended  map[LifeID]bool     // incarnations that their receiver no longer reads
	claims map[claimKey]uint64 // the newest claim under which the node has accepted records
}

// claimKey identifies a source (the reader of a partition) as one receiving node sees it.
type claimKey struct {
	node   topology.NodeID
	source uint64
}

// linkLifecycleKinds are the events that start and end a link incarnation, at the sender and at the receiver.
var linkLifecycleKinds = []EventKind{EventLinkOpen, EventLinkClose, EventLinkAccept, EventLinkEnd}

// linkIncarnations is the receiver's view of one link across its incarnations.
type linkIncarnations struct {
	current LifeID // the incarnation being read, or 0
	newest  LifeID // the incarnation accepted last
}

func newFencingChecker(run *checkedRun) *fencingChecker {
	return &fencingChecker{run: run, links: make(map[topology.Link]*linkIncarnations), ended: make(map[LifeID]bool), claims: make(map[claimKey]uint64)}
}

func (c *fencingChecker) observe(e *Event) {
	switch e.Kind {
	case EventLinkAccept: // the receiver starts to read the incarnation e.Life
		c.checkAccept(e)
	case EventLinkEnd: // the receiver stops reading it
		c.ended[e.Life] = true
		if f := c.links[c.run.history.Life(e.Life).Link]; f != nil && f.current == e.Life {
			f.current = 0
		}
	case EventClaimed: // the node accepts records under the claim e.N, from the source whose ID is in e.Record
		key := claimKey{e.Node, e.Record}
		if e.N < c.claims[key] {
			filter := eventFilter{nodes: []topology.NodeID{e.Node}, kinds: []EventKind{EventClaimed}}
			c.run.report("I5", e.At, filter, "%s takes records of claim %d after records of claim %d", e.Node, e.N, c.claims[key])
		}
		c.claims[key] = e.N
	case EventStarted: // a restarted node may have lost its claims
		maps.DeleteFunc(c.claims, func(key claimKey, _ uint64) bool { return key.node == e.Node })
	case EventTaken: // the receiver's handlers have dequeued records from the link
		if c.ended[e.Life] {
			c.report(e, 0, "%s takes records of a generation that has ended") // 0: no other incarnation is involved
		}
	}
}

// checkAccept checks that a newly accepted incarnation is newer than the previous one, and that the latter has ended.
func (c *fencingChecker) checkAccept(e *Event) {
	c.run.checkCounts["I5"]++
	incarnation := c.run.history.Life(e.Life)
	f := c.links[incarnation.Link]
	if f == nil {
		f = new(linkIncarnations)
		c.links[incarnation.Link] = f
	}
	switch {
	case f.current != 0:
		c.report(e, f.current, "%s reads a new generation before the last one has ended")
	case f.newest != 0 && !isNewer(incarnation, c.run.history.Life(f.newest)):
		c.report(e, f.newest, "%s reads a generation that is not later than the last one")
	}
	f.current, f.newest = e.Life, e.Life
}

// isNewer reports whether a comes from a later boot of the sender than b, or from a later generation of the same boot.
func isNewer(a, b Life) bool {
	return a.Boot > b.Boot || a.Boot == b.Boot && a.Generation > b.Generation
}

// report records a violation on the link of e. format has one %s, for the name of the link. The evidence includes the
// other incarnation, unless that is 0.
func (c *fencingChecker) report(e *Event, other LifeID, format string) {
	c.run.report("I5", e.At, eventFilter{links: []LifeID{e.Life, other}, kinds: linkLifecycleKinds}, format, c.run.history.linkName(e.Life))
}
