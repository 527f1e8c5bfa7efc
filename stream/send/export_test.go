package send

import "weir/stream/internal/link"

// IsolatedSuspects counts the isolated suspects of the outlet's first edge that wait for a node, and those that are on a link
// together with other suspects.
func (o *Outlet) IsolatedSuspects() (waiting, accompanied int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, u := range o.edges[0].quarantine.readyToSend {
		if u.crashes.state == stateIsolated {
			waiting++
		}
	}
	for _, s := range o.edges[0].senders {
		for seq, entry := range s.link.All {
			isIsolated := entry.crashes != nil && entry.crashes.state == stateIsolated
			if isIsolated && s.link.Stage(seq) == link.Unhandled && s.suspects.count > 1 {
				accompanied++
			}
		}
	}
	return waiting, accompanied
}
