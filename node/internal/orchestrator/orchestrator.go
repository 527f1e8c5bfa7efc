// Package orchestrator makes the cluster-wide decisions on the Raft leader, like the controller of a Kafka cluster.
//
// The leader runs a loop, each pass of which is called a round. It compares the replicated State with what gossip and
// the nodes report, and proposes commands to reconcile the two. It:
//
//   - keeps the roster, the log's list of nodes, in step with gossip, and chooses the voters (this file);
//   - prefers voters that reach each other directly, and readmits only nodes that it can reach (paths.go);
//   - decides whether a voter that has stopped keeps its vote (voters_stopped.go), and keeps the others while it is
//     replaced (voters_replacement.go);
//   - hands the leadership to another voter if the leader's own failure would also stop the flow of records, which is
//     called leader placement (leader_placement.go);
//   - assigns shared partitions, those that any node of a tap can read, to nodes (partitions_assign.go);
//   - assigns shards to nodes (shards_placement.go);
//   - removes the roles and edges that a new version of a pipeline lacks, once they have drained (drain.go);
//   - starts and ends scheduled runs (schedule.go);
//   - removes an owned pipeline, one that exists only for a CLI command, once that command has gone (pipeline_owner.go);
//   - declares absent ephemeral nodes lost (ephemeral.go);
//   - raises the cluster's feature version (feature_version.go).
//
// Before the leader evicts a node that appears to be dead, it probes it: it sends the node a request directly, and waits
// for a response. Run starts a goroutine for each probe, and waits for all of them.
package orchestrator

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/internal/report"
	"weir/topology"
)

const (
	// reconcileInterval is the time between two rounds. Nodes that join within one interval share one log entry.
	reconcileInterval = 250 * time.Millisecond
	// voterChangeDelay is how long gossip and the roster must be stable before the voters are changed, so that nodes
	// that start together are considered together. maxVoterChangeDelay limits the wait for that stability.
	voterChangeDelay    = 2 * reconcileInterval
	maxVoterChangeDelay = 5 * time.Second
	// ProbeWait is the timeout for probing a node that appears to be dead. probeValidity is how long the node counts as
	// alive after a successful probe.
	ProbeWait     = time.Second
	probeValidity = 5 * time.Second
	// unseenNodeGrace is how long a new leader waits before it probes the nodes in the roster that gossip does not
	// know. It allows for several gossip exchanges.
	unseenNodeGrace = 15 * time.Second
	// restartGrace is how long a new leader waits for a voter, or for a node with a replicated shard, that gossip does not
	// know. After a restart of the entire cluster, the nodes come back one by one.
	restartGrace = 5 * time.Second
	// voterResponseTimeout is how long a live voter may take to respond to its leader, which sends about ten requests in
	// that time.
	voterResponseTimeout = 300 * time.Millisecond
	defaultVoters        = 3
)

// Membership reports which nodes are alive, and what they can do. It is implemented by gossip.Gossip.
type Membership interface {
	Members() []gossip.Member
	AllHave(gossip.Capability) bool
}

// ClusterLog is the part of the Raft log that the orchestrator uses. It is implemented by consensus.Consensus.
type ClusterLog interface {
	State() *state.State
	Changed() <-chan struct{}
	IsLeader() bool
	Propose(context.Context, state.Command) error
	Probe(context.Context, topology.NodeID) error
}

// Electorate is the voter manager: it changes the set of raft voters. It is implemented by consensus.Consensus, which
// documents the methods.
type Electorate interface {
	AddVoters(ctx context.Context, nodes []topology.NodeID, prevIndex uint64) (failed topology.NodeID, err error)
	RemoveVoter(ctx context.Context, id topology.NodeID, prevIndex uint64) error
	TransferLeadership(ctx context.Context, to topology.NodeID) error
	// Answered returns when a voter last responded to a raft RPC, and whether it has lost its raft state.
	Answered(id topology.NodeID) (respondedAt time.Time, lost bool)
}

