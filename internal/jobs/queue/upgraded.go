package queue

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/orchestrator"
)

// releasesWait is how long a job waits for this node to learn the releases of the others.
const releasesWait = 3 * time.Second

// hasBacklogs reports whether all nodes know backlogs. Until then jobs go straight to the tap, as older releases expect.
func (m *Manager) hasBacklogs(s *consensus.State) bool {
	return s.Rules >= consensus.RulesKnown || orchestrator.AllKnow(consensus.RulesKnown, s, m.members.Members(), false)
}

// needsBacklog reports whether older releases would ignore a part of a job.
func needsBacklog(j consensus.Job) bool { return j.AtMS != 0 || j.Priority != 0 }

// awaitBacklogs gives the leader time to raise the rules, unless an older node lives. A node that has just started may not have heard of
// all others yet.
func (m *Manager) awaitBacklogs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, releasesWait)
	defer cancel()
	older := func(n gossip.Member) bool { return n.State == gossip.StateAlive && n.Rules < consensus.RulesKnown }
	_ = wait.Until(ctx, m.log.Changed, func() bool { // the caller looks at the State
		return m.hasBacklogs(m.log.State()) || slices.ContainsFunc(m.members.Members(), older)
	})
}
