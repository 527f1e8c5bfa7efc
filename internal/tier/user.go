package tier

import (
	"os"
	"syscall"
	"testing"
)

// NotRoot makes file permissions count until the test ends: root becomes the user nobody. That holds for the whole
// process, so the test must not be parallel. Call it before the test makes its files.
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
