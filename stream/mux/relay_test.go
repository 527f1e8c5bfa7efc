package mux

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

const addrOfA, addrOfB, addrOfRelay, addrOfNobody = "10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1", "10.9.9.9:1"

// relayDirectory describes a cluster of the nodes a, b and relay.
type relayDirectory struct{ emptyDirectory }

func (relayDirectory) Addr(id topology.NodeID) string {
	return map[topology.NodeID]string{"a": addrOfA, "b": addrOfB, "relay": addrOfRelay}[id]
}

func (relayDirectory) Relays(topology.NodeID) (voters, others []topology.NodeID) {
	return []topology.NodeID{"relay"}, nil
}

func isBetweenAAndB(from, to string, _ []byte) bool { return from != addrOfRelay && to != addrOfRelay }

// startRelayCluster starts the nodes of relayDirectory, on a network that separates a and b.
func startRelayCluster(t *testing.T, setup ...any) (network *memNetwork, a, b, relay *testNode) {
	network = newMemNetwork()
	network.setDropFilter(isBetweenAAndB)
	start := func(id topology.NodeID) *testNode {
		common := []any{serveEcho(KindLink), func(c *Config) { c.Directory = relayDirectory{} }}
		return startNode(t, network.listen(relayDirectory{}.Addr(id)), id, append(common, setup...)...)
	}
	return network, start("a"), start("b"), start("relay")
}

// openEchoLink opens a stream to b, and checks that it works.
func openEchoLink(t *testing.T, from *testNode, addr string) net.Conn {
	t.Helper()
	c, err := from.Open(timeoutCtx(t, 5*time.Second), "b", addr, KindLink)
	if err == nil {
		err = checkEcho(c, "hello")
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// The peer dials when it cannot be dialed, even if its advertised address leads to another node or nowhere.
func TestEitherEndDials(t *testing.T) {
	for _, advertised := range []string{addrOfNobody, addrOfA} {
		synctest.Test(t, func(t *testing.T) {
			network, a, _, relay := startRelayCluster(t)
			network.setDropFilter(nil)
			c := openEchoLink(t, a, advertised)
			if forwarded, _ := relay.Relayed(); c.RemoteAddr().String() != addrOfB || forwarded > 0 {
				t.Errorf("the stream leads to %v after %d relayed packets, want %s and none", c.RemoteAddr(), forwarded, addrOfB)
			}
		})
	}
}

func TestSlowHandshakeStartsNoSearch(t *testing.T) {
	for name, c := range map[string]struct {
		addrOfA, addrOfB string
		slack            time.Duration
	}{
		"on loopback": {"127.0.0.1:1", "127.0.0.1:2", 0},
		"overloaded":  {addrOfA, addrOfB, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			network, startedAt := newMemNetwork(), time.Now()
			var toRelay atomic.Int32
			network.setDropFilter(func(_, to string, _ []byte) bool {
				if to == addrOfRelay {
					toRelay.Add(1)
				}
				return time.Since(startedAt) < time.Second
			})
			a := startNode(t, network.listen(c.addrOfA), "a", func(cfg *Config) {
				cfg.Directory, cfg.Slack = relayDirectory{}, func() time.Duration { return c.slack }
			})
			startNode(t, network.listen(c.addrOfB), "b", serveEcho(KindLink))
			startNode(t, network.listen(addrOfRelay), "relay")
			openEchoLink(t, a, c.addrOfB)
			if n := toRelay.Load(); n > 0 {
				t.Errorf("%s: %d packets went to the relay, want none", name, n)
			}
		})
	}
}

func TestRelayedStreamMovesToDirectPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, a, _, relay := startRelayCluster(t)
		c := openEchoLink(t, a, addrOfB)
		if route := a.Routes()["b"]; route.Relay != "relay" {
			t.Fatalf("the route is %+v, want the relay", route)
		}
		network.setDropFilter(nil)
		time.Sleep(time.Minute)
		if route := a.Routes()["b"]; route.Addr != addrOfB {
			t.Errorf("the route is %+v, want a direct one", route)
		}
		relay.stop()
		if err := checkEcho(c, "again"); err != nil {
			t.Error(err)
		}
		c.Close()
		time.Sleep(5 * time.Minute)
		if routes := a.Routes(); len(routes) > 0 {
			t.Errorf("unused routes remain: %+v", routes)
		}
	})
}

func TestRelayServesOnlyMembersAndMayOptOut(t *testing.T) {
	for name, edit := range map[string]func(*Config){
		"opted out": func(c *Config) { c.NoRelay = true },
		"another secret": func(c *Config) {
			if c.ID == "relay" {
				c.Secret = testSecret("x")
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, a, _, _ := startRelayCluster(t, edit)
			if _, err := a.Open(t.Context(), "b", addrOfB, KindLink); !errors.Is(err, ErrNoAnswer) || !a.Routes()["b"].Missing {
				t.Errorf("%s: got %v and %+v, want no answer and a missing route", name, err, a.Routes()["b"])
			}
		})
	}
}

