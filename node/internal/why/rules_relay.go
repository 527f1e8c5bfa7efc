package why

import "weir/node/api"

// checkRelay detects an edge whose sender is blocked although the role could accept more, and whose records pass through
// a relay. It refines the rules for slow links and for packet loss: a relay drops what it cannot forward in time.
func checkRelay(r *roleLoad) *api.Limit {
	if r.blocked() >= minBlocked {
		return nil
	}
	for _, e := range r.in {
		for _, sender := range e.from.instances {
			if sender.blocked() < minBlocked {
				continue
			}
			for _, receiver := range r.instances {
				before, after := sender.sample.Before.Paths[receiver.nodeID()], sender.sample.After.Paths[receiver.nodeID()]
				if after.Relay != "" && after.Sent > before.Sent {
					return e.blame(api.CauseRelay, "Give these nodes a direct path: see weir status network.",
						"Its records from %s to %s pass through the relay %s, and a round trip takes %s.",
						sender.nodeID(), receiver.nodeID(), after.Relay, formatDuration(after.RTT))
				}
			}
		}
	}
	return nil
}
