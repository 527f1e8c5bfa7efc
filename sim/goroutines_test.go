package sim

import (
	"context"
	"fmt"
	"net/netip"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// nodeLabel is the profiler label that marks the goroutines of a node. A goroutine inherits it from its creator.
const nodeLabel = "weir-node"

// goroutinesOf returns the number of goroutines that have the given node's label, and their stacks.
func goroutinesOf(id string) (total int, stacks string) {
	var profile strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // a Builder never fails
	_, groups, _ := strings.Cut(profile.String(), "\n")
	for group := range strings.SplitSeq(groups, "\n\n") {
		var n int
		if _, err := fmt.Sscan(group, &n); err == nil && strings.Contains(group, fmt.Sprintf("%q:%q", nodeLabel, id)) {
			total, stacks = total+n, stacks+group+"\n\n"
		}
	}
	return total, stacks
}

// A node that outlives many leaders has as many goroutines afterwards as it had after the first few. While leaders die it has
// some more, because it looks for a relay to each node that does not respond, and those routes and tunnels expire later.
func TestGoroutinesStayLevelWhileLeadersDie(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	const (
		survivor = "n1"
		// expiry is longer than a route, a tunnel or a connection outlives its last use.
		expiry = 150 * time.Second
		// tolerance allows for what depends on the survivor's duties at the moment. It is less than one goroutine for each kill.
		tolerance = 20
	)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = tc.t.TempDir()
		roles := func() []node.Role {
			work := slowRole("a", 20*time.Millisecond, 0)
			work.Capacity = 2 // Handler loops start on demand, up to this number, and then stay.
			return []node.Role{newUnboundedTap(time.Second, 10), work, {Name: "sink", Sink: newCountingSink()}}
		}
		pprof.Do(context.Background(), pprof.Labels(nodeLabel, survivor), func(context.Context) { tc.start(survivor, roles()...) })
		for _, id := range []string{"n2", "n3", "n4", "n5"} {
			tc.start(id, roles()...)
		}
		isHealthy := func(st api.Status) bool {
			isMissing := func(n api.Node) bool { return n.State != "alive" }
			return st.Leader != "" && len(st.VotersThere) >= 3 && len(st.Roles) == 15 && !slices.ContainsFunc(st.Nodes, isMissing)
		}
		// otherLeader returns the leader. If the survivor leads, it is cut off until it no longer does.
		otherLeader := func() string {
			for {
				if leader := tc.waitFor(survivor, "a healthy cluster", isHealthy).Leader; leader != survivor {
					return leader
				}
				lift := tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{survivor}, Both: true})
				time.Sleep(5 * time.Second) // in virtual time, like all delays here
				lift()
			}
		}
		goroutinesAfter := func(kills int) (int, string) {
			for i := range kills {
				leader := otherLeader()
				tc.kill(leader)
				time.Sleep(time.Duration(i%7) * time.Second) // Some return before their death is noticed.
				if i%2 == 0 {
					tc.startAt(netip.AddrPortFrom(tc.addrs[leader].Addr(), simPort+1+uint16(i)), leader, roles()...)
				} else {
					tc.restart(leader, roles()...)
				}
				time.Sleep(5 * time.Second)
			}
			otherLeader()
			time.Sleep(expiry)
			return goroutinesOf(survivor)
		}
		before, stacksBefore := goroutinesAfter(3)
		start, kills := time.Now(), tier.Size(25, 390) // 390 take an hour.
		after, stacksAfter := goroutinesAfter(kills)
		tc.t.Logf("%d goroutines before %d kills in %v, and %d after", before, kills, time.Since(start)-expiry, after)
		if before == 0 || after > before+tolerance {
			tc.t.Errorf("%d goroutines have become %d\nbefore:\n%s\nafter:\n%s", before, after, stacksBefore, stacksAfter)
		}
	})
}
