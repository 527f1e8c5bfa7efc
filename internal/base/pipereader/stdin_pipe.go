package pipereader

import (
	"errors"
	"os"
)

// StdinPipe is like os.Pipe, for the input of a program. The read end is not registered with Go's poller, so the caller can
// keep it open without being woken by each of its own writes.
func StdinPipe() (r, w *os.File, err error) {
	polled, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer polled.Close()
	fd, err := dup(int(polled.Fd())) // Fd makes the read end blocking, and os.NewFile does not register such a descriptor.
	if err != nil {
		return nil, nil, errors.Join(err, w.Close())
	}
	return os.NewFile(uintptr(fd), polled.Name()), w, nil
}
