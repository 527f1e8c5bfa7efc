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

	"weir/internal/tier"
	"weir/sim/fault"
)

var jobSeeds = flag.Uint64("job-seeds", tier.Size[uint64](1, 300), "how many fixed seeds TestJobsUnderFaults runs")

// Each seed is a subtest: -tags soak -run 'TestJobsUnderFaults/^17$' runs one again.
func TestJobsUnderFaults(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	seeds := tier.FreshSeeds(t, 10)
	for seed := range *jobSeeds {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			for _, why := range runJobs(t, seed, 200, nil, harmAll) {
				t.Error(why)
			}
		})
	}
}

// harmAll is harm on the network of LevelHigh. Meanwhile single links fail too, several at a time.
func harmAll(r *jobsRun) {
	h := hardnesses[LevelHigh]
	share := func(what string, percent float64) float64 {
		return percent / 100 * float64(r.chance("net", what, 101)) / 100
	}
	for _, f := range []fault.Fault{
		fault.Loss{Share: share("loss", h.loss)}, fault.Duplicate{Share: share("duplicate", h.duplicated)},
		fault.Reorder{Share: share("reorder", h.reordered), By: 5 * time.Millisecond},
		fault.Delay{Jitter: time.Duration(r.chance("net", "jitter", uint64(h.jitter)))},
	} {
		defer r.net.Impose(f, fault.Scope{})()
	}
	var links sync.WaitGroup
	defer links.Wait()
	for i := range 20 {
		drawn := func(what string, n uint64) uint64 { return r.chance(fmt.Sprint("link-", i), what, n) }
		node := func(what string) []string { return []string{jobNodes[drawn(what, uint64(len(jobNodes)))]} }
		faults := []fault.Fault{fault.Cut{}, fault.Loss{Share: 0.3}, fault.Delay{Base: 200 * time.Millisecond}}
		links.Go(func() { // ended by its two pauses
			time.Sleep(time.Duration(i) * h.every)
			defer r.net.Impose(faults[drawn("fault", 3)], fault.Scope{From: node("from"), To: node("to")})()
			time.Sleep(time.Duration(drawn("lasts", uint64(h.lasts))))
		})
	}
	harm(r)
}

// harm ends nodes, freezes them, or cuts them off, as the seed has it. They come back.
func harm(r *jobsRun) {
	for i := range jobFaults {
		drawn := func(what string, n uint64) uint64 { return r.chance(fmt.Sprint("fault-", i), what, n) }
		time.Sleep(time.Second + time.Duration(drawn("after", 3000))*time.Millisecond)
		lasts := time.Duration(200+drawn("lasts", 8000)) * time.Millisecond
		nodes := r.victims(drawn("victims", 5), drawn("node", uint64(len(jobNodes))))
		if len(nodes) == 1 && drawn("cut", 3) == 0 {
			r.t.Logf("%s is cut off for %v", nodes[0], lasts)
			lift := r.net.Impose(fault.Cut{}, fault.Scope{From: nodes, Both: true})
			time.Sleep(lasts)
			lift()
			continue
		}
		if len(nodes) == 1 && drawn("freeze", 4) == 0 {
			r.t.Logf("%s is frozen for %v", nodes[0], lasts)
			r.nodes[nodes[0]].port.Freeze()
			time.Sleep(lasts)
			r.nodes[nodes[0]].port.Thaw()
			continue
		}
		if len(nodes) == 1 && drawn("leave", 3) == 0 {
			r.t.Logf("%s leaves for %v", nodes[0], lasts)
			r.leave(nodes[0])
		} else {
			r.t.Logf("%s are dead for %v", nodes, lasts)
		}
		for _, id := range nodes {
			r.end(id)
		}
		time.Sleep(lasts)
		for _, id := range nodes {
			r.begin(id)
		}
	}
}

// victims returns nodes to harm: who reads the jobs, who leads, a majority, all, or any node.
func (r *jobsRun) victims(which, node uint64) []string {
	st, err := r.any().Status(context.Background())
	switch {
	case which == 0 && err == nil && len(readers(st)) == 1:
		return slices.Collect(maps.Keys(readers(st)))
	case which == 1 && err == nil && r.nodes[st.Leader] != nil:
		return []string{st.Leader}
	case which == 2 && err == nil && len(st.Voters) == 3:
		return st.Voters[:2]
	case which == 3:
		return jobNodes
	}
	return jobNodes[node : node+1]
}

// jobFaults is how many faults a run has.
const jobFaults = 5
