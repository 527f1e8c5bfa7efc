package mux

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"weir/internal/tier"
)

// A connection full of stalled links delays neither a further link nor a heartbeat.
func TestStalledLinks(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		end := make(chan struct{})
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", func(m *Mux) {
			m.Handle(KindLink, func(_ context.Context, _ Peer, c net.Conn) {
				first := make([]byte, 1)
				if _, err := io.ReadFull(c, first); err == nil && first[0] == 'e' {
					_, _ = io.Copy(c, c)
				}
				<-end // all others stall
			})
		})
		ctx := timeoutCtx(t, time.Hour)
		block := make([]byte, 2*initialStreamWindow)
		for i := range maxStreams - 1 {
			c, err := n1.Open(ctx, "n2", n2.addr, KindLink)
			if err != nil {
				t.Fatalf("link %d: %v", i, err)
			}
			_ = c.SetWriteDeadline(time.Now().Add(10 * time.Second))
			if n, err := c.Write(block); !errors.Is(err, os.ErrDeadlineExceeded) || n < initialStreamWindow/2 {
				t.Fatalf("link %d took %d bytes, %v", i, n, err)
			}
		}
		took := func(what string, f func() error) {
			began := time.Now()
			if err := f(); err != nil {
				t.Errorf("%s: %v", what, err)
			}
			if d := time.Since(began); d > 100*time.Millisecond { // a round trip takes 10 ms
				t.Errorf("%s took %s beside 63 stalled links", what, d)
			}
		}
		took("the 64th link", func() error {
			c, err := n1.Open(ctx, "n2", n2.addr, KindLink)
			if err != nil {
				return err
			}
			defer c.Close()
			if _, err := c.Write([]byte("e")); err != nil {
				return err
			}
			return checkEcho(c, "is there room?")
		})
		n1.conns.find(dialTarget{id: "n2", class: classData}).initiatedStreams.Add(1) // as if the 64th were stalled too
		took("a heartbeat", func() error {                                            // includes dialing the control connection
			c, err := n1.Open(ctx, "n2", n2.addr, KindBeat)
			if err != nil {
				return err
			}
			defer c.Close()
			return checkEcho(c, strings.Repeat("b", heartbeatBytes))
		})
		took("the 65th link", func() error {
			c, err := n1.Open(ctx, "n2", n2.addr, KindLink)
			if err != nil {
				return err
			}
			defer c.Close()
			if _, err := c.Write([]byte("e")); err != nil {
				return err
			}
			return checkEcho(c, "over another connection")
		})
		if n1.conns.find(dialTarget{id: "n2", class: classData, index: 1}) == nil {
			t.Error("the 65th link went over the full connection")
		}
		close(end)
	})
}

// When all data connections are full, Open fails with ErrTooManyLinks.
func TestTooManyLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink))
		ctx := timeoutCtx(t, time.Minute)
		var last net.Conn
		for i := range maxDataConns * maxStreams {
			c, err := n1.Open(ctx, "n2", n2.addr, KindLink)
			if err != nil {
				t.Fatalf("link %d: %v", i, err)
			}
			last = c
		}
		if _, err := n1.Open(ctx, "n2", n2.addr, KindLink); !errors.Is(err, ErrTooManyLinks) {
			t.Errorf("one link too many: %v", err)
		}
		if len(n1.Peers()) != 1 {
			t.Errorf("Peers() = %v, want n2 once", n1.Peers())
		}
		last.Close()
		time.Sleep(time.Second)
		if c, err := n1.Open(ctx, "n2", n2.addr, KindLink); err != nil {
			t.Errorf("a link in the place of a closed one: %v", err)
		} else if err := checkEcho(c, "again"); err != nil {
			t.Error(err)
		}
	})
}

