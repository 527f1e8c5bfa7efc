package mux

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

func TestFailureDetector(t *testing.T) {
	const ms = time.Millisecond
	type tick struct {
		after     time.Duration
		responded bool
		dead      bool
	}
	miss := tick{200 * ms, false, false}
	for _, test := range []struct {
		name  string
		ticks []tick
		slack time.Duration
	}{
		{name: "five misses", ticks: []tick{miss, miss, miss, miss, {200 * ms, false, true}}},
		{name: "an answer in between", ticks: []tick{miss, miss, miss, miss, {200 * ms, true, false}, miss}},
		{name: "we slept", ticks: []tick{miss, miss, miss, miss, {3000 * ms, false, false}, {200 * ms, true, false}}},
		{name: "we slept, and it is dead", ticks: []tick{{3000 * ms, false, false}, miss, miss, miss, miss, {200 * ms, false, true}}},
		{name: "a little late is not asleep", ticks: []tick{
			{300 * ms, false, false}, {100 * ms, false, false}, {300 * ms, false, false}, {100 * ms, false, false}, {399 * ms, false, true},
		}},
		{name: "we run late", slack: 500 * ms, ticks: []tick{
			miss, miss, miss, miss,
			miss, miss, {200 * ms, false, true}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			now := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
			p := failureDetector{checkedAt: now}
			for i, l := range test.ticks {
				now = now.Add(l.after)
				if dead := p.check(now, l.responded, test.slack); dead != l.dead {
					t.Errorf("look %d: dead %v, want %v", i, dead, l.dead)
				}
			}
		})
	}
}

// withMonitoredPeer runs f with two nodes that share a link, and with n1 sending heartbeats to n2.
func withMonitoredPeer(t *testing.T, f func(t *testing.T, wire *memNetwork, n1, n2 *testNode, link func() error, dead <-chan error)) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink))
		c, err := n1.Open(timeoutCtx(t, time.Hour), "n2", n2.addr, KindLink)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		dead := make(chan error, 1)
		go func() { dead <- n1.Beat(ctx, "n2", n2.addr) }()
		time.Sleep(time.Minute) // the peer stays healthy for a while
		select {
		case err := <-dead:
			t.Fatalf("a live peer is dead: %v", err)
		default:
		}
		if err := checkEcho(c, "alive?"); err != nil {
			t.Fatal(err)
		}
		f(t, wire, n1, n2, func() error {
			_ = c.SetReadDeadline(time.Now().Add(time.Second))
			_, err := c.Read(make([]byte, 1))
			return err
		}, dead)
		cancel()
		synctest.Wait()
		if len(dead) == 0 {
			return
		}
		if err := <-dead; err != nil {
			t.Errorf("Beat after its context ended: %v", err)
		}
	})
}

// wantDead expects ErrDead within limit, and expects the link to the peer to fail with it.
func wantDead(t *testing.T, dead <-chan error, link func() error, limit time.Duration) {
	t.Helper()
	began := time.Now()
	err := <-dead
	t.Log(time.Since(began), err)
	if !errors.Is(err, ErrDead) {
		t.Errorf("Beat = %v, want ErrDead", err)
	}
	if d := time.Since(began); d > limit {
		t.Errorf("it took %s to notice, at most %s is allowed", d, limit)
	}
	if err := link(); err == nil || errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrLost) {
		t.Errorf("a link to a dead peer: %v, want ErrLost", err)
	}
}

func TestBeatKilledPeer(t *testing.T) {
	withMonitoredPeer(t, func(t *testing.T, wire *memNetwork, n1, _ *testNode, link func() error, dead <-chan error) {
		wire.setDropFilter(func(string, string, []byte) bool { return true })
		wantDead(t, dead, link, 1500*time.Millisecond)
		if ps := n1.Peers(); len(ps) != 0 {
			t.Errorf("a dead peer is listed: %+v", ps)
		}
	})
}

func TestBeatSuspectPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", func(c *Config) { c.Doubts = func(id topology.NodeID) bool { return id == "n2" } })
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2")
		cut := time.Now().Add(time.Minute)
		wire.setDropFilter(func(string, string, []byte) bool { return time.Now().After(cut) })
		err := n1.Beat(t.Context(), "n2", n2.addr)
		if took := time.Since(cut); !errors.Is(err, ErrDead) || took < 600*time.Millisecond || took > 800*time.Millisecond {
			t.Errorf("%v after the cut: %v", took, err)
		}
	})
}

