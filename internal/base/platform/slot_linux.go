//go:build linux && !portable

package platform

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// TakeSlot takes one of n slots that all processes of this user share, and returns what gives it back; nil: none is free.
// A slot is the name of an abstract socket, so it leaves no file behind, and the kernel frees it when its process dies.
func TakeSlot(name string, n int) (release func()) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	release = func() { _ = unix.Close(fd) }
	for i := range n {
		if unix.Bind(fd, &unix.SockaddrUnix{Name: fmt.Sprintf("@%s-%d-%d", name, os.Getuid(), i)}) == nil {
			return release
		}
	}
	release()
	return nil
}