// Every packet that memberlist may send is delivered, regardless of its first byte.
func TestRawPacketsAllowAnyFirstByte(t *testing.T) {
	got := make(chan []byte, 256)
	n1 := startNode(t, listenUDP(t), "n1")
	n2 := startNode(t, listenUDP(t), "n2", func(m *Mux) {
		m.HandlePacket(func(b []byte, _ net.Addr) { got <- b })
	})
	if _, err := n1.Resolve(timeoutCtx(t, time.Minute), n2.addr); err != nil { // ensures that n2 is reading
		t.Fatal(err)
	}
	// This covers message types 0 to 13 (including the encryption versions 0 and 1) and the label header 244 of
	// memberlist v0.7.0, and anything that a later version may use.
	for first := range 256 {
		sent := []byte{byte(first), 1, 2, 3}
		if err := n1.Send(sent, n2.addr); err != nil {
			t.Fatal(err)
		}
		select {
		case b := <-got:
			if !bytes.Equal(b, sent) {
				t.Fatalf("sent % x, got % x", sent, b)
			}
		case <-time.After(time.Minute):
			t.Fatalf("a packet that begins with %#x was lost", first)
		}
	}
	for _, size := range []int{0, maxPacketPayload} {
		sent := bytes.Repeat([]byte{7}, size)
		if err := n1.Send(sent, n2.addr); err != nil {
			t.Fatal(err)
		}
		if b := <-got; !bytes.Equal(b, sent) {
			t.Errorf("sent %d bytes, got %d", size, len(b))
		}
	}
	if err := n1.Send(make([]byte, maxPacketPayload+1), n2.addr); err == nil {
		t.Error("a packet that would be cut off was sent")
	}
	if err := n1.Send(nil, "localhost:1"); err == nil {
		t.Error("a packet was sent to a name")
	}
}

// A burst of packets that arrives while the handler is stalled is queued without loss.
func TestPacketBurstIsQueued(t *testing.T) {
	tier.In(t, tier.E2E)
	stall := make(chan struct{})
	var got atomic.Uint64
	n1 := startNode(t, listenUDP(t), "n1")
	n2 := startNode(t, listenUDP(t), "n2", func(m *Mux) {
		m.HandlePacket(func([]byte, net.Addr) {
			<-stall
			got.Add(1)
		})
	})
	if _, err := n1.Resolve(timeoutCtx(t, time.Minute), n2.addr); err != nil {
		t.Fatal(err)
	}
	// Where packets pass through quic-go's queue, each step must fit into it, because on a busy machine the sender
	// outruns any reader. On Linux they bypass that queue, so the entire burst can be sent in one step.
	const burst = 500
	step := 20
	if runtime.GOOS == "linux" {
		step = burst
	}
	for sent := 0; sent < burst; sent += step {
		for range step {
			if err := n1.Send(make([]byte, 1200), n2.addr); err != nil {
				t.Fatal(err)
			}
		}
		waitFor(t, "the packets to reach the ring", func() bool { // the handler holds one
			return len(n2.packetQueue)+1+int(n2.Dropped()) >= sent+step
		})
	}
	if d := n2.Dropped(); d > 0 { // without packetQueue, all but 33 would be dropped
		t.Errorf("%d of %d packets were dropped", d, burst)
	}
	close(stall)
	waitFor(t, "the handler to see them", func() bool { return got.Load() == burst })
}

// waitFor polls until ok returns true. It is for tests on real sockets.
func waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	late := time.After(time.Minute)
	for !ok() {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

// Packets that do not fit into the queue are dropped and counted.
func TestPacketQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		stall := make(chan struct{})
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", func(m *Mux) {
			m.HandlePacket(func([]byte, net.Addr) { <-stall })
		})
		synctest.Wait()
		const more = 100
		for range packetQueueLen + 1 + more { // the handler holds one
			if err := n1.Send([]byte("x"), n2.addr); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		if d := n2.Dropped(); d != more {
			t.Errorf("%d packets dropped, want %d", d, more)
		}
		close(stall)
	})
}

// sizeTrackingConn is a socket that records the largest packet sent, and drops packets above a given size. It
// embeds the UDPConn, so that quic-go finds the methods it needs.
type sizeTrackingConn struct {
	*net.UDPConn
	largest, dropAbove atomic.Int64 // a dropAbove of 0 drops nothing
}

func (s *sizeTrackingConn) recordSize(n int) {
	for old := s.largest.Load(); int64(n) > old && !s.largest.CompareAndSwap(old, int64(n)); old = s.largest.Load() {
	}
}

