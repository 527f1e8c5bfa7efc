package consensus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"weir/consensus/state"
	"weir/internal/tier"
	"weir/topology"
)

func init() { tier.SeedRapid() }

// enrichPipeline has a tap, two processing roles and a sink.
var enrichPipeline = state.Pipeline{Pipeline: topology.Pipeline{Name: "enrich", Roles: []topology.Role{
	{Name: "tap", Kind: topology.KindTap}, {Name: "fb", Kind: topology.KindEach},
	{Name: "tw", Kind: topology.KindEach}, {Name: "db", Kind: topology.KindSink},
}}}

// parseNodes parses a roster such as "a=tap b=fb c+". A + marks a node with a data directory, and a trailing ! an
// ephemeral node.
func parseNodes(text string) (roster []topology.Node) {
	for f := range strings.FieldsSeq(text) {
		f, ephemeral := strings.CutSuffix(f, "!")
		f, disk := strings.CutSuffix(f, "+")
		id, roles, _ := strings.Cut(f, "=")
		n := topology.Node{ID: topology.NodeID(id), Disk: disk}
		if ephemeral {
			n.Tags = []string{topology.TagEphemeral}
		}
		if roles != "" {
			n.Roles = strings.Split(roles, ",")
		}
		roster = append(roster, n)
	}
	slices.SortFunc(roster, func(a, b topology.Node) int { return cmp.Compare(a.ID, b.ID) })
	return roster
}

func parseIDs(text string) (list []topology.NodeID) {
	for f := range strings.FieldsSeq(text) {
		list = append(list, topology.NodeID(f))
	}
	return list
}

func idSet(list []topology.NodeID) map[topology.NodeID]bool {
	m := make(map[topology.NodeID]bool)
	for _, id := range list {
		m[id] = true
	}
	return m
}

