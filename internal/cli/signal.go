package cli

import (
	"context"
	"log"
	"os"
	"os/signal"
	"runtime/pprof"
	"syscall"

	"weir/internal/exitcode"
	"weir/internal/run/supervisor"
)

// drainOnSignal returns a context that the first SIGINT or SIGTERM ends, with errInterrupted as its cause. The second one calls abandon
// and ends the process and its programs at once. So do SIGHUP, SIGQUIT (which prints all goroutines) and, in a node of up, parentGone.
// SIGHUP and SIGQUIT stay ignored if they were, as below nohup. A node of up ignores SIGINT: up sends it SIGTERM when it is time.
func drainOnSignal(ctx context.Context, ofUp bool, abandon func()) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	got := make(chan os.Signal, 2) // length 2: signal.Notify does not wait, nor may the second get lost
	signal.Notify(got, syscall.SIGINT, syscall.SIGTERM)
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGQUIT} {
		if !signal.Ignored(s) {
			signal.Notify(got, s)
		}
	}
	if ofUp {
		signal.Notify(got, supervisor.ParentDeathSignal)
	}
	quit, done := make(chan struct{}), make(chan struct{})
	go func() { // ends with the returned function
		defer close(done)
		for draining := false; ; {
			select {
			case s := <-got:
				switch s {
				case syscall.SIGINT:
					if ofUp {
						continue
					}
				case syscall.SIGQUIT:
					_ = pprof.Lookup("goroutine").WriteTo(log.Writer(), 2) // 2: as a panic shows them
				}
				if draining || s != syscall.SIGINT && s != syscall.SIGTERM {
					abandon()
					exitAtOnce(exitcode.Interrupted)
				}
				draining = true
				cancel(exitcode.ErrInterrupted)
			case <-quit:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(got)
		close(quit)
		<-done
		cancel(nil)
	}
}
