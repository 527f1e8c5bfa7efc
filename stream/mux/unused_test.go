package mux

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A connection stays while it has a stream, however quiet, and ends some time after the last one.
func TestUnusedConnectionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, n1, n2, c := linked(t)
		time.Sleep(3 * unusedMax)
		if err := say(c, "alive?"); err != nil {
			t.Fatal(err)
		}
		c.Close()
		time.Sleep(unusedMax + 3*drainTick)
		if n := len(n1.table.of("n2", 0)) + len(n2.table.of("n1", 0)); n > 0 {
			t.Errorf("%d ends of connections are left", n)
		}
		c, err := n1.Open(context.Background(), "n2", n2.addr, KindLink)
		if err == nil {
			err = say(c, "again")
		}
		if err != nil {
			t.Errorf("a new stream: %v", err)
		}
	})
}
