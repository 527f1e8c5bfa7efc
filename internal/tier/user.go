package tier

import (
	"os"
	"syscall"
	"testing"
)

// NotRoot lets a test rely on file permissions, which do not apply to root. If the process runs as root, NotRoot switches
// its effective user to "nobody" until the test ends. That affects the entire process, so the test must not be parallel.
// Call NotRoot before the test creates its files, so that they belong to the new user.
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
	// Check that the new user can create a directory where t.TempDir will create the test's own.
	dir, err := os.MkdirTemp(os.Getenv("GOTMPDIR"), "weir-")
	if err != nil {
		t.Skip("root may read everything, and no other user may make temporary files here: ", err)
	}
	_ = os.Remove(dir)
}
