package cmdchain

// This file creates the pipes that connect a chain of commands, as in a shell pipeline. In this package, each element of
// the chain is called a step. The pipes are kept out of Go's network poller where possible.
//
// The poller wakes this process for every read and write on a pipe that is registered with it, even if no goroutine is
// waiting for that pipe. Unix tools write 4 KiB at a time, so these wakeups cost more than copying the data. Therefore
// only the pipe ends that need the poller are registered.

import (
	"cmp"
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/base/platform"
)

// pipeMode describes how a step uses its end of a pipe.
type pipeMode int

const (
	// pipePolled is an end that a goroutine blocks on. It is registered with the poller, so deadlines work.
	pipePolled pipeMode = iota
	// pipeInherited is an end that is passed to a child process. It stays in blocking mode.
	pipeInherited
	// pipePaced is an end that a goroutine reads or writes at intervals, without the poller: a call that would block
	// returns EAGAIN, and a pipePacer sleeps. So that the other end can continue meanwhile, newPipe enlarges the pipe's kernel
	// buffer to 1 MiB (pipes.Size). If that fails, the end behaves like pipePolled.
	pipePaced
)

// newPipe returns a pipe whose read end and write end have the given modes.
func newPipe(reader, writer pipeMode) (r, w *os.File, err error) {
	var fds [2]int
	syscall.ForkLock.RLock() // No child may be forked before close-on-exec is set.
	if err = syscall.Pipe(fds[:]); err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("pipe", err)
	}
	enlarged := (reader == pipePaced || writer == pipePaced) && platform.GrowPipe(uintptr(fds[0]), pipes.Size)
	return wrapPipeEnd(fds[0], reader, enlarged), wrapPipeEnd(fds[1], writer, enlarged), nil
}

// wrapPipeEnd returns fd as a file with the given mode. os.NewFile registers a descriptor with the poller only if the
// descriptor is non-blocking at that moment. The flag is therefore set twice: first to choose whether the end is
// registered, and then to its final value. Setting it on a new pipe cannot fail.
func wrapPipeEnd(fd int, mode pipeMode, enlarged bool) *os.File {
	_ = syscall.SetNonblock(fd, mode == pipePolled || mode == pipePaced && !enlarged)
	f := os.NewFile(uintptr(fd), "pipe")
	_ = syscall.SetNonblock(fd, mode != pipeInherited)
	return f
}

// These constants bound the pauses of a pipePacer. The lower bound has to be this short, because the fastest tools would
// fill or empty even an enlarged pipe during a longer pause.
const (
	minPacerPause = time.Millisecond
	maxPacerPause = 32 * time.Millisecond
)

// pipePacer sleeps between the reads or writes on a pipePaced end. It adapts the pause to roughly the time in which the
// command at the other end transfers a quarter of the pipe's capacity.
//
// Without pacing, `weir pipe` with grep and tr takes 1.16 times the CPU time.
type pipePacer struct {
	pause           time.Duration
	bytesSincePause int
}

// pauseIfWouldBlock must be called with the result of each read or write, and returns the error that the caller should
// act on. For EAGAIN, it sleeps until the pause is over or upstreamDone signals that the writing step has exited, and then
// returns nil unless ctx is done.
func (p *pipePacer) pauseIfWouldBlock(ctx context.Context, upstreamDone <-chan struct{}, n int, err error) error {
	p.bytesSincePause += n
	if !errors.Is(err, syscall.EAGAIN) {
		return cmp.Or(err, context.Cause(ctx))
	}
	if p.bytesSincePause < pipes.Size/4 {
		p.pause *= 2
	} else {
		p.pause /= 2
	}
	p.pause = min(max(p.pause, minPacerPause), maxPacerPause)
	p.bytesSincePause = 0
	select {
	case <-time.After(p.pause):
	case <-upstreamDone:
		p.pause = 0
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}
