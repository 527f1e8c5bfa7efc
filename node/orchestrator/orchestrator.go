// Package orchestrator, which programs that use weir do not need, makes the decisions of the leader. It keeps the roster in step with
// gossip, chooses voters (departed.go) and their leader (leader.go), assigns shared partitions (assign.go) and shards (placement.go), ends
// roles and edges that a new version of a pipeline lacks (settle.go), removes the pipelines of callers that are gone (owner.go), and forgets
// ephemeral nodes (forget.go).
//
// Run starts a goroutine for each node that it probes, and waits for all of them.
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
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/report"
	"weir/topology"
)

const (
	// lookEvery is how often the leader compares members and roster. Nodes that join in between share one entry of the log.
	lookEvery = 250 * time.Millisecond
	// votersSettle is how long members and roster must stay the same before voters change, so that nodes that start together are
	// seen together. votersSettleMax is the longest wait for that.
	votersSettle    = 2 * lookEvery
	votersSettleMax = 5 * time.Second
	// ProbeWait is how long a node that seems dead may take to answer. probeAgain is how long it counts as alive after that.
	ProbeWait  = time.Second
	probeAgain = 5 * time.Second
	// unseenMax is how long a new leader waits before it probes nodes of the roster that gossip does not know: several exchanges
	// of gossip.
	unseenMax = 15 * time.Second
	// restartMax is how long a voter may be missing after all nodes were restarted.
	restartMax = 5 * time.Second
	// silentAfter is how long a living voter may take to answer its leader. The leader asks about ten times meanwhile.
	silentAfter   = 300 * time.Millisecond
	votersDefault = 3
)

// Membership is gossip.
type Membership interface {
	Members() []gossip.Member
}

// Ledger is the log.
type Ledger interface {
	State() *consensus.State
	Changed() <-chan struct{}
	IsLeader() bool
	Propose(context.Context, consensus.Command) error
	Probe(context.Context, topology.NodeID) error
}

// Electorate changes who votes.
type Electorate interface {
	AddVoters(ctx context.Context, nodes []topology.NodeID, prev uint64) (lags topology.NodeID, err error)
	RemoveVoter(ctx context.Context, id topology.NodeID, prev uint64) error
	TransferLeadership(ctx context.Context, to topology.NodeID) error
	Answered(id topology.NodeID) (at time.Time, lost bool)
}

// Config is what an orchestrator uses of its node.
type Config struct {
	Self       topology.NodeID
	Voters     int // how many there shall be; 0 = 3
	Members    Membership
	Ledger     Ledger
	Electorate Electorate
	// Reports asks nodes for their reports, and leaves out those that do not answer.
	Reports func(context.Context, []topology.NodeID) map[topology.NodeID]report.Node
	Slack   func() time.Duration // is added to each wait for an answer, while this machine is slow; nil = 0
	Log     *slog.Logger
	// Places says where the nodes run, so that voters are spread. nil = all in one place
	Places func() map[topology.NodeID]topology.Place
	// Together is how many nodes start together with this one; 0 = unknown. It needs MembersChanged, whose channel is closed at the next change.
	Together       int
	MembersChanged func() <-chan struct{}
}

// Orchestrator runs on every node, and is idle unless its node leads. A new leader starts with an empty memory.
type Orchestrator struct {
	cfg   Config
	began time.Time
	steps atomic.Uint64

	// only Run uses these
	leading  time.Time                     // since when this node leads; zero: it does not
	seen     map[topology.NodeID]member    // in the round before
	answered map[topology.NodeID]time.Time // when a node answered that gossip calls dead
	refused  map[topology.NodeID]time.Time // when a node could not be made a voter
	away     map[topology.NodeID]time.Time // since when the holder of a shared partition has not answered
	troubled map[trouble]time.Time         // since when
	awaited  map[awaited]time.Time         // since when
	settled  time.Time                     // when members or roster last changed
	waiting  time.Time                     // when the wait for them to settle began
	epoch    uint64                        // in the round before

	ephemerals map[topology.NodeID]ephemeral // see forget.go

	// Leader placement does not act before nextPlacementAt. Both fields outlast a term, so that they limit the rate of elections.
	nextPlacementAt time.Time
	placementPause  wait.Backoff

	takenOver uint64 // the term in which takeOverJobs has run

	runReports report.History // of the nodes of scheduled runs
	runsAsked  time.Time      // when all of these were last asked
}

