package check

import "time"

const (
	// maxResendFraction is the largest fraction of records that may be resent while there is no fault. The rate of
	// failures that the workload causes on purpose (Expect.Fails) is allowed on top of it.
	maxResendFraction = 0.10
	// minResendSample is the number of records that must have been sent for that fraction to be checked.
	minResendSample = 1000
	// steadyStateDelay is how long the traffic takes to become steady after a fault.
	steadyStateDelay = 10 * time.Second
)

// trafficChecker checks two properties of a simulated run. A node must stay within its memory limit for records, and
// few records may be resent while there is no fault.
//
// The run counts how often each property was checked, and records its violations. For both purposes a property is
// identified by a short code, which is the string literal in those calls.
type trafficChecker struct {
	run          *checkedRun
	faults       *faultTracker
	sent, resent uint64 // records, counted only in the steady state
}

func newTrafficChecker(run *checkedRun, faults *faultTracker) *trafficChecker {
	return &trafficChecker{run: run, faults: faults}
}

func (c *trafficChecker) observe(e *Event) {
	switch e.Kind {
	case EventHeld: // the unacked records in a node's memory have reached a new peak of e.N bytes
		// Count how often the property was really tested, which it is only if there is a limit.
		c.run.countCheckIf("I8", c.run.expect.Memory > 0)
		if limit := c.run.expect.Memory; limit > 0 && e.N > limit {
			// The filter selects the events that are shown as evidence: those of this kind on this node.
			c.run.report("I8", e.At, nodeFilter(e), "%s holds %d bytes of records; the limit is %d", e.Node, e.N, limit)
		}
	case EventSent: // the records with sequence numbers in [e.N, e.M) were sent, of which e.Again were resends
		if c.faults.undisturbedFor(c.faults.worst.Extend(steadyStateDelay, deliveryExchanges), e.At) {
			c.sent += e.M - e.N
			c.resent += uint64(e.Again)
		}
	}
}

func (c *trafficChecker) finish(now time.Duration) {
	if c.sent < minResendSample {
		return
	}
	c.run.checkCounts["I16"] += c.sent
	if fraction := float64(c.resent) / float64(c.sent); fraction > maxResendFraction+c.run.expect.Fails {
		c.run.report("I16", now, eventFilter{}, "while nothing disturbed the run %d of %d records were sent again", c.resent, c.sent)
	}
}
