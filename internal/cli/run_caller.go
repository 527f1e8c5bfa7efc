package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"

	"github.com/spf13/pflag"

	"weir/internal/assemble"
	"weir/internal/connector/stdio"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/internal/record/docbuffer"
)

// callerFlags are the hidden flags with which the Python package starts "weir run".
type callerFlags struct {
	fd             int // 0 means that there is no such caller
	stdoutSections bool
	stdinSections  bool
	marker         docbuffer.Marker // of the typed values in both
}

func (c *callerFlags) addFlags(flags *pflag.FlagSet) {
	flags.IntVar(&c.fd, "caller-fd", 0, "drain when a byte arrives on the pipe with this descriptor, and exit when it is closed")
	flags.BoolVar(&c.stdoutSections, "stdout-sections", false, "write bytes and arrays to stdout as sections")
	flags.BoolVar(&c.stdinSections, "stdin-sections", false, "read bytes and arrays from stdin as sections")
	flags.Func("typed-prefix", "what starts a typed value on such a stream", func(prefix string) (err error) {
		c.marker, err = docbuffer.ParsePipeMarker(prefix)
		return err
	})
	for _, name := range []string{"caller-fd", "stdout-sections", "stdin-sections", "typed-prefix"} {
		_ = flags.MarkHidden(name) // fails only for an unknown flag
	}
}

// connect gives env the streams that the caller has asked for.
func (c *callerFlags) connect(env *assemble.Env) {
	if c.stdoutSections {
		env.Stdout = stdio.SectionOutput{Writer: os.Stdout, Marker: c.marker}
	}
	if c.stdinSections {
		env.Stdin = text.ScriptInput{File: os.Stdin, Marker: c.marker}
	}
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
