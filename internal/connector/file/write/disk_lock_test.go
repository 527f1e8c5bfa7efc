package write

import (
	"path/filepath"
	"syscall"
	"testing"
)

// A copy of the descriptor stands for a child process that has not called exec yet.
func TestLockEndsAtClose(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	for range 2 {
		f, err := systemDisk{}.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Lock(); err != nil {
			t.Fatal(err)
		}
		inherited, err := syscall.Dup(int(f.(systemFile).Fd()))
		if err != nil {
			t.Fatal(err)
		}
		defer syscall.Close(inherited)
		f.Close()
	}
}
