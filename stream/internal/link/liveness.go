package link

import "time"

// A link can stop carrying data although its peer is alive and still exchanges heartbeats with this node, for example on
// a network path that drops full-size packets but not small ones. To detect this, a receiver that has work, or is
// receiving bytes, sends an ACK frame at least once per KeepaliveInterval. These frames also tell the sender which records
// the receiver's handlers have taken, that is, started to process. While some written records are not taken yet, the
// sender expects frames, and closes the link after maxSilentChecks intervals without any.
const (
	KeepaliveInterval = 500 * time.Millisecond
	maxSilentChecks   = 5
	SilenceTimeout    = maxSilentChecks * KeepaliveInterval
)

// SilenceDetector counts the consecutive checks at which a frame was expected, but none had arrived. The caller
// provides the clock.
type SilenceDetector struct {
	LastCheckAt  time.Time
	silentChecks int
}

// Check performs one check, and reports whether the link is silent. If the check itself is more than an interval late,
// this process must have been suspended, and could not have received anything. That resets the count. slack extends the
// timeout while either node is overloaded.
func (d *SilenceDetector) Check(now time.Time, frameExpected, gotFrame bool, slack time.Duration) bool {
	late := now.Sub(d.LastCheckAt) >= 2*KeepaliveInterval
	d.LastCheckAt = now
	d.silentChecks++
	if !frameExpected || gotFrame || late {
		d.silentChecks = 0
	}
	return d.silentChecks >= maxSilentChecks+int(slack/KeepaliveInterval)
}
