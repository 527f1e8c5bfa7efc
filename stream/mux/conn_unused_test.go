package mux

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A connection stays open while it has a stream, even a silent one, and closes some time after the last stream
// does.
func TestUnusedConnectionCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, n1, n2, c := newLinkedPair(t)
		time.Sleep(3 * unusedConnTimeout)
		if err := checkEcho(c, "alive?"); err != nil {
			t.Fatal(err)
		}
		c.Close()
		time.Sleep(unusedConnTimeout + 3*drainPollInterval)
		if n := len(n1.conns.connsTo("n2", 0)) + len(n2.conns.connsTo("n1", 0)); n > 0 {
			t.Errorf("%d ends of connections are left", n)
		}
		c, err := n1.Open(context.Background(), "n2", n2.addr, KindLink)
		if err == nil {
			err = checkEcho(c, "again")
		}
		if err != nil {
			t.Errorf("a new stream: %v", err)
		}
	})
}
