package node

import (
	"testing"
	"time"
)

func TestRest(t *testing.T) {
	var r rest
	now := time.Now()
	if r.look(now, false) || r.look(now.Add(restAfter/2), true) || r.look(now.Add(restAfter), false) || r.until() != nil {
		t.Error("the node rests too early")
	}
	if !r.look(now.Add(2*restAfter), false) {
		t.Fatal("the node does not rest")
	}
	over := r.until()
	if r.look(now.Add(time.Hour), true) || r.until() != nil {
		t.Error("the node rests with records")
	}
	select {
	case <-over:
	default:
		t.Error("nobody is told that the rest is over")
	}
}
