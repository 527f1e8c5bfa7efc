//go:build linux && !portable

package platform

import (
	"crypto/rand"
	"runtime"
	"testing"
)

func TestTryAcquireSlot(t *testing.T) {
	name := rand.Text()
	first, second := TryAcquireSlot(name, 2), TryAcquireSlot(name, 2)
	if first == nil || second == nil || TryAcquireSlot(name, 2) != nil {
		t.Fatal("two slots must have two takers")
	}
	defer second()
	first()
	for first = nil; first == nil; runtime.Gosched() { // A child forked by another test holds the socket until it calls exec.
		first = TryAcquireSlot(name, 2)
	}
	first()
}
