package orchestrator

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

// shardCluster simulates a cluster with one sharded role, whose nodes copy shards instantly. The first letter of a
// node's name is its machine. A node whose name ends in "e" is ephemeral.
type shardCluster struct {
	t      *testing.T
	s      *state.State
	places map[topology.NodeID]topology.Place
	frozen topology.NodeID
}

func newShardCluster(t *testing.T, shards, copies int) *shardCluster {
	c := &shardCluster{t: t, s: new(state.State), places: make(map[topology.NodeID]topology.Place)}
	role := topology.Role{Name: "sum", Kind: topology.KindWhole, Nodes: shards, Settings: map[string]string{"copies": strconv.Itoa(copies)}}
	c.apply(state.RaiseFeatureVersion(state.BaselineFeatureVersion))
	c.apply(state.Create(topology.Pipeline{Name: "p", Roles: []topology.Role{role}}))
	return c
}

func (c *shardCluster) apply(cmd state.Command) {
	b, _ := json.Marshal(cmd)
	next, refused, err := state.Next(c.s, &state.Entry{Index: c.s.Index + 1, Command: b})
	if refused != nil || err != nil {
		c.t.Fatal(refused, err)
	}
	c.s = next
}

// runEvent applies an event such as "join a b", and runs rounds until the shards no longer change.
func (c *shardCluster) runEvent(event string) {
	words := strings.Fields(event)
	for _, name := range words[1:] {
		n := topology.Node{ID: topology.NodeID(name), Boot: 1, Roles: []string{"sum"}}
		if strings.HasSuffix(name, "e") {
			n.Tags = []string{topology.TagEphemeral}
		}
		switch words[0] {
		case "join":
			c.places[n.ID] = topology.Place{Machine: name[:1]}
			c.apply(state.Admit(n))
			c.apply(state.Offer("p", "sum", n, false))
		case "drain":
			c.apply(state.Offer("p", "sum", n, true))
		case "eject":
			c.apply(state.Eject("p", "sum", n))
		case "break": // The node restarts, and cannot run the role.
			n.Boot++
			c.apply(state.Admit(n))
		case "kill":
			c.apply(state.Evict(false, n.ID))
		case "evict":
			c.apply(state.GiveUp(n.ID, 1))
		case "freeze":
			c.frozen = n.ID
		}
	}
	for range 100 {
		if !c.runRound() {
			return
		}
	}
	c.t.Fatalf("after %q the shards do not come to rest: %s", event, c)
}

// runRound reports whether the orchestrator or a shard owner has changed anything.
func (c *shardCluster) runRound() bool {
	pl := shardPlanner{
		state: c.s, pipeline: c.s.Pipelines[0], role: "sum", locations: c.places,
		waitedFor: func(pendingOffer) time.Duration { return time.Hour }, responds: func(id topology.NodeID) bool { return id != c.frozen },
	}
	changes := pl.planChanges()
	for _, sh := range pl.pipeline.Shards {
		kind, id := state.ShardCopied, sh.Candidate
		if sh.Owner.Store == 0 {
			kind, id = state.ShardBind, sh.Owner.Node
		}
		if id != "" {
			changes = append(changes, state.ShardChange{Kind: kind, Number: sh.Number, Epoch: sh.Epoch, Replica: state.Replica{Node: id, Store: 1}})
		}
	}
	c.apply(state.Regroup("p", "sum", changes...))
	return len(changes) > 0
}

func (c *shardCluster) String() string {
	if c.s.Pipelines[0].Failed != nil {
		return "failed"
	}
	var groups []string
	for _, sh := range c.s.Pipelines[0].Shards {
		groups = append(groups, fmt.Sprintf("%s/%s", sh.Owner.Node, sh.Backup.Node))
	}
	return strings.Join(groups, " ")
}