// Config holds an orchestrator's settings and its dependencies on the local node.
type Config struct {
	Self       topology.NodeID
	Voters     int // desired number of voters; 0 means 3
	Members    Membership
	ClusterLog ClusterLog // the Raft log
	Electorate Electorate // changes the voters
	// Reports fetches the status reports of nodes. Nodes that do not respond are omitted.
	Reports func(context.Context, []topology.NodeID) map[topology.NodeID]report.Node
	Slack   func() time.Duration // extra time for each timeout while this machine is overloaded; may be nil
	// PeerSlack returns the extra time that an overloaded node needs for its responses. It may be nil.
	PeerSlack func(topology.NodeID) time.Duration
	// PathSlack does the same for a distant node. It may be nil.
	PathSlack func(topology.NodeID) time.Duration
	Log       *slog.Logger
	// Audit counts the responses of a pipeline's programs in mode line, at the end of a scheduled run. It may be nil.
	Audit func(ctx context.Context, pipeline string) (isPending bool, failure string)
	// Places returns the zone and machine of each node, over which voters and shard replicas are spread. If it is nil,
	// all nodes are treated alike.
	Places func() map[topology.NodeID]topology.Place
	// Together is the size of this node's launch group: the number of nodes that one command starts at the same time,
	// including this one, or 0 if unknown. The leader admits such a group all at once. Together requires MembersChanged,
	// which returns a channel that is closed on the next membership change.
	Together       int
	MembersChanged func() <-chan struct{}
	// MoreMayJoin reports whether further nodes are known to be starting. It may be nil.
	MoreMayJoin func() bool
	// IndirectPeers returns, by node, the peers to which it has no direct network path. It may be nil.
	IndirectPeers func(now time.Time) map[topology.NodeID][]topology.NodeID
}

// Orchestrator runs on every node, but acts only while its node is the leader. Everything durable is in the replicated
// log. A new leader starts with no other memory, so it restarts all grace periods.
type Orchestrator struct {
	cfg       Config
	startedAt time.Time
	// progress counts the operations that Run has started, such as rounds and proposals. If it stops growing, Run is
	// stuck, and the leader steps down.
	progress atomic.Uint64

	// The remaining fields are used only by Run.
	leaderSince       time.Time                      // zero unless this node is the leader
	prevMembers       map[topology.NodeID]memberInfo // the members in the previous round
	probedAliveAt     map[topology.NodeID]time.Time  // when a node that gossip considers dead last responded to a probe
	promotionFailedAt map[topology.NodeID]time.Time  // when a node last failed to become a voter
	holderDownSince   map[topology.NodeID]time.Time  // since when the holder of a shared partition has been unreachable
	problemSince      map[pipelineProblem]time.Time  // since when a CLI command's pipeline has been ownerless or unable to start
	// A node announces in the log that it can run a role and host its shards, which is called an offer. offerWaitSince
	// holds the time at which the leader began to wait for each offer that is still missing.
	offerWaitSince   map[pendingOffer]time.Time
	membersChangedAt time.Time // when gossip or the roster last changed
	stableWaitSince  time.Time // when the wait for stable membership started
	prevEpoch        uint64    // State.Epoch in the previous round

	evicted    map[topology.NodeID]evictedNode   // the nodes that must respond to a probe before they are readmitted
	ephemerals map[topology.NodeID]ephemeralNode // what the leader knows of each ephemeral node, to decide when it is lost

	// Leader placement does nothing before nextPlacementAt. Both fields are kept across terms, so that they limit the
	// rate of elections.
	nextPlacementAt  time.Time
	placementBackoff wait.Backoff

	failedPromotions int // the attempts in a row to add voters that have failed
	warnedOfVotersAt time.Time
	// thirdVoterExpectedAt is when a cluster with two voters last had a node that could be the third, or else when this leader
	// first saw only two.
	thirdVoterExpectedAt time.Time

	jobTakeoverTerm uint64 // the last Raft term in which takeOverJobs has run

	runReports   report.History // reports from the nodes of scheduled runs
	runsPolledAt time.Time      // when the nodes of all scheduled runs were last polled
}

