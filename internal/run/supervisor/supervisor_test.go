package supervisor

import (
	"slices"
	"testing"

	"weir/internal/plan"
)

func TestNextGeneration(t *testing.T) {
	parents := map[int]int{2: 1, 3: 1, 4: 2, 5: 4, 6: 7, 7: 0}
	known := make(map[int]bool)
	for _, want := range [][]int{{2, 3}, {4}, {5}, nil} {
		got := undiscoveredChildren(1, known, parents)
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Fatalf("after %v come %v, want %v", known, got, want)
		}
		for _, pid := range got {
			known[pid] = true
		}
	}
}

// The leader is not killed if its loss would end the run.
func TestLeaderKillerSparesOnlyNodeOfRole(t *testing.T) {
	var all processList
	for _, n := range []plan.LocalNode{{ID: "in-1", Role: "in"}, {ID: "work-1", Role: "work"}, {ID: "work-2", Role: "work"}, {ID: "out-1", Role: "out"}} {
		all = append(all, &nodeProcess{LocalNode: n})
	}
	k := leaderKiller{delay: 1, timerFired: true}
	for leader, want := range map[string]*nodeProcess{"": nil, "in-1": nil, "out-1": nil, "nobody": nil, "work-1": all[1]} {
		if got := k.selectProcess(all, leader, true); got != want {
			t.Errorf("leader %q: the victim is %v, want %v", leader, got, want)
		}
	}
}
