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

// dialled has n dial a node by the addresses of a name, as a dial of Open does.
func dialled(t *testing.T, n *node, addrs ...string) (*conn, error) {
	t.Helper()
	var udp []*net.UDPAddr
	for _, a := range addrs {
		udp = append(udp, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(a)))
	}
	var c *conn
	var err error
	done := make(chan struct{})
	if posted := n.post(within(t, time.Minute), func(ctx context.Context) {
		defer close(done)
		c, err = n.dialAny(ctx, target{addr: "seeds:1", class: classCtl}, udp)
	}); posted != nil {
		t.Fatal(posted)
	}
	<-done
	return c, err
}

// A name may have several addresses, of which one answers: that one is found soon, behind those that are silent,
// are our own or belong to another cluster.
func TestNameWithSeveralAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemnet()
		n1 := start(t, wire.listen("10.0.0.1:1"), "n1", serveEcho(KindGossip))
		n2 := start(t, wire.listen("10.0.0.2:1"), "n2")
		start(t, wire.listen("10.0.0.3:1"), "n3", func(c *Config) { c.Secret = secret("o") })
		began := time.Now()
		c, err := dialled(t, n2, "10.0.0.8:1", n2.addr, "10.0.0.3:1", "10.0.0.9:1", n1.addr, "10.0.0.7:1")
		if err != nil || c.peer.ID != "n1" {
			t.Fatalf("%v, %v", c, err)
		}
		if took := time.Since(began); took > 3*addressPause {
			t.Errorf("it took %s", took)
		}
		time.Sleep(unusedMax - time.Second) // the connection outlives the dial, and what was tried beside it
		s, err := n2.Open(within(t, time.Minute), "n1", "", KindGossip)
		if err != nil {
			t.Fatal(err)
		}
		if err := say(s, "still there"); err != nil {
			t.Error(err)
		}
		s.Close()
		for _, test := range []struct {
			addrs []string
			want  error
		}{
			{[]string{"10.0.0.8:1", "10.0.0.9:1"}, ErrNoAnswer},
			{[]string{n2.addr, "10.0.0.9:1"}, ErrNoAnswer},
			{[]string{n2.addr}, errSelf},
			{[]string{"10.0.0.8:1", "10.0.0.3:1", n2.addr}, ErrOtherCluster},
		} {
			if _, err := dialled(t, n2, test.addrs...); !errors.Is(err, test.want) {
				t.Errorf("%v: %v, want %v", test.addrs, err, test.want)
			}
		}
	})
}

// IPv4 comes first, nothing twice, and of a very long list some are drawn.
func TestAddressesInTurn(t *testing.T) {
	parse := func(texts ...string) (ips []netip.Addr) {
		for _, s := range texts {
			ips = append(ips, netip.MustParseAddr(s))
		}
		return ips
	}
	var got []string
	for _, a := range inTurn(parse("::1", "10.0.0.2", "::ffff:10.0.0.2", "10.0.0.1"), 7) {
		got = append(got, a.String())
	}
	if want := []string{"10.0.0.2:7", "10.0.0.1:7", "[::1]:7"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	many := make([]netip.Addr, 1000)
	for i := range many {
		many[i] = netip.AddrFrom4([4]byte{10, 0, byte(i / 256), byte(i)})
	}
	if n := len(inTurn(many, 7)); n != addressesMax {
		t.Errorf("%d addresses are tried, want %d", n, addressesMax)
	}
}

// A peer that has started again dials us, while we dial the address of its last start.
func TestOpenTakesThePeersConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemnet()
		n1 := start(t, wire.listen("10.0.0.1:1"), "n1", serveEcho(KindGossip))
		n2 := start(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindGossip))
		began := time.Now()
		opened := make(chan error, 1)
		go func() {
			_, err := n1.Open(within(t, time.Minute), "n2", "10.0.0.9:1", KindGossip)
			opened <- err
		}()
		synctest.Wait()
		_, err := n2.Open(within(t, time.Minute), "n1", n1.addr, KindGossip)
		if err = errors.Join(err, <-opened); err != nil || time.Since(began) >= handshakeMax {
			t.Errorf("got %v after %s, want a stream before the dial has failed", err, time.Since(began))
		}
	})
}
