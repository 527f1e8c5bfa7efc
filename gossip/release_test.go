package gossip

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

func TestOnlyReleasesBeforeThePreviousAreTooOld(t *testing.T) {
	for version, want := range map[string]bool{"0.1.0": true, "0.9.0": true, "0.10.0": true, "0.11.0": false, "0.12.0": false, "1.0.0": false} {
		if got := isTooOld(version); got != want {
			t.Errorf("%s: too old is %t, want %t", version, got, want)
		}
	}
}

func TestOldReleaseIsCutOffUntilItIsUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestNetwork(t)
		current := l.start(1, func(c *Config) { c.Self.Version = "0.12.0" })
		old := l.start(2, func(c *Config) { c.Self.Version = "0.10.0" })
		<-current.OldReleaseFound()
		if err := current.CheckRelease("n2", 1); !strings.Contains(fmt.Sprint(err), "node n2 runs a release before 0.11.0: upgrade all nodes to 0.11.0") {
			t.Errorf("got %v, want the advice to upgrade", err)
		}
		if members := current.Members(); len(members) != 1 {
			t.Errorf("got the members %v, want only n1", members)
		}
		old.stop()

		upgraded := l.start(2, func(c *Config) { c.Self.Version, c.Self.Boot = "0.11.0", 2 })
		both := []*testNode{current, upgraded}
		awaitMembers(t, 5*time.Second, both, "both alive", func(ms map[topology.NodeID]Member) bool { return countAlive(ms) == 2 })
		if err := current.CheckRelease("n2", 2); err != nil {
			t.Errorf("after its upgrade: %v", err)
		}
		stopAll(l, both)
	})
}
