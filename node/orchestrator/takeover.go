package orchestrator

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// predecessorWait is how long the last leader may take to answer the new one, after that one's first commit.
	predecessorWait = 100 * time.Millisecond
	predecessorLook = 10 * time.Millisecond
)

// takeOverJobs reassigns the jobs that the last leader read, unless it answers. It was silent for a whole election then, and gossip
// would need seconds to confirm that. It runs once in each term.
func (o *Orchestrator) takeOverJobs(ctx context.Context, members map[topology.NodeID]member) {
	s := o.cfg.Ledger.State()
	if s.Leader != o.cfg.Self || s.Term == o.takenOver || len(s.Recent) < 2 {
		return
	}
	o.takenOver = s.Term
	last := s.Recent[len(s.Recent)-2].Leader
	if last == o.cfg.Self || !s.Votes(last) {
		return
	}
	alive := func(id topology.NodeID) bool {
		return id == o.cfg.Self || id != last && members[id].state == gossip.StateAlive
	}
	deadline := time.Now().Add(predecessorWait + o.cfg.Slack())
	for _, p := range s.Pipelines {
		claims := toAssign(s, p, alive, func(topology.NodeID) time.Duration { return takeoverJobs })
		claims = slices.DeleteFunc(claims, func(c consensus.Claim) bool {
			role, _ := p.Role(c.Role)
			before, _ := p.Claim(c.Role, c.Partition)
			return role.Jobs == nil || before.Holder != last
		})
		if len(claims) > 0 && (o.answersBy(ctx, last, deadline) || !o.claim(ctx, p.Name, claims)) {
			return
		}
	}
}

// answersBy reports whether a voter has just answered this leader, or does so before a deadline.
func (o *Orchestrator) answersBy(ctx context.Context, id topology.NodeID, deadline time.Time) bool {
	for {
		if at, _ := o.cfg.Electorate.Answered(id); time.Since(at) < silentAfter {
			return true
		}
		if !time.Now().Before(deadline) || wait.Sleep(ctx, predecessorLook) != nil {
			return false
		}
	}
}
