package node

import (
	"testing"
	"time"
)

func TestIdleTracker(t *testing.T) {
	var r idleTracker
	now := time.Now()
	if r.update(now, false) || r.update(now.Add(idleModeDelay/2), true) || r.update(now.Add(idleModeDelay), false) || r.idleEndedChan() != nil {
		t.Error("the node rests too early")
	}
	if !r.update(now.Add(2*idleModeDelay), false) {
		t.Fatal("the node does not rest")
	}
	over := r.idleEndedChan()
	if r.update(now.Add(time.Hour), true) || r.idleEndedChan() != nil {
		t.Error("the node rests with records")
	}
	select {
	case <-over:
	default:
		t.Error("nobody is told that the rest is over")
	}
}
