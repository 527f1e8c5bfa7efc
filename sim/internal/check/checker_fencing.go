package check

import (
	"maps"

	"weir/topology"
)

// fencingChecker checks that receivers fence off stale senders. The simulator prints a short code with each violation,
// and the code of this property is "I5". The property has two parts:
//
//   - Each opening of a link is an incarnation, which the history calls a Life. The sender numbers its openings, and that
//     number is the incarnation's generation. A receiver reads only the newest incarnation, and only after the previous
//     one has ended.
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
		if link := c.links[c.run.history.Life(e.Life).Link]; link != nil && link.current == e.Life {
			link.current = 0
		}
	case EventClaimed: // the node accepts records under the claim e.N, from the source whose ID is in e.Record
		key := claimKey{e.Node, e.Record}
		if e.N < c.claims[key] {
			// The violation is printed with the events that this filter selects.
			evidence := eventFilter{nodes: []topology.NodeID{e.Node}, kinds: []EventKind{EventClaimed}}
			c.run.report("I5", e.At, evidence, "%s takes records of claim %d after records of claim %d", e.Node, e.N, c.claims[key])
		}
		c.claims[key] = e.N
	case EventStarted: // a restarted node may have forgotten under which claims it has accepted records
		maps.DeleteFunc(c.claims, func(key claimKey, _ uint64) bool { return key.node == e.Node })
	case EventTaken: // the receiver's handlers have dequeued records from the link
		if c.ended[e.Life] {
			c.report(e, 0, "%s takes records of a generation that has ended") // 0: no other incarnation is involved
		}
	}
}

// checkAccept checks that a newly accepted incarnation is newer than the previous one, and that the latter has ended.
func (c *fencingChecker) checkAccept(e *Event) {
	c.run.checkCounts["I5"]++ // counts how often the property was tested
	incarnation := c.run.history.Life(e.Life)
	link := c.links[incarnation.Link]
	if link == nil {
		link = new(linkIncarnations)
		c.links[incarnation.Link] = link
	}
	switch {
	case link.current != 0:
		c.report(e, link.current, "%s reads a new generation before the last one has ended")
	case link.newest != 0 && !isNewer(incarnation, c.run.history.Life(link.newest)):
		c.report(e, link.newest, "%s reads a generation that is not later than the last one")
	}
	link.current, link.newest = e.Life, e.Life
}

// isNewer reports whether a comes from a later boot of the sender than b, or from a later generation of the same boot.
func isNewer(a, b Life) bool {
	return a.Boot > b.Boot || a.Boot == b.Boot && a.Generation > b.Generation
}

// report records a violation on the link of e. format has one %s, for the name of the link. The violation is printed with
// the start and end events of e's incarnation, and with those of the incarnation other, unless that is 0.
func (c *fencingChecker) report(e *Event, other LifeID, format string) {
	c.run.report("I5", e.At, eventFilter{links: []LifeID{e.Life, other}, kinds: linkLifecycleKinds}, format, c.run.history.linkName(e.Life))
}
