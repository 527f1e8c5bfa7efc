package cmdchain

// Go's poller wakes this process for each read and write at a pipe that it knows, even where no goroutine waits for that pipe. Tools write
// 4 KiB at a time, so that costs more than the copies. Therefore the poller learns only of the ends that need it.

import (
	"cmp"
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/node/pipes"
)

// access is how a step uses its end of a pipe.
type access int

const (
	polled    access = iota // A goroutine waits for it, and deadlines work.
	inherited               // A process gets it.
	paced                   // As polled, unless the pipe can be enlarged. Then a call that would wait returns EAGAIN: see pacer.
)

// newPipe returns a pipe for such a reader and writer.
func newPipe(reader, writer access) (r, w *os.File, err error) {
	var fds [2]int
	syscall.ForkLock.RLock() // No child may inherit them meanwhile.
	if err = syscall.Pipe(fds[:]); err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("pipe", err)
	}
	large := (reader == paced || writer == paced) && platform.GrowPipe(uintptr(fds[0]), pipes.Size)
	return pipeEnd(fds[0], reader, large), pipeEnd(fds[1], writer, large), nil
}

// pipeEnd relies on os.NewFile, which polls a descriptor only if that is non-blocking at the time. Setting the flag of a new pipe cannot fail.
func pipeEnd(fd int, how access, large bool) *os.File {
	_ = syscall.SetNonblock(fd, how == polled || how == paced && !large)
	f := os.NewFile(uintptr(fd), "pipe")
	_ = syscall.SetNonblock(fd, how != inherited)
	return f
}

// The pauses of a pacer. The fastest tools need the shortest one for a large pipe.
const (
	pauseMin = time.Millisecond
	pauseMax = 32 * time.Millisecond
)

// pacer pauses between the reads or writes at a paced end, for about as long as the command takes for a quarter of the pipe.
type pacer struct {
	pause time.Duration
	moved int // bytes since the last pause
}

// after takes the result of a read or write. For EAGAIN it pauses, or until ended has a value, and returns nil unless ctx is done.
func (p *pacer) after(ctx context.Context, ended <-chan struct{}, n int, err error) error {
	p.moved += n
	if !errors.Is(err, syscall.EAGAIN) {
		return cmp.Or(err, context.Cause(ctx))
	}
	if p.moved < pipes.Size/4 {
		p.pause *= 2
	} else {
		p.pause /= 2
	}
	p.pause = min(max(p.pause, pauseMin), pauseMax)
	p.moved = 0
	select {
	case <-time.After(p.pause):
	case <-ended:
		p.pause = 0
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}
