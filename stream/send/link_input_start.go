package send

import "weir/stream/wire"

// In a chain of functions that load models, each would start to load only when the one before has produced a record. The
// news that a tap has read a record therefore travels ahead of the records:
//
//  1. A source calls Outlet.AnnounceInput when it has read its first record.
//  2. The outlet sends wire.ShareInputStarted on each present and future link of its default port. Another port may never
//     get a record.
//  3. The inlet closes InputStarted. Its node then prepares the role, and announces the input further.

// AnnounceInput tells the roles at the default port that records will probably follow. Further calls have no effect.
func (o *Outlet) AnnounceInput() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.hasInput {
		return
	}
	o.hasInput = true
	for _, e := range o.edges {
		for _, s := range e.senders {
			s.announceInput()
		}
	}
}

// announceInput queues the announcement on one link. The caller must hold Outlet.mu.
func (s *Sender) announceInput() {
	if s.edge.spec.Port == "" {
		s.balancer.queueMessage(wire.Share{Kind: wire.ShareInputStarted})
	}
}