// New creates an orchestrator. Run starts it.
func New(cfg Config) *Orchestrator {
	if cfg.Slack == nil {
		cfg.Slack = func() time.Duration { return 0 }
	}
	if cfg.PathSlack == nil {
		cfg.PathSlack = func(topology.NodeID) time.Duration { return 0 }
	}
	if cfg.Places == nil {
		cfg.Places = func() map[topology.NodeID]topology.Place { return nil }
	}
	if cfg.IndirectPeers == nil {
		cfg.IndirectPeers = func(time.Time) map[topology.NodeID][]topology.NodeID { return nil }
	}
	cfg.Voters = cmp.Or(cfg.Voters, defaultVoters)
	o := &Orchestrator{cfg: cfg, startedAt: time.Now(), placementBackoff: wait.Backoff{Min: minPlacementBackoff, Max: maxPlacementBackoff}}
	o.installProgressCounters() // makes each proposal and each fetch of reports increment o.progress
	return o
}

// memberInfo is the part of a gossip.Member that the orchestrator needs.
type memberInfo struct {
	node  topology.Node
	state gossip.State
	since time.Time // when the node entered state, by this node's clock
}

// Run reconciles the cluster whenever this node is the leader, until ctx is done.
func (o *Orchestrator) Run(ctx context.Context) error {
	tick := time.Tick(reconcileInterval)
	var membersChanged <-chan struct{} // nil if new members can wait for the next tick
	for {
		changed, nextRound := o.cfg.ClusterLog.Changed(), tick
		wasLeader := !o.leaderSince.IsZero()
		if !wasLeader && !o.cfg.ClusterLog.IsLeader() {
			nextRound = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-nextRound:
		case <-membersChanged:
		case <-changed:
			// A leader reacts to a change only by assigning new shards, and leaves the rest to the next tick. Any other node goes
			// on, because the change may have made it the leader.
			if wasLeader {
				o.placeNewShards(ctx)
				continue
			}
		}
		membersChanged = nil
		if o.isAwaitingGroup(time.Now()) { // the other nodes of the launch group may still be starting
			membersChanged = o.cfg.MembersChanged()
		}
		if o.cfg.ClusterLog.IsLeader() {
			o.progress.Add(1)
			o.reconcile(ctx, time.Now())
		} else {
			o.leaderSince = time.Time{}
		}
	}
}

// reconcile runs one round. Whatever fails is retried in the next round.
func (o *Orchestrator) reconcile(ctx context.Context, now time.Time) {
	if o.leaderSince.IsZero() {
		o.cfg.Log.Info("leading", "term", o.cfg.ClusterLog.State().Term)
		o.leaderSince, o.stableWaitSince = now, now
		// Do not wait for stable membership before changing voters: the previous leader has done that.
		o.prevMembers, o.membersChangedAt = nil, time.Time{}
		o.probedAliveAt = make(map[topology.NodeID]time.Time)
		o.promotionFailedAt = make(map[topology.NodeID]time.Time)
		o.failedPromotions, o.thirdVoterExpectedAt = 0, time.Time{}
		o.problemSince, o.offerWaitSince = nil, nil
		o.evicted = make(map[topology.NodeID]evictedNode)
		o.ephemerals = make(map[topology.NodeID]ephemeralNode)
		// Restart the delay after which an unreachable node's partitions are reassigned. This leader does not know when that
		// node stopped reading.
		o.holderDownSince = nil
	}
	s := o.cfg.ClusterLog.State()
	members := clusterMembers(o.cfg.Members.Members(), s.LogID)
	// If the previous leader does not respond, give the partitions of jobs taps that it was reading to other nodes.
	o.takeOverJobs(ctx, members)
	// A node is admitted once it appears unchanged in both members and the baseline, which is normally the members of the
	// previous round. While a launch group is starting, admissionBaseline holds all its nodes back until the last appears.
	toAdmit := nodesToAdmit(s, members, o.admissionBaseline(members, now), o.cfg.Self)
	toAdmit = o.withoutUnreachable(ctx, toAdmit, members, now)
	if len(toAdmit) > 0 || o.prevMembers != nil && (s.Epoch != o.prevEpoch || !maps.EqualFunc(members, o.prevMembers, sameMember)) {
		o.membersChangedAt = now
	}
	left, maybeDead := nodesToEvict(s, members, o.cfg.Self, now.Sub(o.leaderSince))
	o.prevMembers, o.prevEpoch = members, s.Epoch
	if len(toAdmit) > 0 {
		o.proposeRosterChange(ctx, state.Admit(toAdmit...), "admitted", nodeIDs(toAdmit))
	}
	if len(left) > 0 {
		o.proposeRosterChange(ctx, state.Evict(true, left...), "evicted nodes that left", left) // true: the nodes left gracefully
	}
	if dead := o.confirmDead(ctx, maybeDead, now); len(dead) > 0 {
		o.proposeRosterChange(ctx, state.Evict(false, dead...), "evicted dead nodes", dead)
		o.recordEvictions(s, dead)
	}
	o.expireEphemeralNodes(ctx, members, now)
	o.raiseFeatureVersion(ctx)
	o.reconcileShards(ctx, now)
	o.assignPartitions(ctx, members, now)
	o.checkOwnedPipelines(ctx, members, now)
	o.finishDraining(ctx)
	o.reconcileSchedules(ctx)
	if o.finishStabilityWait(now) {
		o.reconcileVoters(ctx, members, now)
	}
}

