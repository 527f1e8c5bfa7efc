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
// few records may be resent while there is no fault. The short strings that are passed to report and to the check
// counters are the IDs of these two properties.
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
	case EventHeld: // the node holds N bytes of records, which is a new peak
		// Count how often the property was really tested, which it is only if there is a limit.
		c.run.countCheckIf("I8", c.run.expect.Memory > 0)
		if limit := c.run.expect.Memory; limit > 0 && e.N > limit {
			c.run.report("I8", e.At, nodeFilter(e), "%s holds %d bytes of records, %d is the most", e.Node, e.N, limit)
		}
	case EventSent: // the sequence numbers [N, M) were sent, and Again is how many of them were resends
		// A fault may cause resends for as long as expect.Settle, the time that the cluster has to ack all records.
		if c.faults.undisturbedFor(max(steadyStateDelay, c.run.expect.Settle), e.At) {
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
