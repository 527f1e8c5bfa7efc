package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/spf13/pflag"

	"weir/internal/failure/exitcode"
)

// callerFlags are the hidden flags with which the Python package starts "weir run".
type callerFlags struct {
	fd             int // 0 means that there is no such caller
	stdoutSections bool
}

func (c *callerFlags) addFlags(flags *pflag.FlagSet) {
	flags.IntVar(&c.fd, "caller-fd", 0, "drain when a byte arrives on the pipe with this descriptor, and exit when it is closed")
	flags.BoolVar(&c.stdoutSections, "stdout-sections", false, "write bytes and arrays to stdout as sections")
	_ = flags.MarkHidden("caller-fd") // fails only for an unknown flag
	_ = flags.MarkHidden("stdout-sections")
}

// watchCaller returns a context that is canceled when the caller asks the run to drain, and a function that ends the watch. If the
// caller closes its pipe or dies before that, the process terminates as after a second Ctrl-C.
func (r *pipelineRunner) watchCaller(ctx context.Context) (context.Context, func()) {
	fd := r.caller.fd
	if fd == 0 {
		return ctx, func() {}
	}
	syscall.CloseOnExec(fd)
	_ = syscall.SetNonblock(fd, true) // lets Close end the read; a bad descriptor fails that read too
	pipe, done := os.NewFile(uintptr(fd), "caller"), make(chan struct{})
	ctx, cancel := context.WithCancelCause(ctx)
	go func() { // exits when the returned function is called
		defer close(done)
		var err error
		for err == nil {
			_, err = pipe.Read(make([]byte, 1))
			cancel(exitcode.ErrInterrupted)
		}
		if errors.Is(err, io.EOF) {
			if r.watchdog.Session() != nil {
				r.cleanUpForExit()
			}
			exitImmediately(exitcode.Interrupted)
		}
	}()
	return ctx, func() {
		_ = pipe.Close()
		<-done
	}
}