// Flow control is end to end, so a receiver that does not read stops the sender, and nothing piles up at the relay.
func TestStalledReceiverBehindRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, _, relay := startRelayCluster(t, func(m *Mux) {
			m.Handle(KindShip, func(ctx context.Context, _ Peer, _ net.Conn) { <-ctx.Done() })
		})
		c, err := a.Open(t.Context(), "b", addrOfB, KindShip)
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		n, err := c.Write(make([]byte, 8<<20))
		if forwarded, _ := relay.Relayed(); !errors.Is(err, os.ErrDeadlineExceeded) || n > initialStreamWindow || forwarded > 1000 {
			t.Errorf("%d bytes were written in %d packets (%v), want at most one window", n, forwarded, err)
		}
		openEchoLink(t, a, addrOfB)
	})
}

// A stranger repeats all packets of a relayed exchange, both unchanged and damaged.
func TestReplayedPacketsChangeNoRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, a, b, relay := startRelayCluster(t, func(m *Mux) { m.HandlePacket(func([]byte, net.Addr) {}) })
		c := openEchoLink(t, a, addrOfB)
		var mu sync.Mutex
		var recorded []memPacket // from holds the destination
		var toStranger atomic.Int32
		network.setDropFilter(func(from, to string, packet []byte) bool {
			mu.Lock()
			defer mu.Unlock()
			switch {
			case to == addrOfNobody:
				toStranger.Add(1)
			case from == addrOfNobody:
			case isBetweenAAndB(from, to, nil):
				return true
			default:
				recorded = append(recorded, memPacket{bytes.Clone(packet), network.sockets[to].addr})
			}
			return false
		})
		err := errors.Join(a.SendTo([]byte("gossip"), "b", addrOfB), a.SendTo([]byte("gossip"), "relay", addrOfRelay), checkEcho(c, "one"))
		time.Sleep(time.Second)
		mu.Lock()
		packets := recorded
		mu.Unlock()
		stranger := network.listen(addrOfNobody)
		for _, p := range packets {
			_, _ = stranger.WriteTo(p.b, p.from)
			p.b[len(p.b)-1] ^= 1
			_, _ = stranger.WriteTo(p.b, p.from)
		}
		time.Sleep(time.Second)
		if err := errors.Join(err, checkEcho(c, "two")); err != nil || len(packets) == 0 || toStranger.Load() > 0 {
			t.Errorf("%d replayed packets caused %d responses, want none: %v", len(packets), toStranger.Load(), err)
		}
		for _, n := range []*testNode{a, b, relay} {
			for peer, route := range n.Routes() {
				if route.Addr == addrOfNobody {
					t.Errorf("%s takes the stranger for %s", n.id, peer)
				}
			}
		}
	})
}

// slowStream is a connection with a large send buffer and a low rate, like an ssh session on a slow uplink.
type slowStream struct {
	net.Conn
	buffer chan []byte
}

func (s slowStream) Write(b []byte) (int, error) {
	s.buffer <- bytes.Clone(b)
	return len(b), nil
}

func (s slowStream) transmit(bytesPerSecond int) {
	for b := range s.buffer {
		time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(bytesPerSecond))
		_, _ = s.Conn.Write(b)
	}
}

func TestHeartbeatsOvertakeDataInTunnel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bytesPerSecond, duration = 125_000, 30 * time.Second
		network := newMemNetwork()
		network.setDropFilter(isBetweenAAndB)
		a := startNode(t, network.listen(addrOfA), "a")
		b := startNode(t, network.listen(addrOfB), "b", func(m *Mux) {
			m.Handle(KindLink, func(_ context.Context, _ Peer, c net.Conn) { discardStream(c) })
		}, serveEcho(KindCall))
		ctx := timeoutCtx(t, duration)
		near, far := net.Pipe()
		uplink := slowStream{near, make(chan []byte, 1<<16)}
		var group sync.WaitGroup
		defer group.Wait()
		group.Go(func() { uplink.transmit(bytesPerSecond) })
		group.Go(func() { a.ServeTunnel(ctx, "b", addrOfB, uplink); close(uplink.buffer) })
		group.Go(func() { b.ServeTunnel(ctx, "a", "", far) })
		control, controlErr := a.Open(ctx, "", addrOfB, KindCall)
		data, dataErr := a.Open(ctx, "b", addrOfB, KindLink)
		if err := errors.Join(controlErr, dataErr); err != nil {
			t.Fatal(err)
		}
		group.Go(func() {
			_ = data.SetDeadline(time.Now().Add(duration / 2))
			if n, _ := data.Write(make([]byte, 8<<20)); float64(n) < 0.8*bytesPerSecond*duration.Seconds()/2 {
				t.Errorf("only %d bytes passed in %v", n, duration/2)
			}
		})
		for end := time.Now().Add(duration / 2); time.Now().Before(end); time.Sleep(heartbeatInterval) {
			start := time.Now()
			if err := checkEcho(control, "beat"); err != nil || time.Since(start) > 2*heartbeatInterval {
				t.Fatalf("a control message took %v, want at most %v: %v", time.Since(start), 2*heartbeatInterval, err)
			}
		}
	})
}