// finishStabilityWait reports whether the wait for stable membership is over, so that the voters may be changed. It is
// over if gossip and the roster have been unchanged for voterChangeDelay, or after maxVoterChangeDelay. In that case, the
// next wait begins.
func (o *Orchestrator) finishStabilityWait(now time.Time) bool {
	if now.Sub(o.membersChangedAt) < voterChangeDelay && now.Sub(o.stableWaitSince) < maxVoterChangeDelay {
		return false
	}
	o.stableWaitSince = now
	return true
}

func (o *Orchestrator) proposeRosterChange(ctx context.Context, c state.Command, logMsg string, ids []topology.NodeID) {
	if err := o.cfg.ClusterLog.Propose(ctx, c); err != nil {
		o.cfg.Log.Info("membership not changed, trying again", "err", err)
		return
	}
	o.cfg.Log.Info(logMsg, "nodes", ids, "epoch", o.cfg.ClusterLog.State().Epoch)
}

// slackFor returns the extra time to wait for a node, because it is distant or either node is overloaded.
func (o *Orchestrator) slackFor(id topology.NodeID) time.Duration {
	slack := max(o.cfg.Slack(), o.cfg.PathSlack(id))
	if o.cfg.PeerSlack == nil {
		return slack
	}
	return max(slack, o.cfg.PeerSlack(id))
}

// confirmDead probes the nodes in maybeDead concurrently, and returns those that do not respond. Nodes that have
// responded within probeValidity are skipped.
func (o *Orchestrator) confirmDead(ctx context.Context, maybeDead []topology.NodeID, now time.Time) (dead []topology.NodeID) {
	var group sync.WaitGroup
	var mu sync.Mutex
	maybeDead = slices.DeleteFunc(slices.Clone(maybeDead), func(id topology.NodeID) bool { return now.Sub(o.probedAliveAt[id]) < probeValidity })
	for _, id := range maybeDead {
		group.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, ProbeWait+o.slackFor(id))
			defer cancel()
			err := o.cfg.ClusterLog.Probe(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				o.probedAliveAt[id] = now
			} else {
				dead = append(dead, id)
			}
		})
	}
	group.Wait()
	if context.Cause(ctx) == context.Canceled {
		return nil // This node is shutting down, and the others had no time to respond.
	}
	slices.Sort(dead)
	return dead
}

// reconcileVoters changes the voters until they are as desired, or a change fails. It does not pause between changes.
// Replacing a voter takes two of them, and in between the number of voters is even, which loses a quorum more easily.
func (o *Orchestrator) reconcileVoters(ctx context.Context, members map[topology.NodeID]memberInfo, now time.Time) {
	for range 2 * consensus.VotersMax { // enough to replace every voter
		o.progress.Add(1)
		s := o.cfg.ClusterLog.State()
		c := o.nextVoterChange(s, members, now)
		if len(c.Add) == 0 && c.Remove == "" && len(c.Transfer) == 0 {
			c = o.duePlacementStep(ctx, s, members, now)
		}
		switch {
		case len(c.Add) > 0:
			if failed, err := o.cfg.Electorate.AddVoters(ctx, c.Add, s.ConfigIndex); err != nil {
				o.reportFailedPromotion(s, c.Add, err, time.Now())
				o.promotionFailedAt[failed] = now
				return
			}
			o.failedPromotions = 0
			o.cfg.Log.Info("voters added", "nodes", c.Add)
		case c.Remove != "":
			if err := o.cfg.Electorate.RemoveVoter(ctx, c.Remove, s.ConfigIndex); err != nil {
				o.cfg.Log.Info("voter not removed, trying again", "peer", c.Remove, "err", err)
				return
			}
			o.cfg.Log.Info("voter removed", "peer", c.Remove)
		default:
			o.transferLeadership(ctx, c.Transfer)
			return
		}
	}
}

