package check

import "time"

// quickRoundTrip is the longest round trip for which no time limit is extended.
const quickRoundTrip = 100 * time.Millisecond

// The numbers of consecutive exchanges that an operation may need, including its retries. An exchange is one round trip
// and one write to the Raft log.
const (
	// ElectionExchanges covers an election, or a commit that has to wait for one.
	ElectionExchanges = 25
	// FormationExchanges also covers joining, and the changes of voters, layouts and claims that follow.
	FormationExchanges = 75
	// deliveryExchanges covers a message that is retransmitted, or a few missed heartbeats.
	deliveryExchanges = 10
)

// Conditions describes slow disks and an imperfect network. Unlike a fault, they excuse no lack of progress, and only
// extend the time limits.
type Conditions struct {
	RoundTrip time.Duration // between the two most distant nodes
	Sync      time.Duration // of the slowest disk
	Lossy     bool          // some packets are lost
}

// Extend returns the time limit for an operation of so many exchanges, given its limit on quick machines.
func (c Conditions) Extend(limit time.Duration, exchanges int) time.Duration {
	return limit + time.Duration(exchanges)*(max(c.RoundTrip-quickRoundTrip, 0)+2*c.Sync)
}

// Worst returns the worse value of each field.
func (c Conditions) Worst(other Conditions) Conditions {
	return Conditions{max(c.RoundTrip, other.RoundTrip), max(c.Sync, other.Sync), c.Lossy || other.Lossy}
}

// deliveryTimeout returns how long a message may take to arrive.
func (c Conditions) deliveryTimeout() time.Duration {
	if c.Lossy {
		return c.Extend(3*DeliveryMax, deliveryExchanges) // QUIC doubles its wait after each lost retransmission.
	}
	return c.Extend(DeliveryMax, deliveryExchanges)
}
