package servertest

import (
	"net/netip"
	"runtime"
	"testing"
)

// lockPort depends only on the kernel's state, so another process would get the same result.
func TestReservedPortStaysLocked(t *testing.T) {
	port := int(netip.MustParseAddrPort(FreeAddr()).Port())
	runtime.GC()
	if lockPort(port) {
		t.Errorf("port %d can be drawn again", port)
	}
}
