package gossip

import (
	"fmt"
	"testing"

	"github.com/hashicorp/memberlist"

	"weir/internal/base/wait"
)

func TestOnlyReleasesBeforeThePreviousAreTooOld(t *testing.T) {
	for version, want := range map[string]bool{"0.1.0": true, "0.9.0": true, "0.12.0": true, "0.13.0": false, "0.14.0": false, "1.0.0": false} {
		if got := isTooOld(version); got != want {
			t.Errorf("%s: too old is %t, want %t", version, got, want)
		}
	}
}

func TestOldReleaseIsCutOffUntilItIsUpgraded(t *testing.T) {
	sent := new(countingNet)
	g, err := New(Config{Self: Member{ID: "n1", Addr: testAddr(1), Boot: 1}, Net: sent, Secret: make([]byte, secretBytes)})
	if err != nil {
		t.Fatal(err)
	}
	g.transport.isRejected = g.hasOldRelease // as Run does
	const advice = "node n2 runs a release before 0.13.0: upgrade all nodes to 0.13.0 first, or stop all nodes before you upgrade"
	for _, c := range []struct {
		n2       Member
		rejected bool
	}{{Member{Boot: 1, Version: "0.12.0"}, true}, {Member{Boot: 2, Version: "0.13.0"}, false}} {
		name := memberlistName("n2", c.n2.Boot)
		meta, _ := memberMeta{Member: c.n2}.encode()
		for _, err := range []error{(&memberlistDelegate{g}).NotifyAlive(&memberlist.Node{Name: name, Meta: meta}), g.CheckRelease("n2", c.n2.Boot)} {
			if c.rejected && fmt.Sprint(err) != advice || !c.rejected && err != nil {
				t.Errorf("%s: got %v, want a rejection: %t", c.n2.Version, err, c.rejected)
			}
		}
		_, _ = g.transport.WriteToAddress([]byte("ack"), memberlist.Address{Name: name})
		if isReported := wait.Poll(g.OldReleaseFound()); isReported != c.rejected || (sent.packets == 0) != c.rejected {
			t.Errorf("%s: reported: %t, with %d packets sent; want a rejection: %t", c.n2.Version, isReported, sent.packets, c.rejected)
		}
	}
}

type countingNet struct {
	Net
	packets int
}

func (n *countingNet) Send([]byte, string) error {
	n.packets++
	return nil
}
