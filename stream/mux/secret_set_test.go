package mux

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
)

// setTestSecrets gives a node one accepted secret for each character of letters, and one retired secret for each
// character of retired.
func setTestSecrets(t *testing.T, n *testNode, letters, retired string) {
	t.Helper()
	var secrets [][]byte
	var marks []string
	for _, letter := range letters {
		secrets = append(secrets, testSecret(string(letter)))
	}
	for _, letter := range retired {
		mark, _ := RetiredMark(testSecret(string(letter)))
		marks = append(marks, mark)
	}
	if err := n.SetSecrets(secrets, marks); err != nil {
		t.Fatal(err)
	}
}

func TestNodesConnectUnderAnyCommonSecret(t *testing.T) {
	for _, tt := range []struct {
		dialer, acceptor, retired string
		want                      error
	}{
		{"s", "sn", "", nil}, {"sn", "s", "", nil}, {"sn", "sn", "", nil}, {"n", "sn", "", nil}, {"sn", "n", "s", nil}, {"sx", "sn", "", nil},
		{"s", "n", "s", ErrOldSecret}, {"sx", "n", "s", ErrOldSecret}, {"x", "n", "s", ErrOtherCluster}, {"n", "s", "", ErrOtherCluster},
	} {
		synctest.Test(t, func(t *testing.T) {
			wire := newMemNetwork()
			n1, n2 := startNode(t, wire.listen("10.0.0.1:1"), "n1"), startNode(t, wire.listen("10.0.0.2:1"), "n2")
			setTestSecrets(t, n1, tt.dialer, "")
			setTestSecrets(t, n2, tt.acceptor, tt.retired)
			_, err := n1.Resolve(timeoutCtx(t, time.Minute), n2.addr)
			if !errors.Is(err, tt.want) || wait.Poll(n1.LockedOut()) != (tt.want == ErrOldSecret) {
				t.Errorf("%+v: %v", tt, err)
			}
		})
	}
}

// Both connections are at their stream limit, so the proof must use the spare stream.
func TestOnlyPeersWithTheNewSecretKeepTheirConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemNetwork()
		n1 := startNode(t, wire.listen("10.0.0.1:1"), "n1")
		rotated, stale := startNode(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink)), startNode(t, wire.listen("10.0.0.3:1"), "n3", serveEcho(KindLink))
		links := make(map[*testNode]net.Conn)
		for _, peer := range []*testNode{rotated, stale} {
			for range maxStreams {
				c, err := n1.Open(timeoutCtx(t, time.Minute), peer.id, peer.addr, KindLink)
				if err != nil {
					t.Fatal(err)
				}
				links[peer] = c
			}
		}
		setTestSecrets(t, rotated, "sn", "")
		setTestSecrets(t, n1, "n", "s")
		before := n1.Unproved()
		n1.Challenge(timeoutCtx(t, time.Minute))
		if after := n1.Unproved(); before != 2 || after != 0 {
			t.Errorf("%d connections were unproved, and %d are", before, after)
		}
		if err := checkEcho(links[rotated], "still there"); err != nil {
			t.Errorf("the peer with the new secret: %v", err)
		}
		if err := checkEcho(links[stale], "still there"); !errors.Is(err, ErrLost) {
			t.Errorf("the peer without it: %v", err)
		}
	})
}
