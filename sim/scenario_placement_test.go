package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"weir/sim/internal/check"
	"weir/topology"
)

func TestPlacement(t *testing.T) {
	sums := shapeForGraph(t, "in -> sum -> sum-total -> out")
	sums.Roles[2].Kind = topology.KindWhole
	for _, c := range []struct {
		text  string
		shape Shape
		want  string
		disks bool
	}{
		{"nodes 4", Shape{}, "", false},
		{"", Shape{Nodes: 1}, "node node-1 roles source work sink\n", true},
		{"nodes 3\ndisks off", Shape{}, "node node-1 roles source work\nnode node-2 roles work sink\nnode node-3 roles work sink\n", false},
		{"nodes 3", sums, "node node-1 roles in\nnode node-2 roles sum sum-total\nnode node-3 roles out\n", true},
		{"node a roles in sum\nnode b roles sum out\nnode c\nat 5s kill a", sums, "node a roles in sum sum-total\nnode b roles sum out\nnode c\n", false},
	} {
		if s := mustParse(t, "t", c.text, c.shape); s.Placement() != c.want || s.Disks != c.disks {
			t.Errorf("%q: disks %v, and\n%s", c.text, s.Disks, s.Placement())
		}
	}
}

func TestPlacementErrors(t *testing.T) {
	const all = "node a roles source work sink\n"
	for text, want := range map[string]string{
		"node a work":                   "line 1: expected: node NAME roles",
		"node ../a":                     "line 1: node ../a: ",
		"node a.2":                      "line 1: node a.2: ",
		"node a roles source work":      "no node serves role sink",
		all + "node b roles wrok":       "line 2: unknown role wrok",
		all + "node b roles work work":  "line 2: node b names role work twice",
		all + "node a":                  "line 2: node a is described twice",
		all + "node leader":             "line 2: node leader: that word has another meaning",
		all + "nodes 2":                 "nodes 2: the text describes 1",
		all + "node work-2\nadd 1 work": "two nodes would be called work-2",
		all + "kill a\nkill work-1":     "line 3: kill work-1 at 0s: a has been down",
	} {
		if _, err := ParseScenario("t", text, Shape{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

// Every random scenario is valid on a cluster so small that the nodes must share the roles.
func TestChaosOnSharedNodes(t *testing.T) {
	for seed := range uint64(200) {
		nodes := 1 + int(seed%4)
		text, err := Chaos(LevelHigh, seed, nodes)
		if err != nil {
			t.Fatal(err)
		}
		if s, err := ParseScenario("chaos", text, Shape{Nodes: nodes}); err != nil || len(s.allNames()) != nodes {
			t.Errorf("seed %d has %d nodes, want %d: %v", seed, len(s.allNames()), nodes, err)
		}
	}
}

// Stalling a sink does not stall the tap on the same node, and other nodes take over the work of a node that stays
// down.
func TestPlacedNodesRun(t *testing.T) {
	const text = `node a roles source sink
node b roles work
node c roles work sink
rate 50
length 8s
at 2s stall sink for 2s
at 5s kill c`
	r := Run(Config{Scenario: mustParse(t, "placed", text, Shape{}), Seed: 1})
	checkHeld(t, r)
	var during []check.EventKind
	for _, e := range r.History.All {
		if e.At > 3*time.Second && e.At < 4*time.Second {
			during = append(during, e.Kind)
		}
	}
	if !slices.Contains(during, check.EventRead) || slices.Contains(during, check.EventSunk) {
		t.Error("during the stall the tap must read, and the sink must not write")
	}
	if r.Nodes != 3 || r.Acked != r.Read || r.Read < 300 {
		t.Errorf("%d nodes, %+v", r.Nodes, r.Tally)
	}
}
