package tap

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"weir/internal/platform"
)

// waitReadable returns when f has something to read or has ended, or with ctx's cause. It
// waits with poll(2) and not in read(2), which nothing interrupts for the pipes and terminals
// that other programs give us: those block, and making them non-blocking would change them
// for the others too. One thread of the system waits with it.
func waitReadable(ctx context.Context, f *os.File) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	alarm, ring, free, err := platform.Alarm()
	if err != nil {
		return err
	}
	defer free()
	woken := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(woken)
		ring()
	})
	var pollErr error
	err = conn.Control(func(fd uintptr) {
		for {
			if pollErr = platform.AwaitReadable(fd, alarm); !errors.Is(pollErr, unix.EINTR) {
				return
			}
		}
	})
	if !stop() {
		<-woken // before alarm is closed and its number another file's
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return errors.Join(err, pollErr)
}
