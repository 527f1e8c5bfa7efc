package orchestrator

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/node/internal/report"
	"weir/topology"
)

// voterCluster is a fake cluster without a network or a clock. Each change of the voters takes effect immediately, and
// a leadership transfer changes the leader.
type voterCluster struct {
	*fakeCluster
	leader    topology.NodeID
	target    int
	places    map[topology.NodeID]topology.Place
	unhealthy map[topology.NodeID]report.Node
}

// newVoterCluster builds a cluster from two lists that are separated by spaces. Each node has an ID, optional roles and
// optional traits, as in "a=tap,sink:disk:zone1". The first voter is the leader.
func newVoterCluster(nodes, voters string) *voterCluster {
	c := &voterCluster{fakeCluster: new(fakeCluster), places: make(map[topology.NodeID]topology.Place), unhealthy: make(map[topology.NodeID]report.Node)}
	c.state.LogID = 7
	c.state.Pipelines = []state.Pipeline{
		{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{
			{Name: "kafka", Kind: topology.KindTap, Shared: true}, {Name: "sink", Kind: topology.KindSink}, {Name: "tap", Kind: topology.KindTap},
			{Name: "total", Kind: topology.KindWhole}, {Name: "work", Kind: topology.KindEach},
		}}},
		{Pipeline: topology.Pipeline{Name: "q", Roles: []topology.Role{{Name: "other", Kind: topology.KindEach}}}},
	}
	for _, word := range strings.Fields(nodes) {
		traits := strings.Split(word, ":")
		id, roles, _ := strings.Cut(traits[0], "=")
		has := func(trait string) bool { return slices.Contains(traits[1:], trait) }
		m := liveMember(id, strings.Split(roles, ",")...)
		m.Disk, m.Since = has("disk"), time.Now()
		for _, trait := range traits[1:] {
			switch {
			case trait == "ephemeral", trait == "caller":
				m.Tags = append(m.Tags, "weir-"+trait)
			case strings.HasPrefix(trait, "zone"):
				c.places[m.ID] = topology.Place{Zone: trait, Machine: id}
			case trait == "draining":
				c.unhealthy[m.ID] = report.Node{Draining: true}
			case trait == "slow":
				c.unhealthy[m.ID] = report.Node{LogWrite: time.Second}
			case trait == "resigned":
				c.state.Recent = []state.Election{{Leader: m.ID}, {Reason: "it stalled", CommittedMS: time.Now().UnixMilli()}}
			case trait == "dead":
				m.State = gossip.StateDead
			case trait == "stopped":
				m.State = gossip.StateLeft
			case trait == "gone":
				m.State, m.Since = gossip.StateLeft, time.Now().Add(-stoppedVoterGracePeriod)
			}
		}
		if has("leaving") || m.State == gossip.StateLeft {
			c.state.Departed = append(c.state.Departed, state.Departure{ID: m.ID, Boot: m.Boot})
		} else if !has("dead") {
			c.state.Roster = append(c.state.Roster, topology.Node{ID: m.ID, Boot: m.Boot, Roles: m.Roles, Tags: m.Tags, Disk: m.Disk})
		}
		c.members = append(c.members, m)
	}
	for _, id := range strings.Fields(voters) {
		c.state.Voters = append(c.state.Voters, topology.NodeID(id))
	}
	c.leader = c.state.Voters[0]
	c.target = max(defaultVoters, len(c.state.Voters))
	return c
}

func (c *voterCluster) TransferLeadership(_ context.Context, to topology.NodeID) error {
	c.recordAction("transfer %s", to)
	c.leader = to
	return nil
}

func healthyReports(_ context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
	reports := make(map[topology.NodeID]report.Node)
	for _, id := range ids {
		reports[id] = report.Node{ID: id}
	}
	return reports
}

func (c *voterCluster) reports(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
	reports := healthyReports(ctx, ids)
	maps.Copy(reports, c.unhealthy)
	return reports
}

// runUntilStable runs enough rounds for any sequence of changes, and returns the changes. Each round uses a new
// orchestrator, so that no backoff applies.
func (c *voterCluster) runUntilStable() string {
	for range 10 {
		o := New(Config{
			Self: c.leader, Voters: c.target, ClusterLog: c, Electorate: c, Reports: c.reports, Log: slog.New(slog.DiscardHandler),
			Places: func() map[topology.NodeID]topology.Place { return c.places },
			Slack:  func() time.Duration { return time.Hour }, // A busy machine must not make a voter seem silent.
		})
		o.reconcileVoters(context.Background(), clusterMembers(c.members, c.state.LogID), time.Now())
	}
	return strings.Join(c.actions, ", ")
}