func TestShardPlacement(t *testing.T) {
	for _, c := range []struct {
		shards, copies int
		events, want   string
	}{
		{3, 2, "join a b c", "a/b b/c c/a"},
		{3, 1, "join a b c", "a/ b/ c/"},
		{2, 2, "join a, join b", "b/a a/b"},
		{2, 1, "join a, join b", "b/ a/"},
		{1, 2, "join a1 a2 b", "a1/b"},
		{1, 2, "join a1 a2, join b", "a1/b"},
		{1, 2, "join a b c, kill a", "b/c"},
		{1, 2, "join a b c, kill b", "a/c"},
		{1, 2, "join a b, kill a", "b/"},
		{1, 2, "join a b c, drain a", "b/c"},
		{1, 1, "join a b c, drain a", "b/"},
		{1, 2, "join a b c, drain a b c", "a/b"},
		{1, 2, "join a b c, eject a", "b/c"},
		{1, 2, "join a b c, break a", "b/c"},
		{1, 2, "join a b c, kill a b", "a/b"},
		{1, 2, "join a b c, kill a b, join b", "b/c"},
		{1, 2, "join a b c, freeze a, kill b", "a/b"},
		{1, 2, "join a b c, freeze b, kill a", "a/b"},
		{1, 2, "join a b c, kill a b, evict a", "b/"},
		{1, 2, "join a b c, evict a b", "failed"},
		{2, 2, "join ae be c d", "c/d d/c"},
		{2, 2, "join ae be, join c d", "c/d d/c"},
		{2, 1, "join ae be, join c", "c/ c/"},
		{2, 2, "join ae be, join c", "c/ae c/be"},
		{1, 2, "join ae c d, kill c", "d/ae"},
		{1, 2, "join ae c d, kill c, join c", "d/c"},
	} {
		cluster := newShardCluster(t, c.shards, c.copies)
		for event := range strings.SplitSeq(c.events, ", ") {
			cluster.runEvent(event)
		}
		if got := cluster.String(); got != c.want {
			t.Errorf("%s, with copies: %d: got %s, want %s", c.events, c.copies, got, c.want)
		}
	}
}

// Whichever nodes join and leave, one at a time, the shards end up balanced, with their backups on other machines.
func TestShardPlacementConverges(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		copies := 1 + r.IntN(2)
		c := newShardCluster(t, 1+r.IntN(8), copies)
		for i := range 12 {
			if nodes := c.s.Roster; len(nodes) < 2 || r.IntN(5) < 3 {
				c.runEvent(fmt.Sprintf("join %c%d", 'a'+r.IntN(3), i))
			} else {
				c.remove(nodes[r.IntN(len(nodes))].ID, copies == 1 || r.IntN(2) == 0)
			}
			if fault := c.findViolation(copies); fault != "" {
				t.Fatalf("seed %d: %s: %s on %v", seed, fault, c, nodeIDs(c.s.Roster))
			}
		}
	}
}

func (c *shardCluster) remove(id topology.NodeID, drains bool) {
	if drains {
		c.runEvent("drain " + string(id))
		if c.s.HandsOver(id) {
			c.t.Fatalf("%s drains for ever: %s", id, c)
		}
	}
	c.runEvent("kill " + string(id))
}

// findViolation describes what is wrong with the current placement, or returns "".
func (c *shardCluster) findViolation(copies int) string {
	ids := nodeIDs(c.s.Roster)
	owned := make([]int, len(ids))
	for _, sh := range c.s.Pipelines[0].Shards {
		elsewhere := func(id topology.NodeID) bool { return id[0] != sh.Owner.Node[0] }
		switch backed := slices.Contains(ids, sh.Backup.Node); {
		case !slices.Contains(ids, sh.Owner.Node):
			return "no owner"
		case backed != (copies == 2 && len(ids) > 1):
			return "the wrong number of copies"
		case backed && !elsewhere(sh.Backup.Node) && slices.ContainsFunc(ids, elsewhere):
			return "both copies on one machine"
		}
		owned[slices.Index(ids, sh.Owner.Node)]++
	}
	if slices.Max(owned) > slices.Min(owned)+1 {
		return "no balance"
	}
	return ""
}