func TestChooseVoters(t *testing.T) {
	for _, tt := range []struct {
		name, roster, voters, dead, left, lost, silent string
		self                                           topology.NodeID
		want                                           Change
	}{
		{"nobody admitted yet", "", "t", "", "", "", "", "t", Change{}},
		{"all have left", "", "t x y", "", "t x y", "", "", "t", Change{}},
		{"alone", "t=tap", "t", "", "", "", "", "t", Change{}},
		{"two nodes: the first keeps its vote", "t=tap a", "t", "", "", "", "", "t", Change{}},
		{"three nodes: all vote", "t=tap a d=db", "t", "", "", "", "", "t", Change{Add: parseIDs("a d")}},
		{"three nodes: the sink too", "t=tap a d=db", "a t", "", "", "", "", "t", Change{Add: parseIDs("d")}},
		{"role-less ones first", "t=tap b=fb c=tw d=db x y z", "t", "", "", "", "", "t", Change{Add: parseIDs("x y z")}},
		{"promote before demoting", "t=tap b=fb c=tw d=db x y z", "t x y", "", "", "", "", "t", Change{Add: parseIDs("z")}},
		{"then the tap hands on", "t=tap b=fb c=tw d=db x y z", "t x y z", "", "", "", "", "t", Change{Transfer: parseIDs("x y z")}},
		{"and loses its vote", "t=tap b=fb c=tw d=db x y z", "t x y z", "", "", "", "", "x", Change{Remove: "t"}},
		{"done", "t=tap b=fb c=tw d=db x y z", "x y z", "", "", "", "", "x", Change{}},
		{"with a fellow in the role is as good", "t=tap b=fb c=fb d=tw e=tw z=db", "b c d", "", "", "", "", "b", Change{}},
		{"the only one of a role is better than a tap", "t=tap b=fb c=tw d=db x", "t x b", "", "", "", "", "x", Change{Add: parseIDs("c")}},
		{"pipeline/role counts as the role", "b=enrich/fb c=fb t=enrich/tap d=db x", "b c t", "", "", "", "", "b", Change{Add: parseIDs("x")}},
		{"a dead voter stays while nobody replaces it", "a b c", "a b c", "c", "", "", "", "a", Change{}},
		{"a dead voter is replaced first", "a b c d", "a b c", "c", "", "", "", "a", Change{Add: parseIDs("d")}},
		{"and loses its vote then", "a b c d", "a b c d", "c", "", "", "", "a", Change{Remove: "c"}},
		{"dead before alive", "a b c d e", "a b c t", "c", "", "", "", "a", Change{Remove: "c"}},
		{"an evicted voter is a dead one", "a b d", "a b c d", "", "", "", "", "a", Change{Remove: "c"}},
		{"those who left make room", "a b c", "a b c", "", "c", "", "", "a", Change{Remove: "c"}},
		{"down to one", "a b", "a b", "", "", "", "", "a", Change{Remove: "b"}},
		{"too many", "a b c d e", "a b c d e", "", "", "", "", "a", Change{Remove: "e"}},
		{"the worst first", "t=tap a b c d e", "a d e t", "", "", "", "", "a", Change{Remove: "t"}},
		{"a lost vote goes before another comes", "a b c d", "a b c", "", "", "c", "", "a", Change{Remove: "c"}},
		{"and before a dead one", "a b c d e", "a b c d e", "b", "", "d", "", "a", Change{Remove: "d"}},
		{"who lost its vote may have another", "a b c", "a b", "", "", "c", "", "a", Change{Add: parseIDs("c")}},
		{"disks first", "m1+ m2+ m3+ v1=fb v2=fb", "m1 m2 v1", "", "", "", "", "m1", Change{Add: parseIDs("m3")}},
		{"and who has none loses its vote", "m1+ m2+ m3+ v1=fb v2=fb", "m1 m2 m3 v1", "", "", "", "", "m1", Change{Remove: "v1"}},
		{"a tap with a disk before an idle node without", "a t=tap+ b d=db+ c", "a b c", "", "", "", "", "a", Change{Add: parseIDs("d")}},
		{"of two nodes the one with a disk", "a b+", "a", "", "", "", "", "a", Change{Add: parseIDs("b")}},
		{"which then leads", "a b+", "a b", "", "", "", "", "a", Change{Transfer: parseIDs("b")}},
		{"without a disk while one with a disk is dead", "a+ b+ c+ x", "a b c", "b", "", "", "", "a", Change{Add: parseIDs("x")}},
		{"a disk that is back takes the place", "a+ b+ c+ x", "a c x", "", "", "", "", "a", Change{Add: parseIDs("b")}},
		{"the leader goes last", "a b c d e", "a b c d e", "", "", "", "", "e", Change{Remove: "d"}},
		{"one is gone, one leaves: who is gone goes first", "a b c", "a b c", "c", "b", "", "c", "a", Change{Remove: "c"}},
		{"both have left, one still answers", "a b c", "a b c", "", "b c", "", "c", "a", Change{Remove: "c"}},
		{"then who leaves", "a b", "a b", "", "b", "", "", "a", Change{Remove: "b"}},
		{"one leaves, another died just now", "a b c", "a b c", "", "b", "", "c", "a", Change{Remove: "c"}},
		{"nobody while the one that stays does not answer", "a=tap b c", "a b c", "", "b", "", "c", "a", Change{}},
	} {
		s := &state.State{Roster: parseNodes(tt.roster), Voters: parseIDs(tt.voters), Pipelines: []state.Pipeline{enrichPipeline}}
		left := idSet(parseIDs(tt.left))
		alive := make(map[topology.NodeID]bool)
		for _, n := range s.Roster {
			alive[n.ID] = !left[n.ID] && !slices.Contains(parseIDs(tt.dead), n.ID)
		}
		if got := ChooseVoters(s, tt.self, alive, left, idSet(parseIDs(tt.lost)), idSet(parseIDs(tt.silent)), 3); fmt.Sprint(got) != fmt.Sprint(tt.want) {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

// A node's name consists of its zone, its machine and a letter. Zone u means that the node's location is unknown.
func TestSpreadVoters(t *testing.T) {
	for _, tt := range []struct {
		name, roster, voters string
		want                 Change
	}{
		{"one machine", "x1a x1b x1c x1d", "x1b x1c x1d", Change{}},
		{"a second machine saves no quorum", "x1a x1b x1c x2a x2b", "x1a x1b x1c", Change{}},
		{"nor does a second zone", "x1a x2a x3a y4a y5a", "x1a x2a x3a", Change{}},
		{"two further machines do", "x1a x1b x1c x2a x3a", "x1a x1b x1c", Change{Add: parseIDs("x2a")}},
		{"idle nodes take no vote", "x1a=tap+ x2a=db+ x3a=tap+ x4a+ x5a+", "x1a x2a x3a", Change{}},
		{"a free vote goes to another zone", "x1a x2a x3a y4a", "x1a x2a", Change{Add: parseIDs("y4a")}},
		{"and then to an idle node", "x1a=tap x2a=db x3a=db x4a", "x1a x2a", Change{Add: parseIDs("x4a")}},
		{"one more disk", "x1a+ x2a+ x3a x4a+", "x1a x2a x3a", Change{Add: parseIDs("x4a")}},
		{"ephemeral nodes get no vote", "x1a y2a+! z3a+!", "x1a", Change{}},
		{"nor that of a dead voter", "x1a x2a x4a!", "x1a x2a x3a", Change{}},
		{"a voter that has become ephemeral", "x1a x2a x3a! x4a", "x1a x2a x3a x4a", Change{Remove: "x3a"}},
		{"a leader that has", "x1a! x2a", "x1a x2a", Change{Transfer: parseIDs("x2a")}},
		{"two machines stay as they are", "x1a x1b x2a x2b", "x1a x2a x2b", Change{}},
		{"a third machine", "x1a x1b x2a x3a", "x1a x1b x2a", Change{Add: parseIDs("x3a")}},
		{"the crowded machine loses a vote", "x1a x1b x2a x3a", "x1a x1b x2a x3a", Change{Remove: "x1b"}},
		{"zones before machines", "x1a x2a x3a y4a z5a", "x1a x2a x3a", Change{Add: parseIDs("y4a")}},
		{"machines within a zone", "x1a x1b x2a y4a", "x1a x1b y4a", Change{Add: parseIDs("x2a")}},
		{"a machine before a light load", "x1a x1b x2a x3a=tap", "x1a x1b x2a", Change{Add: parseIDs("x3a")}},
		{"a data dir before all", "x1a+ x1b+ x1c+ y2a", "x1a x1b x1c", Change{}},
		{"voters that are not back yet", "u1a u2a x3a x4a", "x3a u1a u2a", Change{}},
	} {
		s := &state.State{Roster: parseNodes(tt.roster), Voters: parseIDs(tt.voters), Pipelines: []state.Pipeline{enrichPipeline}}
		alive := make(map[topology.NodeID]bool)
		places := make(map[topology.NodeID]topology.Place)
		for _, n := range s.Roster {
			alive[n.ID] = true
			if n.ID[0] != 'u' {
				places[n.ID] = topology.Place{Zone: string(n.ID[:1]), Machine: string(n.ID[1:2])}
			}
		}
		if got := SpreadVoters(s, s.Voters[0], places, alive, nil, nil, nil, 3); fmt.Sprint(got) != fmt.Sprint(tt.want) {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

// From any initial state, the changes terminate, and none of them loses the quorum. If no node has died, the final
// number of voters is odd.
func TestChooseVotersConverges(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	roles := []string{"", "tap", "fb", "tw", "db"}
	rapid.Check(t, func(t *rapid.T) {
		s := &state.State{Pipelines: []state.Pipeline{enrichPipeline}}
		alive, lost := make(map[topology.NodeID]bool), make(map[topology.NodeID]bool)
		places := make(map[topology.NodeID]topology.Place)
		zones := []string{"", "y", "z"}[:rapid.IntRange(1, 3).Draw(t, "zones")]
		machines := []string{"1", "2", "3", "4"}[:rapid.IntRange(1, 4).Draw(t, "machines")]
		n := rapid.IntRange(1, 12).Draw(t, "nodes")
		for i := range n {
			id := topology.NodeID(fmt.Sprintf("n%02d", i))
			s.Roster = append(s.Roster, topology.Node{
				ID: id, Roles: []string{rapid.SampledFrom(roles).Draw(t, "role")}, Disk: rapid.Bool().Draw(t, "disk"),
			})
			places[id] = topology.Place{Zone: rapid.SampledFrom(zones).Draw(t, "zone"), Machine: rapid.SampledFrom(machines).Draw(t, "machine")}
			alive[id] = i == 0 || rapid.IntRange(0, 4).Draw(t, "dies") > 0
			if i == 0 || alive[id] && rapid.Bool().Draw(t, "votes") && len(s.Voters) < VotersMax {
				s.Voters = append(s.Voters, id)
				lost[id] = i > 0 && rapid.IntRange(0, 4).Draw(t, "loses its vote") == 0
			}
		}
		self := s.Voters[0]
		target := rapid.SampledFrom([]int{1, 3, 5}).Draw(t, "target")
		for range 4 * VotersMax {
			c := SpreadVoters(s, self, places, alive, nil, lost, nil, target)
			switch {
			case len(c.Add) > 0:
				s.Voters = append(s.Voters, c.Add...)
			case c.Remove != "":
				if c.Remove == self {
					t.Fatalf("the leader %s removes itself", self)
				}
				s.Voters = slices.DeleteFunc(s.Voters, func(id topology.NodeID) bool { return id == c.Remove })
				delete(lost, c.Remove)
			case len(c.Transfer) > 0:
				self = rapid.SampledFrom(c.Transfer).Draw(t, "next")
			default:
				if len(s.Voters)%2 == 0 || len(s.Voters) > max(target, 1) {
					t.Fatalf("%d voters of %d nodes, target %d", len(s.Voters), n, target)
				}
				disks, without := 0, 0
				for _, n := range s.Roster {
					disks += boolToInt(n.Disk && alive[n.ID])
					without += boolToInt(!n.Disk && s.IsVoter(n.ID))
				}
				if disks >= 3 && 2*without > len(s.Voters) {
					t.Fatalf("%d of the voters %v have no disk, %d nodes have one", without, s.Voters, disks)
				}
				return
			}
			slices.Sort(s.Voters)
			if len(s.Voters) > VotersMax+1 {
				t.Fatalf("%d voters", len(s.Voters))
			}
		}
		t.Fatalf("the changes do not end: voters %v", s.Voters)
	})
}