// newLinkedPair starts two nodes with a working link and no heartbeats.
func newLinkedPair(t *testing.T) (wire *memNetwork, n1, n2 *testNode, c net.Conn) {
	wire = newMemNetwork()
	n1 = startNode(t, wire.listen("10.0.0.1:1"), "n1")
	n2 = startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink))
	c, err := n1.Open(timeoutCtx(t, time.Hour), "n2", n2.addr, KindLink)
	if err != nil {
		t.Fatal(err)
	}
	if err := checkEcho(c, "alive?"); err != nil {
		t.Fatal(err)
	}
	return wire, n1, n2, c
}

// A peer may die after a link has opened but before the first heartbeat. Beat must detect that if nothing responds
// at the peer's address, or if another node has taken the address. Otherwise the link would wait for the idle
// timeout. The simulator found both cases.
func TestBeatOfYoungLink(t *testing.T) {
	for _, test := range []struct {
		name string
		die  func(t *testing.T, wire *memNetwork, n2 *testNode)
	}{
		{"nobody answers", func(_ *testing.T, wire *memNetwork, _ *testNode) {
			wire.setDropFilter(func(string, string, []byte) bool { return true })
		}},
		{"another node answers", func(t *testing.T, wire *memNetwork, n2 *testNode) {
			startNode(t, wire.listen("10.0.0.2:1"), "n3")
			n2.stop()
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				wire, n1, n2, c := newLinkedPair(t)
				test.die(t, wire, n2)
				if err := n1.Beat(timeoutCtx(t, time.Hour), "n2", n2.addr); !errors.Is(err, ErrDead) {
					t.Errorf("Beat = %v, want ErrDead", err)
				}
				_ = c.SetReadDeadline(time.Now().Add(time.Second))
				if _, err := c.Read(make([]byte, 1)); !errors.Is(err, ErrLost) {
					t.Errorf("the link to a dead peer: %v, want ErrLost", err)
				}
			})
		})
	}
}

// Losing one direction is detected just like losing both.
func TestBeatOneWayPartition(t *testing.T) {
	for _, mute := range []string{"10.0.0.1:1", "10.0.0.2:1"} {
		withMonitoredPeer(t, func(t *testing.T, wire *memNetwork, _, _ *testNode, link func() error, dead <-chan error) {
			wire.setDropFilter(func(from, _ string, _ []byte) bool { return from == mute })
			wantDead(t, dead, link, 1500*time.Millisecond)
		})
	}
}

func TestBeatStoppedPeer(t *testing.T) {
	withMonitoredPeer(t, func(t *testing.T, _ *memNetwork, _, n2 *testNode, link func() error, dead <-chan error) {
		go n2.stop()
		wantDead(t, dead, link, 50*time.Millisecond)
	})
}

func TestBeatRestartedPeer(t *testing.T) {
	withMonitoredPeer(t, func(t *testing.T, wire *memNetwork, _, n2 *testNode, link func() error, dead <-chan error) {
		startNode(t, wire.listen("10.0.0.2:1"), "n2", func(c *Config) { c.Boot = 2 })
		n2.stop()
		wantDead(t, dead, link, 300*time.Millisecond)
	})
}

// Even without heartbeats, a link to a peer fails when a newer incarnation of that peer connects, on a connection
// of either class. The simulator found this case: one Beat call had ended, and the next one reached the newer
// incarnation.
func TestLaterStartEndsLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire, n1, n2, c := newLinkedPair(t)
		wire.setDropFilter(func(from, _ string, _ []byte) bool { return from == n2.addr })
		later := startNode(t, wire.listen("10.0.0.3:1"), "n2", func(c *Config) { c.Boot = 2 })
		if _, err := later.Resolve(timeoutCtx(t, time.Second), n1.addr); err != nil {
			t.Fatal(err)
		}
		_ = c.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, ErrLost) {
			t.Errorf("the link to the earlier start: %v, want ErrLost", err)
		}
	})
}

// Neither an outage shorter than five heartbeats nor a replaced connection counts as a dead peer.
func TestBeatSurvivesShortOutageAndReconnect(t *testing.T) {
	withMonitoredPeer(t, func(t *testing.T, wire *memNetwork, n1, n2 *testNode, link func() error, dead <-chan error) {
		wire.setDropFilter(func(string, string, []byte) bool { return true })
		time.Sleep(700 * time.Millisecond)
		wire.setDropFilter(nil)
		time.Sleep(5 * time.Second)
		n2.conns.find(dialTarget{id: "n1", class: classControl}).close(codeRetired, "another connection took its place")
		time.Sleep(5 * time.Second)
		n1.conns.find(dialTarget{id: "n2", class: classControl}).close(codeRetired, "another connection took its place")
		time.Sleep(5 * time.Second)
		select {
		case err := <-dead:
			t.Errorf("a live peer is dead: %v", err)
		default:
		}
		if err := link(); !isTimeout(err) {
			t.Errorf("the link broke: %v", err)
		}
	})
}

func isTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}

// A peer that was never reachable counts as dead. The local node never does.
func TestBeatAbsentPeerAndSelf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1 := startNode(t, newMemNetwork().listen("10.0.0.1:1"), "n1")
		if err := n1.Beat(timeoutCtx(t, time.Minute), "n2", "10.0.0.2:1"); !errors.Is(err, ErrDead) || !errors.Is(err, ErrNoAnswer) {
			t.Errorf("Beat of nobody: %v", err)
		}
		if err := n1.Beat(timeoutCtx(t, time.Minute), "n1", ""); err != nil {
			t.Errorf("Beat of ourselves: %v", err)
		}
	})
}

// withMutualHeartbeats runs f with two nodes that have been monitoring each other for a while.
func withMutualHeartbeats(t *testing.T, f func(t *testing.T, wire *memNetwork, n1, n2 *testNode, dead1, dead2 <-chan error)) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2")
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		dead1, dead2 := make(chan error, 1), make(chan error, 1)
		go func() { dead1 <- n1.Beat(ctx, "n2", n2.addr) }()
		time.Sleep(70 * time.Millisecond) // real nodes never start at the same instant
		go func() { dead2 <- n2.Beat(ctx, "n1", n1.addr) }()
		time.Sleep(time.Minute)
		f(t, wire, n1, n2, dead1, dead2)
	})
}

// When two nodes monitor each other, only one sends. Each interval costs three packets: the heartbeat, its echo,
// and the echo's QUIC ack.
func TestBeatMutualHasOneSender(t *testing.T) {
	withMutualHeartbeats(t, func(t *testing.T, wire *memNetwork, _, _ *testNode, dead1, dead2 <-chan error) {
		sent := 0
		wire.setDropFilter(func(string, string, []byte) bool { sent++; return false })
		time.Sleep(10 * time.Second)
		wire.setDropFilter(nil)
		if most := 3 * 51; sent > most {
			t.Errorf("%d packets in 10 s, want at most %d", sent, most)
		}
		if len(dead1)+len(dead2) > 0 {
			t.Error("a live peer is dead")
		}
	})
}

// Both nodes detect a partition, even a one-way one, regardless of which sends the heartbeats, and even if the
// other's connection close is lost.
func TestBeatMutualPartition(t *testing.T) {
	for _, mute := range []string{"10.0.0.1:1", "10.0.0.2:1", ""} {
		withMutualHeartbeats(t, func(t *testing.T, wire *memNetwork, _, _ *testNode, dead1, dead2 <-chan error) {
			began := time.Now()
			wire.setDropFilter(func(from, _ string, _ []byte) bool {
				// After 1 s both directions are dropped, so the close from the first node to notice is lost.
				return mute == "" || from == mute || time.Since(began) > time.Second
			})
			for i, dead := range []<-chan error{dead1, dead2} {
				err := <-dead
				took := time.Since(began)
				t.Logf("mute %q: node %d after %v: %v", mute, i+1, took, err)
				if !errors.Is(err, ErrDead) || took > 1300*time.Millisecond {
					t.Errorf("mute %q: node %d noticed after %v: %v", mute, i+1, took, err)
				}
			}
		})
	}
}

// Both the sending and the echoing node detect a restarted peer quickly, without waiting for five misses.
func TestBeatMutualRestart(t *testing.T) {
	for _, restarts := range []string{"n1", "n2"} {
		withMutualHeartbeats(t, func(t *testing.T, wire *memNetwork, n1, n2 *testNode, dead1, dead2 <-chan error) {
			old, addr, dead := n1, "10.0.0.1:1", dead2
			if restarts == "n2" {
				old, addr, dead = n2, "10.0.0.2:1", dead1
			}
			began := time.Now()
			startNode(t, wire.listen(addr), old.id, func(c *Config) { c.Boot = 2 })
			old.stop()
			err := <-dead
			if took := time.Since(began); !errors.Is(err, ErrDead) || took > 500*time.Millisecond {
				t.Errorf("%s starts anew: noticed after %v: %v", restarts, took, err)
			}
		})
	}
}
