package mux

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/topology"
)

func init() { tier.SeedRapid() }

// Both ends choose the same one of two connections, regardless of the order in which each saw them.
func TestBothEndsResolveDuplicatesAlike(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		// x and y are the view of the node with the lower ID. The other node sees outbound inverted.
		genRank := func(name string, serial uint64) connPriority {
			return connPriority{boot: 1, outbound: rapid.Bool().Draw(t, name), dialSeq: serial}
		}
		x, y := genRank("x", 1), genRank("y", 2)
		mirror := func(o connPriority) connPriority { o.outbound = !o.outbound; return o }
		winner := func(lower bool, old, new connPriority) connPriority {
			if resolveDuplicate(lower, old, new) == drainOld {
				return new
			}
			return old
		}
		want := winner(true, x, y)
		for name, got := range map[string]connPriority{
			"lower, y first":  winner(true, y, x),
			"higher, x first": mirror(winner(false, mirror(x), mirror(y))),
			"higher, y first": mirror(winner(false, mirror(y), mirror(x))),
		} {
			if got != want {
				t.Fatalf("%s keeps %+v, the lower with x first %+v", name, got, want)
			}
		}
	})
}

func TestResolveDuplicate(t *testing.T) {
	for _, test := range []struct {
		name     string
		lower    bool
		old, new connPriority
		want     duplicateOutcome
	}{
		{"a later start", true, connPriority{1, false, true, 9}, connPriority{2, false, false, 1}, closeOld},
		{"an earlier start", false, connPriority{2, false, true, 1}, connPriority{1, false, false, 9}, rejectNew},
		{"the lower dialled, that is we", true, connPriority{1, false, false, 1}, connPriority{1, false, true, 1}, drainOld},
		{"the lower dialled, that is the peer", false, connPriority{1, false, true, 1}, connPriority{1, false, false, 1}, drainOld},
		{"the higher dialled", true, connPriority{1, false, true, 1}, connPriority{1, false, false, 1}, drainNew},
		{"a later dial of one side", true, connPriority{1, false, false, 1}, connPriority{1, false, false, 2}, drainOld},
		{"an earlier dial of one side", true, connPriority{1, false, false, 2}, connPriority{1, false, false, 1}, drainNew},
	} {
		if got := resolveDuplicate(test.lower, test.old, test.new); got != test.want {
			t.Errorf("%s: outcome %d, want %d", test.name, got, test.want)
		}
	}
}

// Nodes that dial each other almost simultaneously end up with one connection per class. A stream that is opened in
// the meantime either works, or fails with an error that one retry fixes.
func TestSimultaneousDials(t *testing.T) {
	tier.Slow(t)
	const rounds = 60
	for round := range rounds {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(1, uint64(round)))
			wire := newMemNetwork()
			kinds := []Kind{KindRaft, KindLink}
			serve := func(m *Mux) {
				for _, k := range kinds {
					serveEcho(k)(m)
				}
			}
			n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", serve)
			n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2", serve)
			ctx := timeoutCtx(t, time.Minute)
			errs := make(chan error)
			n := 0
			for _, k := range kinds {
				for _, pair := range [][2]*testNode{{n1, n2}, {n2, n1}} {
					from, to, id := pair[0], pair[1], pair[1].id
					if rng.IntN(4) == 0 {
						id = "" // dial it as a seed
					}
					wait := time.Duration(rng.IntN(3)*rng.IntN(13)) * time.Millisecond // the handshake and HELLO take 20 ms
					n++
					go func() {
						time.Sleep(wait)
						errs <- echoWithRetry(ctx, from, to, id, k)
					}()
				}
			}
			for range n {
				if err := <-errs; err != nil {
					t.Errorf("round %d: %v", round, err)
				}
			}
			time.Sleep(10 * drainPollInterval)
			for _, node := range []*testNode{n1, n2} {
				checkOneConnPerClass(t, node, round)
			}
		})
	}
}

// echoWithRetry opens several streams in sequence and checks that they echo, with one retry for each.
func echoWithRetry(ctx context.Context, from, to *testNode, id topology.NodeID, k Kind) error {
	for range 3 {
		var err error
		for range 2 {
			if err = echoOnce(ctx, from, to, id, k); err == nil {
				break
			}
		}
		if err != nil {
			return fmt.Errorf("%s to %s: %w", from.id, to.id, err)
		}
	}
	return nil
}

func echoOnce(ctx context.Context, from, to *testNode, id topology.NodeID, k Kind) error {
	c, err := from.Open(ctx, id, to.addr, k)
	if err != nil {
		return err
	}
	defer c.Close()
	return checkEcho(c, "does this arrive?")
}

// checkOneConnPerClass checks that n has exactly two connections, none of them draining, and no pending dials.
func checkOneConnPerClass(t *testing.T, n *testNode, round int) {
	t.Helper()
	n.conns.mu.Lock()
	defer n.conns.mu.Unlock()
	if len(n.conns.current) != 2 || len(n.conns.all) != 2 || len(n.conns.dials) != 0 {
		t.Errorf("round %d: %s ends with %d live connections of %d, %d dials",
			round, n.id, len(n.conns.current), len(n.conns.all), len(n.conns.dials))
	}
}

// A peer that keeps dialing, and keeps its streams open, is limited to maxConnsPerPeer connections.
func TestConnectionsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1", serveEcho(KindLink))
		n2 := startNode(t, wire.listen("10.0.0.2:1"), "n2")
		ctx := timeoutCtx(t, time.Minute)
		for i := range maxConnsPerPeer + 1 {
			c, err := n2.Open(ctx, "n1", n1.addr, KindLink)
			if i == maxConnsPerPeer {
				if !errors.Is(err, ErrProtocol) {
					t.Errorf("connection %d: %v, want ErrProtocol", i, err)
				}
				return
			}
			if err != nil {
				t.Fatalf("connection %d: %v", i, err)
			}
			if err := checkEcho(c, "and I keep it"); err != nil {
				t.Fatal(err)
			}
			n2.conns.remove(n2.conns.find(dialTarget{id: "n1", class: classData})) // forces n2 to dial again
		}
	})
}
