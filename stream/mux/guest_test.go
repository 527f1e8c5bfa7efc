package mux

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
)

// A newer incarnation of a node connects as a guest, and the links of the earlier incarnation stay open.
func TestGuestKeepsExistingConnectionsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire, n1, n2, link := newLinkedPair(t)
		later := startNode(t, wire.listen("10.0.0.3:1"), "n2", func(c *Config) { c.Boot = 2 })
		err := later.AsGuest(t.Context(), func(guest *Mux) {
			for _, n := range []*testNode{n1, n2} {
				if peer, err := guest.Resolve(timeoutCtx(t, time.Second), n.addr); err != nil || peer.ID != n.id {
					t.Errorf("at %s is %+v, %v, want %s", n.addr, peer, err, n.id)
				}
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		_ = link.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := link.Read(make([]byte, 1)); !isTimeout(err) {
			t.Errorf("the link broke: %v", err)
		}
		if peers := n1.Peers(); len(peers) != 1 {
			t.Errorf("the guest has stayed: %+v", peers)
		}
	})
}

// An incarnation is superseded only if the newer one is alive. Even a dead newer incarnation causes rejections for
// a few seconds.
func TestSuperseded(t *testing.T) {
	for _, isAlive := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			wire := newMemNetwork()
			n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
			earlier := startNode(t, wire.listen("10.0.0.2:1"), "n2")
			later := startNode(t, wire.listen("10.0.0.3:1"), "n2", func(c *Config) { c.Boot = 2 })
			if _, err := later.Resolve(t.Context(), n1.addr); err != nil {
				t.Fatal(err)
			}
			wire.setDropFilter(func(from, _ string, _ []byte) bool { return from == later.addr && !isAlive })
			for second := range 20 {
				if _, err := earlier.Resolve(t.Context(), n1.addr); second == 0 && !errors.Is(err, ErrOldBoot) {
					t.Fatalf("the earlier start gets %v", err)
				}
				time.Sleep(time.Second)
			}
			if got := wait.Poll(earlier.Superseded()); got != isAlive {
				t.Errorf("the later start lives: %v, superseded: %v", isAlive, got)
			}
		})
	}
}
