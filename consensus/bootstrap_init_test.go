package consensus

import (
	"errors"
	"testing"
	"time"

	"weir/consensus/state"
)

// When Init runs on several nodes concurrently, one of them creates a cluster. The others return an error and join it.
func TestInitAtOnce(t *testing.T) {
	for _, apart := range []time.Duration{0, time.Millisecond, 10 * time.Millisecond, 100 * time.Millisecond} {
		for _, away := range []bool{false, true} { // An unresponsive seed slows the other nodes down.
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				net.seeds = []string{testNode(1).Addr, testNode(2).Addr, testNode(3).Addr}
				ms := []*testMember{net.start(1), net.start(2)}
				if !away {
					ms = append(ms, net.start(3))
				}
				answers := make(chan error)
				for i, m := range ms {
					go func() {
						time.Sleep(time.Duration(i) * apart)
						_, err := m.Init(m.ctx)
						answers <- err
					}()
				}
				made := 0
				for range ms {
					if err := <-answers; err == nil {
						made++
					} else if !errors.Is(err, ErrInitialised) {
						t.Error(err)
					}
				}
				log := awaitState(t, ms[0], 10*time.Second, "in a cluster", func(s *state.State) bool { return s.LogID != 0 }).LogID
				for _, m := range ms[1:] {
					awaitState(t, m, 10*time.Second, "in the same cluster", func(s *state.State) bool { return s.LogID == log })
				}
				if made != 1 {
					t.Errorf("%v apart: %d nodes made a cluster", apart, made)
				}
			})
		}
	}
}
