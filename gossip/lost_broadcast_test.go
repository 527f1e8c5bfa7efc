package gossip

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// packetDropper is a Net that can drop all packets. Streams still work, and memberlist's probes fall back to them.
type packetDropper struct {
	Net
	dropping *atomic.Bool
}

func (d packetDropper) Send(b []byte, addr string) error {
	if d.dropping.Load() {
		return nil
	}
	return d.Net.Send(b, addr)
}

// memberlist's queue can lose a broadcast. A change must still spread, and well before the next pushPullInterval.
func TestLostBroadcastIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestNetwork(t)
		var dropping atomic.Bool
		withDropper := func(c *Config) { c.Net = packetDropper{c.Net, &dropping} }
		nodes := []*testNode{l.start(1, withDropper), l.start(2, withDropper)}
		defer stopAll(l, nodes)
		for _, isVoter := range []bool{true, false, true} {
			time.Sleep(pushPullInterval + pushPullInterval/3) // Let earlier syncs end, and vary the phase of the periodic one.
			dropping.Store(true)
			nodes[1].Announce(7, isVoter, nil)
			awaitMembers(t, rejoinInterval, nodes, "the change of n2", func(ms map[topology.NodeID]Member) bool {
				return ms["n2"].Voter == isVoter
			})
			dropping.Store(false)
		}
	})
}
