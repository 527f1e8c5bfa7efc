package mux

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
)

// A node in idle mode sends only QUIC keep-alives. If the peer dies in the meantime, the node detects that one
// second after idle mode ends.
func TestBeatPausesInIdleMode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire, n1, n2, c := newLinkedPair(t)
		idleEnded, dead := make(chan struct{}), make(chan error, 1)
		idleUntil := func() <-chan struct{} {
			if wait.Poll(idleEnded) {
				return nil
			}
			return idleEnded
		}
		go func() { dead <- n1.BeatUnless(timeoutCtx(t, time.Hour), "n2", n2.addr, idleUntil) }()
		time.Sleep(time.Minute)
		sent := 0
		wire.setDropFilter(func(string, string, []byte) bool { sent++; return false })
		time.Sleep(10 * keepAliveInterval)
		wire.setDropFilter(func(string, string, []byte) bool { return true })
		if most := 2 * 4 * 11; sent > most || len(dead) > 0 { // two connections, and both ends may send keep-alives
			t.Errorf("%d packets and %d deaths at rest, want at most %d and none", sent, len(dead), most)
		}
		time.Sleep(2 * time.Second)
		close(idleEnded)
		wantDead(t, dead, func() error { _, err := c.Read(make([]byte, 1)); return err }, maxMissedHeartbeats*heartbeatInterval)
	})
}

// A dead peer is detected even if idle mode never ends.
func TestBeatInIdleModeDetectsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire, n1, n2, _ := newLinkedPair(t)
		time.AfterFunc(time.Minute, func() { wire.setDropFilter(func(string, string, []byte) bool { return true }) })
		never := make(chan struct{})
		err := n1.BeatUnless(timeoutCtx(t, time.Minute+2*idleTimeout), "n2", n2.addr, func() <-chan struct{} { return never })
		if !errors.Is(err, ErrDead) {
			t.Errorf("BeatUnless = %v, want ErrDead", err)
		}
	})
}
