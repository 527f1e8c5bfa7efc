package diskio

import (
	"path/filepath"
	"syscall"
	"testing"
)

// The duplicated descriptor simulates a child process that has not called exec yet.
func TestCloseReleasesLockDespiteInheritedDescriptor(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	for range 2 {
		f, err := OS{}.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Lock(); err != nil {
			t.Fatal(err)
		}
		inherited, err := syscall.Dup(int(f.(osFile).Fd()))
		if err != nil {
			t.Fatal(err)
		}
		defer syscall.Close(inherited)
		f.Close()
	}
}
