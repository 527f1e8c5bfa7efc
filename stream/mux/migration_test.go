package mux

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// b has dialed the control connection, and a the data connection. Then b's NAT gives it another address.
func TestPeerMovesToAnotherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemNetwork()
		socket := network.listen(addrOfB)
		a, b := startNode(t, network.listen(addrOfA), "a"), startNode(t, socket, "b", serveEcho(KindLink))
		ctx := timeoutCtx(t, 10*time.Second)
		var beats sync.WaitGroup
		defer beats.Wait()
		beats.Go(func() { _ = b.Beat(ctx, "a", addrOfA) })
		time.Sleep(time.Second)
		beats.Go(func() { _ = a.Beat(ctx, "b", addrOfNobody) })
		openEchoLink(t, a, addrOfNobody)
		synctest.Wait()
		network.mu.Lock()
		socket.addr = &net.UDPAddr{IP: socket.addr.IP, Port: 2}
		delete(network.sockets, addrOfB)
		network.sockets[socket.addr.String()] = socket
		network.mu.Unlock()
		time.Sleep(time.Second)
		openEchoLink(t, a, addrOfNobody)
	})
}

// A replaced connection may take another path, such as a relay. Heartbeats on it would hide a failure of the current one.
func TestHeartbeatsMoveToCurrentConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemNetwork()
		a := startNode(t, network.listen(addrOfA), "a")
		startNode(t, network.listen(addrOfB), "b")
		ctx := timeoutCtx(t, 10*time.Second)
		beatErr := make(chan error, 1)
		go func() { beatErr <- a.Beat(ctx, "b", addrOfB) }()
		time.Sleep(time.Second) // virtual time: heartbeats start on the first connection
		a.conns.markDraining(a.conns.find(dialTarget{id: "b", class: classControl}))
		s, err := a.openRemote(ctx, "b", addrOfB, KindBeat)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		time.Sleep(time.Second) // virtual time: several heartbeats are due
		if !s.conn.hasRecentHeartbeat() {
			t.Error("the current connection has had no heartbeat")
		}
		if err := <-beatErr; err != nil {
			t.Errorf("Beat returned %v, want nil", err)
		}
	})
}
