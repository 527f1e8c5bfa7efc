package fault

import (
	"net"
	"net/netip"
	"testing"
	"time"
)

// sourceSeen sends one packet to addr, and returns the source address with which it arrives at to, or nil.
func sourceSeen(from, to *Port, addr net.Addr) net.Addr {
	_, _ = from.WriteTo([]byte("x"), addr)
	_ = to.SetReadDeadline(time.Now().Add(time.Millisecond))
	_, source, _ := to.ReadFrom(make([]byte, 1))
	return source
}

func TestGatewayAdmitsOnlyReplies(t *testing.T) {
	for _, isNAT := range []bool{false, true} {
		withNetwork(t, 1, func(w *testNetwork) {
			inside, peer := w.a, w.b
			stranger := w.net.Listen("c", netip.MustParseAddrPort("10.0.0.3:7411"))
			expect := func(what string, from *Port, addr net.Addr, want bool) {
				t.Helper()
				if got := sourceSeen(from, inside, addr) != nil; got != want {
					t.Errorf("NAT %t: %s arrives: %t, want %t", isNAT, what, got, want)
				}
			}
			remove := w.net.addGateway("a", isNAT)
			expect("an unsolicited packet", peer, inside.addr, false)
			public := sourceSeen(inside, peer, peer.addr)
			expect("a reply", peer, public, true)
			expect("a reply to the node's own address", peer, inside.addr, !isNAT)
			expect("a stranger's packet", stranger, public, false)

			time.Sleep(flowTimeout - time.Second) // virtual time
			sourceSeen(inside, peer, peer.addr)
			time.Sleep(flowTimeout - time.Second) // virtual time
			expect("a reply on a flow that was kept alive", peer, public, true)
			time.Sleep(time.Second) // virtual time
			expect("a late reply", peer, public, false)

			renewed := sourceSeen(inside, peer, peer.addr)
			expect("a reply on the new flow", peer, renewed, true)
			expect("a reply to the expired address", peer, public, !isNAT)
			remove()
			expect("a packet after the removal", stranger, inside.addr, true)
			expect("a reply after the removal", peer, renewed, !isNAT)
		})
	}
}
