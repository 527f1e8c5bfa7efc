//go:build linux && !portable

package platform

import (
	"crypto/rand"
	"runtime"
	"testing"
)

func TestSlots(t *testing.T) {
	name := rand.Text()
	first, second := TryAcquireSlot(name, 2), TryAcquireSlot(name, 2)
	if first == nil || second == nil || TryAcquireSlot(name, 2) != nil {
		t.Fatal("two slots must have two takers")
	}
	defer second()
	first()
	for first = nil; first == nil; runtime.Gosched() { // a process that another test starts holds the socket until its exec
		first = TryAcquireSlot(name, 2)
	}
	first()
}