// nextVoterChange returns the next change to the voters, not counting leader placement.
func (o *Orchestrator) nextVoterChange(s *state.State, members map[topology.NodeID]memberInfo, now time.Time) consensus.Change {
	alive, left, raftStateLost, unresponsive := o.classifyNodes(s, members, now)
	target := targetVoterCount(s, members, alive, left, o.cfg.Voters)
	c := o.chooseVoters(s, alive, votersToRemove(s, members, left, now), raftStateLost, unresponsive, target)
	if o.awaitsThirdVoter(s, members, left, raftStateLost, target, now) {
		if len(c.Add) == 0 && o.failedPromotions < failedPromotionsBeforeWarning {
			clear(o.promotionFailedAt) // There is no other node to try, so the next round tries the same one again.
		}
		return consensus.Change{Add: c.Add}
	}
	return c
}

// chooseVoters selects the voters, and spreads them over zones and machines. Nodes that were launched as a group belong
// to a single run on one machine, so there is no point in spreading them.
func (o *Orchestrator) chooseVoters(s *state.State, alive, toRemove, raftStateLost, unresponsive map[topology.NodeID]bool, target int) consensus.Change {
	alive = o.directlyConnected(s, alive, target)
	if o.cfg.Together > 0 {
		return consensus.ChooseVoters(s, o.cfg.Self, alive, toRemove, raftStateLost, unresponsive, target)
	}
	return consensus.SpreadVoters(s, o.cfg.Self, o.cfg.Places(), alive, toRemove, raftStateLost, unresponsive, target)
}

// transferLeadership tries the candidates in order, until one of them takes over.
func (o *Orchestrator) transferLeadership(ctx context.Context, candidates []topology.NodeID) {
	for _, id := range candidates {
		err := o.cfg.Electorate.TransferLeadership(ctx, id)
		if err == nil {
			o.cfg.Log.Info("leadership handed over", "peer", id)
			return
		}
		o.cfg.Log.Debug("leadership not handed over, trying another node", "peer", id, "err", err)
	}
}

// classifyNodes returns the sets that consensus.ChooseVoters needs: the nodes that are alive, those that have left, the
// voters that have lost their raft state, and the voters that are not responding. A node whose promotion has failed
// does not count as alive for a while, so that another node is tried.
func (o *Orchestrator) classifyNodes(s *state.State, members map[topology.NodeID]memberInfo, now time.Time) (
	alive, left, raftStateLost, unresponsive map[topology.NodeID]bool,
) {
	alive, left = map[topology.NodeID]bool{o.cfg.Self: true}, make(map[topology.NodeID]bool)
	raftStateLost, unresponsive = make(map[topology.NodeID]bool), make(map[topology.NodeID]bool)
	for id, m := range members {
		listed, _ := s.Node(id)
		switch departed := m.state == gossip.StateLeft || s.HasLeft(id, m.node.Boot); {
		// The previous leader admitted a newer incarnation of the node, which gossip has not reported here yet.
		case departed && listed.Boot > m.node.Boot:
			alive[id] = s.IsVoter(id) // Keep its vote if it has one, but do not make it a voter yet.
		case departed:
			left[id] = true
		case m.state == gossip.StateAlive || now.Sub(o.probedAliveAt[id]) < probeValidity:
			// A client node is the temporary node of a CLI command. It will soon be gone, so it is never made a voter.
			alive[id] = s.IsVoter(id) || now.Sub(o.promotionFailedAt[id]) >= probeValidity && !isCallerNode(s, id)
		}
	}
	for _, id := range s.Voters {
		var respondedAt time.Time
		respondedAt, raftStateLost[id] = o.cfg.Electorate.Answered(id)
		raftStateLost[id] = raftStateLost[id] || s.GaveUp(id) // A voter that was declared lost counts too.
		unresponsive[id] = id != o.cfg.Self && time.Since(respondedAt) > voterResponseTimeout+o.slackFor(id)
		if _, seen := members[id]; !seen && (now.Sub(respondedAt) < restartGrace || now.Sub(o.leaderSince) < restartGrace) {
			alive[id] = true // When a cluster restarts, its nodes come back one by one.
		}
	}
	return alive, left, raftStateLost, unresponsive
}

