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

// callPair is two nodes, of which the second echoes proposals and answers calls with a handler.
func callPair(t *testing.T, calls handler) (caller, peer *node) {
	nw := newMemnet()
	caller = start(t, nw.listen("10.0.0.1:7411"), "n1")
	peer = start(t, nw.listen("10.0.0.2:7411"), "n2", serveEcho(KindPropose), func(m *Mux) { m.Handle(KindCall, calls) })
	return caller, peer
}

// However calls fill the connections, a proposal gets its stream at once.
func TestCallsLeaveRoom(t *testing.T) {
	stuck := func(ctx context.Context, _ Peer, _ net.Conn) { <-ctx.Done() }
	for name, c := range map[string]struct{ lasting, givenUp bool }{
		"short": {}, "short, given up": {givenUp: true}, "lasting": {lasting: true}, "lasting, given up": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n1, n2 := callPair(t, stuck)
				open := func() (net.Conn, error) { return n1.Open(within(t, time.Second), n2.id, n2.addr, KindCall) }
				want, wantErr := firstCallsMax+streamsMax, context.DeadlineExceeded
				if c.lasting {
					open = func() (net.Conn, error) { return n1.OpenLasting(within(t, time.Second), n2.id, n2.addr) }
					want, wantErr = LastingMax, ErrTooManyCalls
				}
				opened := 0
				s, err := open()
				for ; err == nil && opened < 2*want; s, err = open() {
					if opened++; c.givenUp {
						s.Close()
					}
				}
				if opened < want || !errors.Is(err, wantErr) && !(c.givenUp && err == nil) { // the stream of one that is given up may come free
					t.Errorf("%d calls, then %v; want %d, then %v", opened, err, want, wantErr)
				}
				for range streamsMax - firstCallsMax {
					s, err := n1.Open(within(t, time.Second), n2.id, n2.addr, KindPropose)
					if err == nil {
						err = say(s, "here")
					}
					if err != nil {
						t.Fatal(err)
					}
				}
			})
		})
	}
}

// Calls that end need no second connection.
func TestCallsShareTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1, n2 := callPair(t, func(context.Context, Peer, net.Conn) {})
		for range 2 * streamsMax {
			s, err := n1.Open(within(t, time.Second), n2.id, n2.addr, KindCall)
			if err == nil {
				_, err = io.ReadAll(s)
				s.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if n := len(n1.table.of(n2.id, 0)); n != 1 {
			t.Errorf("%d connections", n)
		}
	})
}
