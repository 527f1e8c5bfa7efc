package sim

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
)

var jobSeeds = flag.Uint64("job-seeds", tier.Size[uint64](1, 300), "how many fixed seeds TestJobsUnderFaults runs")

// Jobs keep their guarantees under random faults. Each seed is a subtest, which can be repeated with, for example,
// -tags soak -run 'TestJobsUnderFaults/^17$'.
func TestJobsUnderFaults(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	seeds := tier.FreshSeeds(t, 10)
	for seed := range *jobSeeds {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			for _, problem := range runJobs(t, seed, 200, nil, injectAllFaults) {
				t.Error(problem)
			}
		})
	}
}

// injectAllFaults calls injectNodeFaults on a network as bad as that of LevelHigh. Meanwhile it also makes individual
// links fail, several at a time.
func injectAllFaults(r *jobHarness) {
	profile := chaosProfiles[LevelHigh]
	fraction := func(what string, percent float64) float64 {
		return percent / 100 * float64(r.random("net", what, 101)) / 100
	}
	for _, f := range []fault.Fault{
		fault.Loss{Share: fraction("loss", profile.maxLoss)}, fault.Duplicate{Share: fraction("duplicate", profile.maxDuplicates)},
		fault.Reorder{Share: fraction("reorder", profile.maxReordered), By: 5 * time.Millisecond},
		fault.Delay{Jitter: time.Duration(r.random("net", "jitter", uint64(profile.maxJitter)))},
	} {
		defer r.net.Impose(f, fault.Scope{})()
	}
	var links sync.WaitGroup
	defer links.Wait()
	for i := range 20 {
		random := func(what string, n uint64) uint64 { return r.random(fmt.Sprint("link-", i), what, n) }
		node := func(what string) []string { return []string{jobNodes[random(what, uint64(len(jobNodes)))]} }
		faults := []fault.Fault{fault.Cut{}, fault.Loss{Share: 0.3}, fault.Delay{Base: 200 * time.Millisecond}}
		links.Go(func() { // returns after its two sleeps
			time.Sleep(time.Duration(i) * profile.meanInterval)
			defer r.net.Impose(faults[random("fault", 3)], fault.Scope{From: node("from"), To: node("to")})()
			time.Sleep(time.Duration(random("lasts", uint64(profile.maxDuration))))
		})
	}
	injectNodeFaults(r)
}

// injectNodeFaults kills, drains, freezes or partitions nodes, as the seed determines. Each fault is undone before the
// next starts.
func injectNodeFaults(r *jobHarness) {
	for i := range nodeFaultsPerRun {
		random := func(what string, n uint64) uint64 { return r.random(fmt.Sprint("fault-", i), what, n) }
		time.Sleep(time.Second + time.Duration(random("after", 3000))*time.Millisecond)
		duration := time.Duration(200+random("lasts", 8000)) * time.Millisecond
		nodes := r.chooseVictims(random("victims", 5), random("node", uint64(len(jobNodes))))
		if len(nodes) == 1 && random("cut", 3) == 0 {
			r.t.Logf("%s is cut off for %v", nodes[0], duration)
			lift := r.net.Impose(fault.Cut{}, fault.Scope{From: nodes, Both: true})
			time.Sleep(duration)
			lift()
			continue
		}
		if len(nodes) == 1 && random("freeze", 4) == 0 {
			r.t.Logf("%s is frozen for %v", nodes[0], duration)
			r.nodes[nodes[0]].port.Freeze()
			time.Sleep(duration)
			r.nodes[nodes[0]].port.Thaw()
			continue
		}
		if len(nodes) == 1 && random("leave", 3) == 0 {
			r.t.Logf("%s leaves for %v", nodes[0], duration)
			r.leave(nodes[0])
		} else {
			r.t.Logf("%s are dead for %v", nodes, duration)
		}
		for _, id := range nodes {
			r.killNode(id)
		}
		time.Sleep(duration)
		for _, id := range nodes {
			r.startNode(id)
		}
	}
}

// chooseVictims returns the nodes for a fault. Depending on which, these are the node that reads the jobs, the leader,
// a majority of the voters, all nodes, or the node with the given index.
func (r *jobHarness) chooseVictims(which, node uint64) []string {
	st, err := r.nextNode().Status(context.Background())
	switch {
	case which == 0 && err == nil && len(partitionsByNode(st)) == 1:
		return slices.Collect(maps.Keys(partitionsByNode(st)))
	case which == 1 && err == nil && r.nodes[st.Leader] != nil:
		return []string{st.Leader}
	case which == 2 && err == nil && len(st.Voters) == 3:
		return st.Voters[:2]
	case which == 3:
		return jobNodes
	}
	return jobNodes[node : node+1]
}

// nodeFaultsPerRun is the number of faults that injectNodeFaults injects.
const nodeFaultsPerRun = 5
