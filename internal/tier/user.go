package tier

import (
	"os"
	"syscall"
	"testing"
)

// NotRoot makes file permissions apply until the test ends: if the process runs as root, it switches its effective
// user to nobody. That affects the entire process, so the test must not be parallel. Call NotRoot before the test
// creates its files.
func NotRoot(t testing.TB) {
	t.Helper()
	const nobody = 65534
	if os.Geteuid() != 0 {
		return
	}
	if err := syscall.Seteuid(nobody); err != nil {
		t.Skip("root may read everything, and cannot become another user here: ", err)
	}
	t.Cleanup(func() {
		if err := syscall.Seteuid(0); err != nil {
			t.Fatal(err)
		}
	})
	dir, err := os.MkdirTemp(os.Getenv("GOTMPDIR"), "weir-")
	if err != nil {
		t.Skip("root may read everything, and no other user may make temporary files here: ", err)
	}
	_ = os.Remove(dir)
}
