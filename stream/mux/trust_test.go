package mux

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
)

// accepts gives a node the secrets of some letters, and the marks of others.
func accepts(t *testing.T, n *node, letters, retired string) {
	t.Helper()
	var secrets [][]byte
	var marks []string
	for _, letter := range letters {
		secrets = append(secrets, secret(string(letter)))
	}
	for _, letter := range retired {
		mark, _ := RetiredMark(secret(string(letter)))
		marks = append(marks, mark)
	}
	if err := n.SetSecrets(secrets, marks); err != nil {
		t.Fatal(err)
	}
}

func TestNodesConnectUnderAnyCommonSecret(t *testing.T) {
	for _, tt := range []struct {
		dialler, acceptor, retired string
		want                       error
	}{
		{"s", "sn", "", nil}, {"sn", "s", "", nil}, {"sn", "sn", "", nil}, {"n", "sn", "", nil}, {"sn", "n", "s", nil}, {"sx", "sn", "", nil},
		{"s", "n", "s", ErrOldSecret}, {"sx", "n", "s", ErrOldSecret}, {"x", "n", "s", ErrOtherCluster}, {"n", "s", "", ErrOtherCluster},
	} {
		synctest.Test(t, func(t *testing.T) {
			wire := newMemnet()
			n1, n2 := start(t, wire.listen("10.0.0.1:1"), "n1"), start(t, wire.listen("10.0.0.2:1"), "n2")
			accepts(t, n1, tt.dialler, "")
			accepts(t, n2, tt.acceptor, tt.retired)
			_, err := n1.Resolve(within(t, time.Minute), n2.addr)
			if !errors.Is(err, tt.want) || wait.Poll(n1.LockedOut()) != (tt.want == ErrOldSecret) {
				t.Errorf("%+v: %v", tt, err)
			}
		})
	}
}

// Both connections are full of links, so the proof has no stream of theirs to use.
func TestOnlyPeersWithTheNewSecretKeepTheirConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := newMemnet()
		n1 := start(t, wire.listen("10.0.0.1:1"), "n1")
		kept, left := start(t, wire.listen("10.0.0.2:1"), "n2", serveEcho(KindLink)), start(t, wire.listen("10.0.0.3:1"), "n3", serveEcho(KindLink))
		links := make(map[*node]net.Conn)
		for _, peer := range []*node{kept, left} {
			for range streamsMax {
				c, err := n1.Open(within(t, time.Minute), peer.id, peer.addr, KindLink)
				if err != nil {
					t.Fatal(err)
				}
				links[peer] = c
			}
		}
		accepts(t, kept, "sn", "")
		accepts(t, n1, "n", "s")
		before := n1.Unproved()
		n1.Challenge(within(t, time.Minute))
		if after := n1.Unproved(); before != 2 || after != 0 {
			t.Errorf("%d connections were unproved, and %d are", before, after)
		}
		if err := say(links[kept], "still there"); err != nil {
			t.Errorf("the peer with the new secret: %v", err)
		}
		if err := say(links[left], "still there"); !errors.Is(err, ErrLost) {
			t.Errorf("the peer without it: %v", err)
		}
	})
}
