package state

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/topology"
)

func init() { tier.SeedRapid() }

// applyAll applies cmds to an empty State, starting at index 10. It returns the final State, and the rejection of the
// last command, if any.
func applyAll(t testing.TB, cmds ...Command) (*State, error) {
	t.Helper()
	s, rejection := &State{}, error(nil)
	for i, c := range cmds {
		b, err := json.Marshal(c)
		if err != nil {
			t.Fatal(err)
		}
		if s, rejection, err = Next(s, &Entry{Index: uint64(10 + i), Term: 3, Command: b}); err != nil {
			t.Fatal(err)
		}
	}
	return s, rejection
}

func nodeWithBoot(i int, boot uint64) topology.Node {
	n := testNode(i)
	n.Boot = boot
	return n
}

func TestApply(t *testing.T) {
	p := topology.Pipeline{Name: "p", Version: 1}
	q := topology.Pipeline{Name: "p", Version: 2}
	many := make([]Command, maxPipelines+1)
	for i := range many {
		many[i] = Create(topology.Pipeline{Name: fmt.Sprintf("p%03d", i)})
	}
	tooMany := make([]topology.Node, maxRosterSize+1)
	for i := range tooMany {
		tooMany[i] = topology.Node{ID: topology.NodeID(fmt.Sprintf("n%05d", i))}
	}
	for _, tt := range []struct {
		name          string
		cmds          []Command
		epoch         uint64
		wantRejection string
		roster        string // id:boot
		extra         func(*State) string
	}{
		{"admit sorts", []Command{Admit(nodeWithBoot(2, 1), nodeWithBoot(1, 1))}, 1, "", "n1:1 n2:1", nil},
		{"admit again changes nothing", []Command{Admit(nodeWithBoot(1, 1)), Admit(nodeWithBoot(1, 1))}, 1, "", "n1:1", nil},
		{"a newer boot counts", []Command{Admit(nodeWithBoot(1, 1)), Admit(nodeWithBoot(1, 2))}, 2, "", "n1:2", nil},
		{"an older does not", []Command{Admit(nodeWithBoot(1, 2)), Admit(nodeWithBoot(1, 1))}, 1, "", "n1:2", nil},
		{"evict", []Command{Admit(nodeWithBoot(1, 1), nodeWithBoot(2, 1)), Evict(false, "n1")}, 2, "", "n2:1", nil},
		{"evict nobody", []Command{Admit(nodeWithBoot(1, 1)), Evict(false, "n9")}, 1, "", "n1:1", nil},
		{"the dead may come back", []Command{Admit(nodeWithBoot(1, 1)), Evict(false, "n1"), Admit(nodeWithBoot(1, 1))}, 3, "", "n1:1", nil},
		{"who left does not", []Command{Admit(nodeWithBoot(1, 1)), Evict(true, "n1"), Admit(nodeWithBoot(1, 1))}, 2, "", "", nil},
		{"but in its next boot", []Command{Admit(nodeWithBoot(1, 1)), Evict(true, "n1"), Admit(nodeWithBoot(1, 2))}, 3, "", "n1:2", nil},
		{"too many nodes", []Command{Admit(tooMany...)}, 0, "the cluster has 4096 nodes, which is the limit", "", nil},
		{"create", []Command{Create(p)}, 1, "", "", nil},
		{"the first of a name stays", []Command{Create(p), Create(q)}, 1, "", "", func(s *State) string {
			return fmt.Sprint(s.Pipelines[0].Version == 1)
		}},
		{"too many pipelines", many, maxPipelines, "the cluster has 64, the most it holds", "", nil},
		{"without a name", []Command{Create(topology.Pipeline{})}, 0, "it has no name", "", nil},
		{"the first failure stays", []Command{Create(p), Fail("p", "a", 65), Fail("p", "b", 1)}, 1, "", "", func(s *State) string {
			return fmt.Sprint(*s.Pipelines[0].Failed == Failure{Reason: "a", ExitCode: 65})
		}},
		{"fail what is not there", []Command{Fail("p", "a", 65)}, 0, "the cluster has none of that name", "", nil},
		{"a leader's second entry counts once", []Command{Lead("n1", 7), Lead("n1", 8)}, 0, "", "", func(s *State) string {
			return fmt.Sprint(s.Elections == 1 && s.LogID == 7 && s.Leader == "n1" && s.Term == 3)
		}},
	} {
		s, rejection := applyAll(t, tt.cmds...)
		var roster []string
		for _, n := range s.Roster {
			roster = append(roster, fmt.Sprintf("%s:%d", n.ID, n.Boot))
		}
		if s.Epoch != tt.epoch || strings.Join(roster, " ") != tt.roster || s.Index != uint64(9+len(tt.cmds)) {
			t.Errorf("%s: epoch %d, roster %v, index %d; want %d, %s", tt.name, s.Epoch, roster, s.Index, tt.epoch, tt.roster)
		}
		if !matchesRejection(rejection, tt.wantRejection) {
			t.Errorf("%s: refused: %v, want %q", tt.name, rejection, tt.wantRejection)
		}
		if tt.extra != nil && tt.extra(s) != "true" {
			t.Errorf("%s: %+v", tt.name, s)
		}
	}
}

