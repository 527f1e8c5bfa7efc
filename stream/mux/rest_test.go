package mux

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
)

// A node that rests sends only QUIC's keep-alives. It notices a death of that time a second after the rest has ended.
func TestBeatRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire, n1, n2, c := linked(t)
		over, dead := make(chan struct{}), make(chan error, 1)
		resting := func() <-chan struct{} {
			if wait.Poll(over) {
				return nil
			}
			return over
		}
		go func() { dead <- n1.BeatUnless(within(t, time.Hour), "n2", n2.addr, resting) }()
		time.Sleep(time.Minute)
		sent := 0
		wire.setCut(func(string, string, []byte) bool { sent++; return false })
		time.Sleep(10 * keepAlive)
		wire.setCut(func(string, string, []byte) bool { return true })
		if most := 2 * 4 * 11; sent > most || len(dead) > 0 { // two connections, and both ends may ask
			t.Errorf("%d packets and %d deaths at rest, want at most %d and none", sent, len(dead), most)
		}
		time.Sleep(2 * time.Second)
		close(over)
		wantDead(t, dead, func() error { _, err := c.Read(make([]byte, 1)); return err }, beatMissesMax*beatEvery)
	})
}

// A death is noticed also if the rest never ends.
func TestBeatRestingPeerTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire, n1, n2, _ := linked(t)
		time.AfterFunc(time.Minute, func() { wire.setCut(func(string, string, []byte) bool { return true }) })
		never := make(chan struct{})
		err := n1.BeatUnless(within(t, time.Minute+2*idleMax), "n2", n2.addr, func() <-chan struct{} { return never })
		if !errors.Is(err, ErrDead) {
			t.Errorf("BeatUnless = %v, want ErrDead", err)
		}
	})
}