func (s *sizeTrackingConn) WriteMsgUDP(b, oob []byte, to *net.UDPAddr) (int, int, error) {
	if dropAbove := s.dropAbove.Load(); dropAbove > 0 && int64(len(b)) > dropAbove {
		return len(b), len(oob), nil
	}
	s.recordSize(len(b))
	return s.UDPConn.WriteMsgUDP(b, oob, to)
}

// Packets have QUIC's minimum size, so that any path that supports QUIC carries them. They grow only on loopback,
// and shrink again if large ones are lost there.
func TestSmallPackets(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Setenv("QUIC_GO_DISABLE_GSO", "true") // so that a write is a packet
	here, there := &sizeTrackingConn{UDPConn: listenUDP(t)}, &sizeTrackingConn{UDPConn: listenUDP(t)}
	n1 := startNode(t, here, "n1")
	n2 := startNode(t, there, "n2", serveEcho(KindLink))
	exchange := func() error {
		c, err := n1.Open(timeoutCtx(t, 20*time.Second), "n2", n2.addr, KindLink)
		if err != nil {
			return err
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		return checkEcho(c, string(make([]byte, 10<<10)))
	}
	waitFor(t, "packets on loopback to grow", func() bool { // MTU discovery sends probes between the exchanges
		return exchange() != nil || min(here.largest.Load(), there.largest.Load()) > 1400
	})
	here.dropAbove.Store(1300)
	there.dropAbove.Store(1300)
	n1.Narrow("n3", "10.0.0.3:1")
	if n1.smallPacketsOnly.Load() {
		t.Error("packets on loopback are small since those on another path were lost")
	}
	n1.Narrow("n2", n2.addr)
	waitFor(t, "n2 to see its connections closed", func() bool { return len(n2.conns.connsTo("n1", 0)) == 0 })
	n2.Narrow("n1", n1.addr)
	here.largest.Store(0)
	there.largest.Store(0)
	for range 50 { // MTU discovery would send probes between them
		if err := exchange(); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range []*sizeTrackingConn{here, there} {
		if n := s.largest.Load(); n == 0 || n > quicPacketBytes {
			t.Errorf("the largest packet has %d bytes", n)
		}
	}
}

func TestPacketsGrowOnlyOnLoopback(t *testing.T) {
	tier.In(t, tier.E2E)
	n1 := startNode(t, listenUDP(t), "n1")
	for addr, grow := range map[string]bool{
		"127.0.0.1:1": true, "127.8.9.10:1": true, "[::1]:1": true, "[::ffff:127.0.0.1]:1": true,
		"10.0.0.1:1": false, "[fe80::1]:1": false, "0.0.0.0:1": false,
	} {
		to, err := net.ResolveUDPAddr("udp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if got := n1.quicConfigFor(to); got.DisablePathMTUDiscovery == grow || got.InitialPacketSize != quicPacketBytes {
			t.Errorf("packets to %s grow from %d: %t, want %t", addr, got.InitialPacketSize, !got.DisablePathMTUDiscovery, grow)
		}
	}
}

// A successful QUIC handshake does not establish a connection. Only the response to HELLO does.
func TestConnectionRequiresHelloResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")

		// The server belongs to the cluster and completes the handshake, but never responds.
		keys, err := deriveKeys(testSecret("s"), "mute")
		if err != nil {
			t.Fatal(err)
		}
		cert, pool, err := keys.issueCertificate("mute")
		if err != nil {
			t.Fatal(err)
		}
		tr := &quic.Transport{Conn: wire.listen("10.0.0.3:1")}
		defer tr.Close()
		ln, err := tr.Listen(newServerTLS(cert, pool), quicConfig())
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		began := time.Now()
		if _, err := n1.Open(timeoutCtx(t, time.Minute), "mute", "10.0.0.3:1", KindLink); !errors.Is(err, ErrNoAnswer) {
			t.Errorf("a peer that never answers HELLO: %v", err)
		}
		if d := time.Since(began); d > helloTimeout+time.Second {
			t.Errorf("that took %s", d)
		}

		// With a client certificate of another cluster, the QUIC dial succeeds, and the TLS alert arrives afterwards.
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink))
		other, err := deriveKeys(testSecret("o"), "n3")
		if err != nil {
			t.Fatal(err)
		}
		foreign, _, err := other.issueCertificate("n3")
		if err != nil {
			t.Fatal(err)
		}
		n3 := startNode(t, wire.listen("10.0.0.4:1"), "n3", func(m *Mux) {
			m.secrets.Load().clientConfig.Certificates[0] = foreign
		})
		if _, err := n3.Open(timeoutCtx(t, time.Minute), "n2", n2.addr, KindLink); !errors.Is(err, ErrOtherCluster) {
			t.Errorf("a certificate of another cluster: %v", err)
		}
		if len(n2.Peers())+len(n3.Peers())+len(n1.Peers()) != 0 {
			t.Error("a connection without a HELLO is listed")
		}
	})
}