// matchesRejection reports whether the text of rejection contains want. An empty want matches only nil.
func matchesRejection(rejection error, want string) bool {
	if want == "" {
		return rejection == nil
	}
	return strings.Contains(fmt.Sprint(rejection), want)
}

// Other goroutines read the previous State while Next builds the new one, so Next must not modify it.
func TestApplyDoesNotChangeTheOldState(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(rt *rapid.T) {
		s := &State{}
		for i := range rapid.IntRange(1, 30).Draw(rt, "entries") {
			n := nodeWithBoot(rapid.IntRange(1, 5).Draw(rt, "node"), uint64(rapid.IntRange(1, 3).Draw(rt, "boot")))
			cmd := rapid.SampledFrom([]Command{
				Admit(n), Evict(true, n.ID), Evict(false, n.ID), Lead(n.ID, 1),
				Create(topology.Pipeline{Name: string(n.ID)}), Fail(string(n.ID), "why", i),
			}).Draw(rt, "command")
			b, _ := json.Marshal(cmd)
			before, _ := json.Marshal(s)
			next, _, err := Next(s, &Entry{Index: uint64(i + 1), Term: uint64(i), Command: b})
			if err != nil {
				rt.Fatal(err)
			}
			if after, _ := json.Marshal(s); !bytes.Equal(before, after) {
				rt.Fatalf("%s changed %s to %s", b, before, after)
			}
			if !slices.IsSortedFunc(next.Roster, func(a, b topology.Node) int { return compareNode(a, b.ID) }) {
				rt.Fatalf("roster %v", next.Roster)
			}
			s = next
		}
		var restored State
		b, _ := json.Marshal(s)
		if err := json.Unmarshal(b, &restored); err != nil {
			rt.Fatal(err)
		}
		if b2, _ := json.Marshal(restored); !bytes.Equal(b, b2) {
			rt.Fatalf("%s became %s", b, b2)
		}
	})
}

// TestStateFormat pins the stored format of version 1. Any change to it requires a higher VersionNow.
func TestStateFormat(t *testing.T) {
	s, _ := applyAll(t, Lead("n1", 7), Admit(testNode(1, "tap")), Create(topology.Pipeline{Name: "p", Version: 1}),
		Fail("p", "why", 65), Evict(true, "n1"))
	s.applyVoters(&Entry{Index: 20, Servers: []Server{"n1/x"}})
	got, err := json.MarshalIndent(s, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	const want = `{
 "version": 1,
 "index": 14,
 "epoch": 3,
 "log_id": 7,
 "leader": "n1",
 "term": 3,
 "elections": 1,
 "pipelines": [
  {
   "name": "p",
   "version": 1,
   "graph": {
    "edges": null
   },
   "roles": null,
   "created": 12,
   "failed": {
    "reason": "why",
    "exit_code": 65
   }
  }
 ],
 "roster": null,
 "voters": [
  "n1"
 ],
 "departed": [
  {
   "id": "n1",
   "boot": 1
  }
 ],
 "servers": [
  "n1/x"
 ],
 "config_index": 20
}`
	if d := cmp.Diff(want, string(got)); d != "" {
		t.Errorf("state (-want +got):\n%s", d)
	}
}

// maxFrameBytes is the size of the largest message that package consensus sends. A State must fit into one.
const maxFrameBytes = 16 << 20

func testNode(i int, roles ...string) topology.Node {
	return topology.Node{ID: topology.NodeID(fmt.Sprintf("n%d", i)), Boot: 1, Addr: fmt.Sprintf("10.0.0.%d:7411", i), Roles: roles}
}