// New makes an orchestrator. Run starts it.
func New(cfg Config) *Orchestrator {
	if cfg.Slack == nil {
		cfg.Slack = func() time.Duration { return 0 }
	}
	if cfg.Places == nil {
		cfg.Places = func() map[topology.NodeID]topology.Place { return nil }
	}
	cfg.Voters = cmp.Or(cfg.Voters, votersDefault)
	o := &Orchestrator{cfg: cfg, began: time.Now(), placementPause: wait.Backoff{Min: minPlacementPause, Max: maxPlacementPause}}
	o.countSteps()
	return o
}

// member is the part of a gossip.Member that matters here.
type member struct {
	node  topology.Node
	state gossip.State
	rules int
	since time.Time // when state began
}

// Run makes the decisions while this node leads, until ctx is done.
func (o *Orchestrator) Run(ctx context.Context) error {
	tick := time.Tick(lookEvery)
	var arrived <-chan struct{} // nil: new members wait for the next tick
	for {
		changed, look := o.cfg.Ledger.Changed(), tick
		leads := !o.leading.IsZero()
		if !leads && !o.cfg.Ledger.IsLeader() {
			look = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-look:
		case <-arrived:
		case <-changed:
			if leads { // Otherwise the change may tell that this node begins to lead.
				o.placeNew(ctx)
				continue
			}
		}
		arrived = nil
		if o.gathering(time.Now()) {
			arrived = o.cfg.MembersChanged()
		}
		if o.cfg.Ledger.IsLeader() {
			o.steps.Add(1)
			o.look(ctx, time.Now())
		} else {
			o.leading = time.Time{}
		}
	}
}

// look is one round. The next round tries again what fails.
func (o *Orchestrator) look(ctx context.Context, now time.Time) {
	if o.leading.IsZero() {
		o.cfg.Log.Info("leading", "term", o.cfg.Ledger.State().Term)
		o.leading, o.waiting = now, now
		o.seen, o.settled = nil, time.Time{} // no wait: the last leader has waited
		o.answered = make(map[topology.NodeID]time.Time)
		o.refused = make(map[topology.NodeID]time.Time)
		o.troubled, o.awaited = nil, nil
		o.ephemerals = make(map[topology.NodeID]ephemeral)
		o.away = nil // each takeover is waited for in full: this leader does not know when a holder stopped reading
	}
	s := o.cfg.Ledger.State()
	members := ours(o.cfg.Members.Members(), s.LogID)
	o.takeOverJobs(ctx, members)
	joins := toAdmit(s, members, o.steady(members, now), o.cfg.Self)
	if len(joins) > 0 || o.seen != nil && (s.Epoch != o.epoch || !maps.EqualFunc(members, o.seen, sameMember)) {
		o.settled = now
	}
	left, lost := toEvict(s, members, o.cfg.Self, now.Sub(o.leading))
	o.seen, o.epoch = members, s.Epoch
	if len(joins) > 0 {
		o.propose(ctx, consensus.Admit(joins...), "admitted", idsOf(joins))
	}
	if len(left) > 0 {
		o.propose(ctx, consensus.Evict(true, left...), "evicted those that left", left)
	}
	if dead := o.probe(ctx, lost, now); len(dead) > 0 {
		o.propose(ctx, consensus.Evict(false, dead...), "evicted the dead", dead)
	}
	o.forget(ctx, members, now)
	o.raise(ctx, members)
	o.regroup(ctx, now)
	o.assign(ctx, members, now)
	o.watchOwners(ctx, members, now)
	o.settle(ctx)
	o.schedule(ctx)
	if o.calm(now) {
		o.vote(ctx, members, now)
	}
}

// calm reports whether members and roster have settled, or the wait for that is over.
func (o *Orchestrator) calm(now time.Time) bool {
	if now.Sub(o.settled) < votersSettle && now.Sub(o.waiting) < votersSettleMax {
		return false
	}
	o.waiting = now
	return true
}

func (o *Orchestrator) propose(ctx context.Context, c consensus.Command, what string, ids []topology.NodeID) {
	if err := o.cfg.Ledger.Propose(ctx, c); err != nil {
		o.cfg.Log.Info("roster not changed, trying again", "err", err)
		return
	}
	o.cfg.Log.Info(what, "nodes", ids, "epoch", o.cfg.Ledger.State().Epoch)
}

// probe returns the nodes that do not answer.
func (o *Orchestrator) probe(ctx context.Context, lost []topology.NodeID, now time.Time) (dead []topology.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, ProbeWait+o.cfg.Slack())
	defer cancel()
	var group sync.WaitGroup
	var mu sync.Mutex
	lost = slices.DeleteFunc(slices.Clone(lost), func(id topology.NodeID) bool { return now.Sub(o.answered[id]) < probeAgain })
	for _, id := range lost {
		group.Go(func() { // ended by ProbeWait
			err := o.cfg.Ledger.Probe(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				o.answered[id] = now
			} else {
				dead = append(dead, id)
			}
		})
	}
	group.Wait()
	if context.Cause(ctx) == context.Canceled {
		return nil // this node stops, and the others had no time to answer
	}
	slices.Sort(dead)
	return dead
}

