package check

import "time"

// Flow is a throughput requirement for a period of a simulated run. Between From and To, the taps must read at least
// Records records that are acked in time. Late acks do not count, so a cluster fails the requirement if it keeps
// sending records to an unhealthy node that delays them.
type Flow struct {
	From, To time.Duration // since the start of the run
	Within   time.Duration // the longest time from the first read of a record to its ack
	Records  int           // the minimum number of records
}

// throughputChecker checks a run against the throughput requirements that its scenario lists in Expect.Flows. The
// string that it passes with each violation is the code of the throughput property.
type throughputChecker struct {
	run     *checkedRun
	readAt  map[uint64]time.Duration // by record: when it was first read
	ackedAt map[uint64]time.Duration // by record: when it was first acked
}

func newThroughputChecker(run *checkedRun) *throughputChecker {
	return &throughputChecker{run: run, readAt: make(map[uint64]time.Duration), ackedAt: make(map[uint64]time.Duration)}
}

func (c *throughputChecker) observe(e *Event) {
	// Text is the name of the event's partition, from which TapOf extracts the role. Whole is the set of whole-input roles.
	// Such a role emits its program's output by reading it from a file, which causes the same events as a tap's reads.
	// Those records are not new input, so they do not count.
	if len(c.run.expect.Flows) == 0 || e.Kind != EventRead && e.Kind != EventAcked || c.run.expect.Whole[TapOf(e.Text)] {
		return
	}
	times := c.readAt
	if e.Kind == EventAcked {
		times = c.ackedAt
	}
	if _, ok := times[e.Record]; !ok {
		times[e.Record] = e.At
	}
}

func (c *throughputChecker) finish(time.Duration) {
	for _, f := range c.run.expect.Flows {
		c.run.checkCounts["I25"]++
		n := 0
		for record, ackedAt := range c.ackedAt {
			if readAt := c.readAt[record]; f.From <= readAt && readAt < f.To && ackedAt-readAt <= f.Within {
				n++
			}
		}
		if n < f.Records {
			c.run.report("I25", f.To, eventFilter{since: f.From}, "since %v, %d records were read and acked within %v, and %d are expected",
				f.From, n, f.Within, f.Records)
		}
	}
}
