package mux

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// newCallPair starts two nodes. The second echoes proposals, and serves calls with the given handler.
func newCallPair(t *testing.T, calls streamHandler) (caller, peer *testNode) {
	nw := newMemNetwork()
	caller = startNode(t, nw.listen("10.0.0.1:7411"), "n1")
	peer = startNode(t, nw.listen("10.0.0.2:7411"), "n2", serveEcho(KindPropose), func(m *Mux) { m.Handle(KindCall, calls) })
	return caller, peer
}

// No matter how calls fill the connections, a proposal gets a stream immediately.
func TestCallsDoNotStarveProposals(t *testing.T) {
	stuck := func(ctx context.Context, _ Peer, _ net.Conn) { <-ctx.Done() }
	for name, c := range map[string]struct{ longRunning, abandoned bool }{
		"short": {}, "short, given up": {abandoned: true}, "lasting": {longRunning: true}, "lasting, given up": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n1, n2 := newCallPair(t, stuck)
				open := func() (net.Conn, error) { return n1.Open(timeoutCtx(t, time.Second), n2.id, n2.addr, KindCall) }
				want, wantErr := maxCallsOnPrimary+maxStreams, context.DeadlineExceeded
				if c.longRunning {
					open = func() (net.Conn, error) { return n1.OpenLasting(timeoutCtx(t, time.Second), n2.id, n2.addr) }
					want, wantErr = LastingMax, ErrTooManyCalls
				}
				opened := 0
				s, err := open()
				for ; err == nil && opened < 2*want; s, err = open() {
					if opened++; c.abandoned {
						s.Close()
					}
				}
				// The stream of an abandoned call may become free again.
				if opened < want || !errors.Is(err, wantErr) && !(c.abandoned && err == nil) {
					t.Errorf("%d calls, then %v; want %d, then %v", opened, err, want, wantErr)
				}
				for range maxStreams - maxCallsOnPrimary {
					s, err := n1.Open(timeoutCtx(t, time.Second), n2.id, n2.addr, KindPropose)
					if err == nil {
						err = checkEcho(s, "here")
					}
					if err != nil {
						t.Fatal(err)
					}
				}
			})
		})
	}
}

// Calls that complete need no second connection.
func TestCallsShareTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1, n2 := newCallPair(t, func(context.Context, Peer, net.Conn) {})
		for range 2 * maxStreams {
			s, err := n1.Open(timeoutCtx(t, time.Second), n2.id, n2.addr, KindCall)
			if err == nil {
				_, err = io.ReadAll(s)
				s.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if n := len(n1.conns.connsTo(n2.id, 0)); n != 1 {
			t.Errorf("%d connections", n)
		}
	})
}