// vote changes voters until they are as they shall be, or a change fails. It does not pause in between: with an even number of
// voters, fewer deaths cost the quorum.
func (o *Orchestrator) vote(ctx context.Context, members map[topology.NodeID]member, now time.Time) {
	for range 2 * consensus.VotersMax { // enough to replace all of them
		o.steps.Add(1)
		s := o.cfg.Ledger.State()
		c := o.nextVoters(s, members, now)
		if len(c.Add) == 0 && c.Remove == "" && len(c.Transfer) == 0 {
			c = o.placeLeader(ctx, s, members, now)
		}
		switch {
		case len(c.Add) > 0:
			if lags, err := o.cfg.Electorate.AddVoters(ctx, c.Add, s.ConfigIndex); err != nil {
				o.cfg.Log.Info("voters not added, trying again", "nodes", c.Add, "err", err)
				o.refused[lags] = now
				return
			}
			o.cfg.Log.Info("voters added", "nodes", c.Add)
		case c.Remove != "":
			if err := o.cfg.Electorate.RemoveVoter(ctx, c.Remove, s.ConfigIndex); err != nil {
				o.cfg.Log.Info("voter not removed, trying again", "peer", c.Remove, "err", err)
				return
			}
			o.cfg.Log.Info("voter removed", "peer", c.Remove)
		default:
			o.handOver(ctx, c.Transfer)
			return
		}
	}
}

// nextVoters returns the next change of voters.
func (o *Orchestrator) nextVoters(s *consensus.State, members map[topology.NodeID]member, now time.Time) consensus.Change {
	alive, left, lost, silent := o.presence(s, members, now)
	return o.chooseVoters(s, alive, releasedVotes(s, members, left, now), lost, silent, voterTarget(s, members, alive, left, o.cfg.Voters))
}

// chooseVoters applies the policy that suits the cluster. Nodes that start together are those of one run on one machine.
func (o *Orchestrator) chooseVoters(s *consensus.State, alive, released, lost, silent map[topology.NodeID]bool, target int) consensus.Change {
	if o.cfg.Together > 0 {
		return consensus.ChooseVoters(s, o.cfg.Self, alive, released, lost, silent, target)
	}
	return consensus.SpreadVoters(s, o.cfg.Self, o.cfg.Places(), alive, released, lost, silent, target)
}

// handOver makes the first of these nodes the leader that accepts.
func (o *Orchestrator) handOver(ctx context.Context, to []topology.NodeID) {
	for _, id := range to {
		err := o.cfg.Electorate.TransferLeadership(ctx, id)
		if err == nil {
			o.cfg.Log.Info("leadership handed over", "peer", id)
			return
		}
		o.cfg.Log.Debug("leadership not handed over, trying another node", "peer", id, "err", err)
	}
}

// presence returns the nodes that are alive, that left, that lost their vote, and the voters that do not answer now. A node that
// could not be made a voter does not count as alive for a while, so that another node is tried.
func (o *Orchestrator) presence(s *consensus.State, members map[topology.NodeID]member, now time.Time) (
	alive, left, lost, silent map[topology.NodeID]bool,
) {
	alive, left = map[topology.NodeID]bool{o.cfg.Self: true}, make(map[topology.NodeID]bool)
	lost, silent = make(map[topology.NodeID]bool), make(map[topology.NodeID]bool)
	for id, m := range members {
		known, _ := s.Node(id)
		switch departed := m.state == gossip.StateLeft || s.HasLeft(id, m.node.Boot); {
		case departed && known.Boot > m.node.Boot: // The last leader has admitted a restart that gossip has not reported here yet.
			alive[id] = s.Votes(id)
		case departed:
			left[id] = true
		case m.state == gossip.StateAlive || now.Sub(o.answered[id]) < probeAgain:
			alive[id] = s.Votes(id) || now.Sub(o.refused[id]) >= probeAgain && !owns(s, id)
		}
	}
	for _, id := range s.Voters {
		var at time.Time
		at, lost[id] = o.cfg.Electorate.Answered(id)
		lost[id] = lost[id] || s.GaveUp(id)
		silent[id] = id != o.cfg.Self && time.Since(at) > silentAfter+o.cfg.Slack()
		if _, seen := members[id]; !seen && (now.Sub(at) < restartMax || now.Sub(o.leading) < restartMax) {
			alive[id] = true // the nodes of a cluster that restarts come one by one
		}
	}
	return alive, left, lost, silent
}

