package check

import "time"

const (
	// againShareMax is the largest share of records that may be sent again while there is no fault.
	againShareMax = 0.10
	// againLeast is how many records must have been sent to check this.
	againLeast = 1000
	// steadyAfter is how long after a fault the traffic is steady.
	steadyAfter = 10 * time.Second
)

// trafficRules checks that a node holds no more bytes than it may, and that few records are sent again without a fault.
type trafficRules struct {
	c           *check
	quiet       *quiet
	sent, again uint64 // while there was no fault
}

func newTrafficRules(c *check, q *quiet) *trafficRules { return &trafficRules{c: c, quiet: q} }

func (r *trafficRules) see(e *Event) {
	switch e.Kind {
	case EventHeld:
		r.c.countIf("I8", r.c.x.Memory > 0)
		if most := r.c.x.Memory; most > 0 && e.N > most {
			r.c.violated("I8", e.At, aboutNode(e), "%s holds %d bytes of records, %d is the most", e.Node, e.N, most)
		}
	case EventSent:
		if r.quiet.lasts(max(steadyAfter, r.c.x.Settle), e.At) { // until then records that came back are sent again
			r.sent += e.M - e.N
			r.again += uint64(e.Again)
		}
	}
}

func (r *trafficRules) end(at time.Duration) {
	if r.sent < againLeast {
		return
	}
	r.c.checks["I16"] += r.sent
	if share := float64(r.again) / float64(r.sent); share > againShareMax+r.c.x.Fails {
		r.c.violated("I16", at, subject{}, "while nothing disturbed the run %d of %d records were sent again", r.again, r.sent)
	}
}
