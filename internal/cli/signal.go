package cli

import (
	"context"
	"log"
	"os"
	"os/signal"
	"runtime/pprof"
	"syscall"

	"weir/internal/failure/exitcode"
	"weir/internal/run/supervisor"
)

// drainOnSignal installs the signal handling of the subcommands that run pipelines. It returns a context, whose
// cancellation tells the subcommand to drain and exit, and a function that uninstalls the handler.
//
//   - The first SIGINT, SIGTERM or SIGHUP cancels the context with the cause exitcode.ErrInterrupted.
//   - A second signal calls cleanUp, and immediately terminates this process and all processes that it has started.
//     SIGHUP never counts as that, because a closing terminal may send two.
//   - SIGQUIT prints the stacks of all goroutines, and terminates in the same way.
//   - SIGHUP and SIGQUIT stay ignored if they were ignored at startup, as under nohup.
//
// startedByUp is true in a node that is a child process of "weir up". Such a node ignores SIGINT and SIGHUP, because its
// parent decides when the node should drain, and then sends it SIGTERM. If the parent dies, the node receives
// supervisor.ParentDeathSignal, and terminates immediately.
func drainOnSignal(ctx context.Context, startedByUp bool, cleanUp func()) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, 2) // signal.Notify does not block, and the second signal must not be lost.
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGQUIT} {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}
	if startedByUp {
		signal.Notify(signals, supervisor.ParentDeathSignal)
	}
	quit, done := make(chan struct{}), make(chan struct{})
	go func() { // exits when the returned function is called
		defer close(done)
		for draining := false; ; {
			select {
			case s := <-signals:
				switch s {
				case syscall.SIGINT:
					if startedByUp {
						continue
					}
				case syscall.SIGHUP:
					if startedByUp || draining {
						continue
					}
				case syscall.SIGQUIT:
					_ = pprof.Lookup("goroutine").WriteTo(log.Writer(), 2) // 2 selects the format of a panic.
				}
				if draining || s == syscall.SIGQUIT || s == supervisor.ParentDeathSignal {
					cleanUp()
					exitImmediately(exitcode.Interrupted)
				}
				draining = true
				cancel(exitcode.ErrInterrupted)
			case <-quit:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		close(quit)
		<-done
		cancel(nil)
	}
}