// ours returns the members that have this log, or none yet.
func ours(all []gossip.Member, logID uint64) map[topology.NodeID]member {
	members := make(map[topology.NodeID]member, len(all))
	for _, m := range all {
		if m.LogID == 0 || m.LogID == logID {
			node := topology.Node{ID: m.ID, Boot: m.Boot, Addr: m.Addr, Roles: m.Roles, Tags: m.Tags, Disk: m.Disk}
			members[m.ID] = member{node, m.State, m.Rules, m.Since}
		}
	}
	return members
}

// toAdmit returns the living members that the roster lacks, or has with other data. A member must be the same for two rounds, so
// that nodes that join together share one entry. Only this node itself need not wait. A program that lacks the log's rules stays out.
func toAdmit(s *consensus.State, members, before map[topology.NodeID]member, self topology.NodeID) (nodes []topology.Node) {
	for id, m := range members {
		known, ok := s.Node(id)
		if s.Rules == 0 {
			known.Disk = m.node.Disk // release 0.1.0 has no Disk: an entry that changed only this would not raise the epoch there
		}
		switch {
		case m.state != gossip.StateAlive || s.HasLeft(id, m.node.Boot) || m.rules < s.Rules:
		case ok && (m.node.Boot < known.Boot || m.node.Equal(known)):
		case id == self || sameMember(m, before[id]):
			nodes = append(nodes, m.node)
		}
	}
	slices.SortFunc(nodes, func(a, b topology.Node) int { return cmp.Compare(a.ID, b.ID) })
	return firstEntry(nodes)
}

// rolesBytesMax is how many bytes the roles and tags in one entry of the log may have: half of state.EntryBytesMax.
const rolesBytesMax = 512 << 10

// firstEntry returns as many of the nodes as fit well into one entry of the log. Further nodes with many roles wait for the next round.
func firstEntry(nodes []topology.Node) []topology.Node {
	size := 0
	for i, n := range nodes {
		size += len(strings.Join(slices.Concat(n.Roles, n.Tags), `","`))
		if i > 0 && size > rolesBytesMax {
			return nodes[:i]
		}
	}
	return nodes
}

// toEvict returns the nodes of the roster that left, and those that seem dead. After the leader has led for a while, nodes that
// gossip does not know seem dead too. That is sooner if a shard could continue without them.
func toEvict(s *consensus.State, members map[topology.NodeID]member, self topology.NodeID, led time.Duration) (left, lost []topology.NodeID) {
	for _, n := range s.Roster {
		m, known := members[n.ID]
		unseen := led > unseenMax || led > restartMax && hasTwin(s, n.ID)
		known = known && m.node.Boot >= n.Boot // A node may restart, join the roster and die before gossip tells of that start.
		switch {
		case n.ID == self:
		case !known && !unseen:
		case !known, m.state == gossip.StateDead:
			lost = append(lost, n.ID)
		case m.state == gossip.StateLeft:
			left = append(left, n.ID)
		}
	}
	return left, lost
}

func sameMember(a, b member) bool {
	return a.state == b.state && a.rules == b.rules && a.node.Equal(b.node)
}

func idsOf(nodes []topology.Node) (ids []topology.NodeID) {
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	return ids
}

// raise makes the cluster use the rules of this program as soon as all nodes know them.
func (o *Orchestrator) raise(ctx context.Context, members map[topology.NodeID]member) {
	s := o.cfg.Ledger.State()
	rules := rulesDue(s, members)
	if rules == s.Rules {
		return
	}
	if err := o.cfg.Ledger.Propose(ctx, consensus.Raise(rules)); err != nil {
		o.cfg.Log.Info("rules not raised, trying again", "err", err)
		return
	}
	o.cfg.Log.Info("all nodes are upgraded: older programs cannot join from now on", "rules", rules)
}

// allKnow reports whether the nodes of the roster, the voters and all living members know a version of the rules. A voter counts also
// while it is away, because the cluster may need its vote.
func allKnow(rules int, s *consensus.State, members map[topology.NodeID]member) bool {
	for _, m := range members {
		if m.state == gossip.StateAlive && m.rules < rules {
			return false
		}
	}
	return !slices.ContainsFunc(slices.Concat(idsOf(s.Roster), s.Voters), func(id topology.NodeID) bool {
		known, _ := s.Node(id)
		return members[id].rules < rules || members[id].node.Boot < known.Boot
	})
}
