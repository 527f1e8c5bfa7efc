package sim

import "time"

// The step "starve NODES 2s" models a machine whose load rises until a node hardly gets the CPU. The node alternates
// between a stall and a short time slice. Each stall is twice as long as the previous one, up to the step's argument.
// During a stall, the node's packets and work are suspended, and so is the timer with which it measures its own delays.
const (
	firstStall       = 250 * time.Millisecond
	starvedTimeSlice = 100 * time.Millisecond
)

// starve stalls a node again and again, until restore is called or the node stops.
func (d *scenarioDriver) starve(m *member, longestStall time.Duration) (restore func()) {
	inc, stall := m.current, min(firstStall, longestStall)
	var stalled, ended bool
	endStall := func() error {
		if stalled {
			stalled = false
			inc.resume()
		}
		return nil
	}
	var beginStall func() error
	beginStall = func() error {
		if ended || m.current != inc {
			return nil
		}
		stalled = true
		inc.suspend()
		endsAt := d.net.Now() + stall
		inc.stallEndsAt.Store(int64(endsAt))
		d.runAt(endsAt, endStall)
		d.runAt(endsAt+starvedTimeSlice, beginStall)
		stall = min(2*stall, longestStall)
		return nil
	}
	d.runAt(d.net.Now(), beginStall)
	return func() {
		ended = true
		_ = endStall() // never fails
	}
}
