package orchestrator

import (
	"context"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// prevLeaderTimeout is how long the previous leader may take to respond to the new one, after the new leader's
	// first commit.
	prevLeaderTimeout      = 100 * time.Millisecond
	prevLeaderPollInterval = 10 * time.Millisecond
)

// takeOverJobs speeds up the failover of job queues. A tap declared as `tap: jobs` reads submitted jobs from the Raft log,
// and its partitions are claimed like those of any tap. takeOverJobs reassigns the ones that the previous leader was
// reading, unless that node responds promptly. An unresponsive previous leader has already been silent for an entire
// election, and gossip would need several more seconds to declare it dead. takeOverJobs runs once in each term.
func (o *Orchestrator) takeOverJobs(ctx context.Context, members map[topology.NodeID]memberInfo) {
	s := o.cfg.ClusterLog.State()
	// s.Recent lists the latest elections, oldest first.
	if s.Leader != o.cfg.Self || s.Term == o.jobTakeoverTerm || len(s.Recent) < 2 {
		return
	}
	o.jobTakeoverTerm = s.Term
	prevLeader := s.Recent[len(s.Recent)-2].Leader
	// Only a voter responds to the leader's Raft RPCs, so respondsBy can say nothing about a node that no longer votes.
	if prevLeader == o.cfg.Self || !s.IsVoter(prevLeader) {
		return
	}
	alive := func(id topology.NodeID) bool {
		return id == o.cfg.Self || id != prevLeader && members[id].state == gossip.StateAlive
	}
	deadline := time.Now().Add(prevLeaderTimeout + o.cfg.Slack() + o.cfg.PathSlack(prevLeader))
	for _, p := range s.Pipelines {
		// A job partition normally moves to another node once its holder has been down for jobsTakeoverDelay. Plan the claims as
		// if the previous leader had been down for that long. Then keep only the claims for the job partitions that it held.
		claims := planAssignments(s, p, alive, func(topology.NodeID) time.Duration { return jobsTakeoverDelay })
		claims = slices.DeleteFunc(claims, func(c state.Claim) bool {
			role, _ := p.Role(c.Role)
			old, _ := p.Claim(c.Role, c.Partition)
			return role.Jobs == nil || old.Holder != prevLeader // role.Jobs is set only for `tap: jobs`
		})
		// Stop if the previous leader turns out to be alive, or if the new claims cannot be committed.
		if len(claims) > 0 && (o.respondsBy(ctx, prevLeader, deadline) || !o.proposeClaims(ctx, p.Name, claims)) {
			return
		}
	}
}

// respondsBy reports whether a voter has responded to this leader's Raft RPCs within the last voterResponseTimeout, or
// does so before the deadline.
func (o *Orchestrator) respondsBy(ctx context.Context, id topology.NodeID, deadline time.Time) bool {
	for {
		// Electorate manages the voters, and its method Answered returns the time of a voter's last response.
		if respondedAt, _ := o.cfg.Electorate.Answered(id); time.Since(respondedAt) < voterResponseTimeout+o.cfg.PathSlack(id) {
			return true
		}
		if !time.Now().Before(deadline) || wait.Sleep(ctx, prevLeaderPollInterval) != nil {
			return false
		}
	}
}
