package gossip

import (
	"bytes"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// distantEndpoint is a Net whose round trip is far longer than memberlist's timeout for a ping.
type distantEndpoint struct{ Net }

const testRoundTrip = 1600 * time.Millisecond

func (distantEndpoint) PathSlack(topology.NodeID) time.Duration { return 2 * testRoundTrip }

func (e distantEndpoint) Send(b []byte, addr string) error {
	packet := bytes.Clone(b)
	time.AfterFunc(testRoundTrip/2, func() { _ = e.Net.Send(packet, addr) }) // testEndpoint never fails
	return nil
}

// Open charges the stream's entire round trip in advance.
func (e distantEndpoint) Open(ctx context.Context, id topology.NodeID, addr string) (net.Conn, error) {
	time.Sleep(testRoundTrip)
	return e.Net.Open(ctx, id, addr)
}

func TestDistantMembersStayAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newTestNetwork(t)
		var nodes []*testNode
		for i := range 3 {
			nodes = append(nodes, network.start(i+1, func(c *Config) { c.Net = distantEndpoint{c.Net} }))
		}
		defer stopAll(network, nodes)
		awaitMembers(t, time.Minute, nodes, "joined", func(ms map[topology.NodeID]Member) bool { return countAlive(ms) == 3 })
		joinedAt := time.Now()
		time.Sleep(time.Minute) // virtual time
		for _, n := range nodes {
			for _, m := range n.Members() {
				if m.State != StateAlive || m.Since.After(joinedAt) {
					t.Errorf("%s sees %s as %s since %v after the join, want alive throughout", n.addr, m.ID, m.State, m.Since.Sub(joinedAt))
				}
			}
		}
	})
}
