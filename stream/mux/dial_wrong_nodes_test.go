package mux

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWrongNodeIsNotDialedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newMemNetwork()
		var packets atomic.Int32
		network.setDropFilter(func(string, string, []byte) bool {
			packets.Add(1)
			return false
		})
		a := startNode(t, network.listen(addrOfA), "a")
		startNode(t, network.listen(addrOfB), "successor")
		for i, wantsHandshake := range []bool{true, false, true} {
			packets.Store(0)
			_, err := a.Open(t.Context(), "b", addrOfB, KindLink)
			if sent := packets.Load(); !errors.Is(err, ErrNotPeer) || (sent > 0) != wantsHandshake {
				t.Errorf("dial %d: got %v after %d packets, want ErrNotPeer, with a handshake: %v", i, err, sent, wantsHandshake)
			}
			time.Sleep(wrongNodeLifetime * 2 / 3) // virtual time
		}
	})
}
