package mux

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// dialAddresses has n dial a node at several addresses, as Open does for a host name.
func dialAddresses(t *testing.T, n *testNode, addrs ...string) (*peerConn, error) {
	t.Helper()
	var udp []*net.UDPAddr
	for _, a := range addrs {
		udp = append(udp, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(a)))
	}
	var c *peerConn
	var err error
	done := make(chan struct{})
	if posted := n.submitTask(timeoutCtx(t, time.Minute), func(ctx context.Context) {
		defer close(done)
		c, err = n.dialAny(ctx, dialTarget{addr: "seeds:1", class: classControl}, udp)
	}); posted != nil {
		t.Fatal(posted)
	}
	<-done
	return c, err
}

// A host name may have several addresses, of which only one reaches the peer. The dial finds it quickly, even after
// addresses that do not respond, are our own, or belong to another cluster.
func TestNameWithSeveralAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", serveEcho(KindGossip))
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2")
		startNode(t, wire.listen("10.0.0.3:1"), "n3", func(c *Config) { c.Secret = testSecret("o") })
		began := time.Now()
		c, err := dialAddresses(t, n2, "10.0.0.8:1", n2.addr, "10.0.0.3:1", "10.0.0.9:1", n1.addr, "10.0.0.7:1")
		if err != nil || c.peer.ID != "n1" {
			t.Fatalf("%v, %v", c, err)
		}
		if took := time.Since(began); took > 3*nextAddressDelay {
			t.Errorf("it took %s", took)
		}
		time.Sleep(unusedConnTimeout - time.Second) // the connection outlives the dial and its other attempts
		s, err := n2.Open(timeoutCtx(t, time.Minute), "n1", "", KindGossip)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkEcho(s, "still there"); err != nil {
			t.Error(err)
		}
		s.Close()
		for _, test := range []struct {
			addrs []string
			want  error
		}{
			{[]string{"10.0.0.8:1", "10.0.0.9:1"}, ErrNoAnswer},
			{[]string{n2.addr, "10.0.0.9:1"}, ErrNoAnswer},
			{[]string{n2.addr}, errDialedSelf},
			{[]string{"10.0.0.8:1", "10.0.0.3:1", n2.addr}, ErrOtherCluster},
		} {
			if _, err := dialAddresses(t, n2, test.addrs...); !errors.Is(err, test.want) {
				t.Errorf("%v: %v, want %v", test.addrs, err, test.want)
			}
		}
	})
}

// IPv4 addresses come first, duplicates are removed, and a very long list is sampled.
func TestOrderAddresses(t *testing.T) {
	parse := func(texts ...string) (ips []netip.Addr) {
		for _, s := range texts {
			ips = append(ips, netip.MustParseAddr(s))
		}
		return ips
	}
	var got []string
	for _, a := range orderAddresses(parse("::1", "10.0.0.2", "::ffff:10.0.0.2", "10.0.0.1"), 7) {
		got = append(got, a.String())
	}
	if want := []string{"10.0.0.2:7", "10.0.0.1:7", "[::1]:7"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	many := make([]netip.Addr, 1000)
	for i := range many {
		many[i] = netip.AddrFrom4([4]byte{10, 0, byte(i / 256), byte(i)})
	}
	if n := len(orderAddresses(many, 7)); n != maxDialAddresses {
		t.Errorf("%d addresses are tried, want %d", n, maxDialAddresses)
	}
}

// A restarted peer dials us while we are dialing the address of its previous incarnation.
func TestOpenUsesInboundConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", serveEcho(KindGossip))
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindGossip))
		began := time.Now()
		opened := make(chan error, 1)
		go func() {
			_, err := n1.Open(timeoutCtx(t, time.Minute), "n2", "10.0.0.9:1", KindGossip)
			opened <- err
		}()
		synctest.Wait()
		_, err := n2.Open(timeoutCtx(t, time.Minute), "n1", n1.addr, KindGossip)
		if err = errors.Join(err, <-opened); err != nil || time.Since(began) >= handshakeTimeout {
			t.Errorf("got %v after %s, want a stream before the dial has failed", err, time.Since(began))
		}
	})
}