func TestLeaderPlacement(t *testing.T) {
	for _, tt := range []struct{ name, nodes, voters, want string }{
		{"the only tap", "a=tap b=work c=work d=sink e", "a b c", "transfer b"},
		{"the only sink", "a=sink b=tap c", "a b c", "transfer c"},
		{"the only stateful node", "a=total b=work c=work", "a b c", "transfer b"},
		{"the only node of another pipeline's role", "a=work,other b=work c=tap", "a b c", "transfer b"},
		{"one of two sinks stays", "a=sink b=sink c", "a b c", ""},
		{"identical nodes", "a=tap,work,sink b=tap,work,sink c=tap,work,sink d", "a b c", ""},
		{"local input is worse than shared input", "a=tap b=tap,kafka c=kafka", "a b c", "transfer c"},
		{"shards are worse than none", "a=total b=total c=work d=work", "a b c", "transfer c"},
		{"no node qualifies", "a=tap b=work c=sink", "a b c", ""},
		{"no voter qualifies", "a=tap b=work c=sink d e", "a b c", "add [d], remove c, transfer d"},
		{"only one of two sinks qualifies", "a=tap b=work c=total y=sink z=sink", "a b c", "add [y], remove c, transfer y"},
		{"an ephemeral node is a peer, but no candidate", "a=tap b=work c=sink d=work:ephemeral", "a b c", "transfer b"},
		{"ephemeral nodes and callers get no vote", "a=tap b=work c=sink d:ephemeral e:caller", "a b c", ""},
		{"a vote does not leave a disk", "a=tap:disk b=work:disk c=sink:disk d", "a b c", ""},
		{"a node with a disk gets the vote", "a=tap:disk b=work:disk c=sink:disk d e:disk", "a b c", "add [e], remove c, transfer e"},
		{"the vote stays in its zone", "a=tap:zone1 b=work:zone2 c=sink:zone3 d:zone2", "a b c", "add [d], remove b, transfer d"},
		{"a single vote stays", "a=tap b", "a", ""},
		{"a draining voter", "a=tap b:draining c", "a b c", "transfer c"},
		{"a slow disk", "a=tap b:slow c=sink d", "a b c", ""},
		{"a leader that resigned", "a=tap b:resigned c=sink d", "a b c", ""},
		{"a dead voter", "a=tap b:dead c", "a b c", "transfer c"},
		{"a leader that leaves", "a:disk:leaving b=tap:disk c:disk", "a b c", "transfer c"},
	} {
		if got := newVoterCluster(tt.nodes, tt.voters).runUntilStable(); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestLeaderPlacementIgnoresFinishedPipelines(t *testing.T) {
	for done, want := range map[bool]string{false: "", true: "transfer b"} {
		c := newVoterCluster("a=tap b=batch c=sink", "a b c")
		c.state.Pipelines = append(c.state.Pipelines, state.Pipeline{
			Pipeline: topology.Pipeline{Name: "r", Roles: []topology.Role{{Name: "batch", Kind: topology.KindTap}}},
			Claims:   []state.Claim{{Role: "batch", Partition: "b", Done: done}},
		})
		if got := c.runUntilStable(); got != want {
			t.Errorf("done = %v: got %q, want %q", done, got, want)
		}
	}
}

func TestVotesOfStoppedNodes(t *testing.T) {
	for _, tt := range []struct{ name, nodes, want string }{
		{"one of three is leaving", "a b c:leaving", "a b c"},
		{"the leader is leaving", "a:leaving b c", "a b c"},
		{"one of three has stopped", "a b c:stopped", "a b c"},
		{"one of three is gone", "a b c:gone", "a b c"},
		{"the second of three is leaving", "a b:leaving c:stopped", "a"},
		{"the second of three leads", "a:leaving b c:stopped", "b"},
		{"one is dead, and one is leaving", "a b:leaving c:dead", "a"},
		{"all are leaving", "a:leaving b:leaving c:leaving", "a b c"},
		{"one of five is gone", "a b c d e:gone", "a b c d e"},
		{"the second of five is leaving", "a b c d:leaving e:stopped", "a b c d e"},
		{"two of five are gone", "a b c d:gone e:gone", "a b c"},
		{"the third of five is leaving", "a b c:stopped d:stopped e:leaving", "a b e"},
	} {
		var nodes, voters []string
		for _, word := range strings.Fields(tt.nodes) {
			nodes, voters = append(nodes, word+":disk"), append(voters, word[:1])
		}
		c := newVoterCluster(strings.Join(nodes, " "), strings.Join(voters, " "))
		changes := c.runUntilStable()
		if got := fmt.Sprint(c.state.Voters); got != "["+tt.want+"]" {
			t.Errorf("%s: the voters are %s after %q, want %s", tt.name, got, changes, tt.want)
		}
	}
	for nodes, want := range map[string]string{
		// Without a disk, c cannot return as a voter, but it may be restarting, so b stays for now.
		"a b c:stopped":                       "remove c",
		"a:disk b:disk c:disk:stopped d:disk": "add [d], remove c",
	} {
		if got := newVoterCluster(nodes, "a b c").runUntilStable(); got != want {
			t.Errorf("%s: got %q, want %q", nodes, got, want)
		}
	}
}
