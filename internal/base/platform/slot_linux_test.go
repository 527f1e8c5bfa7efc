//go:build linux && !portable

package platform

import (
	"crypto/rand"
	"runtime"
	"testing"
)

func TestTryAcquireSlot(t *testing.T) {
	name := rand.Text()
	first, second := TryAcquireSemaphore(name, 2), TryAcquireSemaphore(name, 2)
	if first == nil || second == nil || TryAcquireSemaphore(name, 2) != nil {
		t.Fatal("two slots must have two takers")
	}
	defer second()
	first()
	for first = nil; first == nil; runtime.Gosched() { // A child forked by another test holds the socket until it calls exec.
		first = TryAcquireSemaphore(name, 2)
	}
	first()
}