// clusterMembers returns the members that belong to the log with logID, or to no log yet.
func clusterMembers(all []gossip.Member, logID uint64) map[topology.NodeID]memberInfo {
	members := make(map[topology.NodeID]memberInfo, len(all))
	for _, m := range all {
		if m.LogID == 0 || m.LogID == logID {
			node := topology.Node{ID: m.ID, Boot: m.Boot, Addr: m.Addr, Roles: m.Roles, Tags: m.Tags, Disk: m.Disk}
			members[m.ID] = memberInfo{node, m.State, m.Since}
		}
	}
	return members
}

// nodesToAdmit returns the live members that are missing from the roster, or whose roster entry is outdated. A member
// other than self must be unchanged since prev, the previous round, so that nodes that join together share one log
// entry.
func nodesToAdmit(s *state.State, members, prev map[topology.NodeID]memberInfo, self topology.NodeID) (nodes []topology.Node) {
	for id, m := range members {
		known, ok := s.Node(id)
		switch {
		case m.state != gossip.StateAlive || s.HasLeft(id, m.node.Boot):
		case ok && (m.node.Boot < known.Boot || m.node.Equal(known)):
		case id == self || sameMember(m, prev[id]):
			nodes = append(nodes, m.node)
		}
	}
	slices.SortFunc(nodes, func(a, b topology.Node) int { return cmp.Compare(a.ID, b.ID) })
	return limitToOneEntry(nodes)
}

// maxAdmitRoleBytes limits the total size of the roles and tags in one Admit command. It is half the maximum size of a
// log entry.
const maxAdmitRoleBytes = 512 << 10

// limitToOneEntry returns the longest prefix of nodes that fits comfortably into one log entry. The remaining nodes
// wait for the next round.
func limitToOneEntry(nodes []topology.Node) []topology.Node {
	size := 0
	for i, n := range nodes {
		size += len(strings.Join(slices.Concat(n.Roles, n.Tags), `","`))
		if i > 0 && size > maxAdmitRoleBytes {
			return nodes[:i]
		}
	}
	return nodes
}

// nodesToEvict returns the nodes in the roster that have left gracefully, and those that may be dead. leaderFor is how
// long this node has been the leader. A node that gossip does not know may be dead too, but a new leader first gives it
// a grace period to appear. That period is shorter for a node with a replicated shard, because the shard's other replica
// could take over.
func nodesToEvict(s *state.State, members map[topology.NodeID]memberInfo, self topology.NodeID,
	leaderFor time.Duration) (left, maybeDead []topology.NodeID) {
	for _, n := range s.Roster {
		m, known := members[n.ID]
		graceOver := leaderFor > unseenNodeGrace || leaderFor > restartGrace && holdsReplicatedShard(s, n.ID)
		known = known && m.node.Boot >= n.Boot // A node can restart, join the roster and die before gossip reports that incarnation.
		switch {
		case n.ID == self:
		case !known && !graceOver:
		case !known, m.state == gossip.StateDead:
			maybeDead = append(maybeDead, n.ID)
		case m.state == gossip.StateLeft:
			left = append(left, n.ID)
		}
	}
	return left, maybeDead
}

func sameMember(a, b memberInfo) bool {
	return a.state == b.state && a.node.Equal(b.node)
}

func nodeIDs(nodes []topology.Node) (ids []topology.NodeID) {
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	return ids
}