// A rejected node gets a specific error, whichever side dials.
func TestRejectionsGiveReason(t *testing.T) {
	logID := func(id uint64) func(*Config) {
		return func(c *Config) { c.LogID = func() uint64 { return id } }
	}
	otherSecret := func(c *Config) { c.Secret = testSecret("o") }
	for _, test := range []struct {
		name     string
		setup    any // applies to n2; n1 has log ID 1
		dialID   string
		want     error
		wantText string
	}{
		{"other secret", otherSecret, "n2", ErrOtherCluster, "another cluster (other secret)"},
		{"other secret, seed", otherSecret, "", ErrOtherCluster, "another cluster (other secret)"},
		{"other log", logID(2), "n2", ErrOtherLog, "log 0000000000000001 here, 0000000000000002 there"},
		{"no log yet", logID(0), "n2", nil, ""},
		{"other id", logID(1), "n3", ErrNotPeer, "another id: n2"},
		{"our id elsewhere", func(c *Config) { c.ID = "n1" }, "", ErrSameID, "two running nodes"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				wire := newMemNetwork()
				n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", logID(1), serveEcho(KindLink))
				n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", test.setup, serveEcho(KindLink))
				if test.dialID == "n3" {
					_, err := n1.Open(timeoutCtx(t, time.Minute), "n3", n2.addr, KindLink)
					checkRejection(t, "n1 to n2", err, test.want, test.wantText)
					return
				}
				for _, direction := range []struct{ from, to *testNode }{{n1, n2}, {n2, n1}} {
					id := direction.to.cfg.ID
					if test.dialID == "" {
						id = ""
					}
					began := time.Now()
					_, err := direction.from.Open(timeoutCtx(t, time.Minute), id, direction.to.addr, KindLink)
					checkRejection(t, fmt.Sprintf("%s to %s", direction.from.addr, direction.to.addr), err, test.want, "")
					if d := time.Since(began); d > time.Second {
						t.Errorf("that took %s", d)
					}
				}
			})
		})
	}
}

func checkRejection(t *testing.T, what string, err, want error, wantText string) {
	t.Helper()
	t.Log(err)
	if !errors.Is(err, want) || want == nil && err != nil {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
	if wantText != "" && !bytes.Contains([]byte(err.Error()), []byte(wantText)) {
		t.Errorf("%s: %q does not say %q", what, err, wantText)
	}
}

// When a node crashes and restarts, its peer finds out immediately through a stateless reset.
func TestRestartIsDetectedByStatelessReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink))
		ctx := timeoutCtx(t, time.Minute)
		c, err := n1.Open(ctx, "n2", n2.addr, KindLink)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkEcho(c, "before"); err != nil {
			t.Fatal(err)
		}
		again := startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink), func(c *Config) { c.Boot = 2 })
		n2.stop() // its socket is already detached, so no peer sees the shutdown
		began := time.Now()
		if err := checkEcho(c, strings.Repeat("anybody there? ", 10)); !errors.Is(err, ErrLost) {
			t.Errorf("a stream to a node that started anew: %v", err)
		}
		if d := time.Since(began); d > 50*time.Millisecond {
			t.Errorf("that took %s", d)
		}
		c, err = n1.Open(ctx, "n2", again.addr, KindLink)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkEcho(c, "after"); err != nil {
			t.Error(err)
		}
		if ps := n1.Peers(); len(ps) != 1 || ps[0].Boot != 2 {
			t.Errorf("Peers() = %+v", ps)
		}
	})
}
