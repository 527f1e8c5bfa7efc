package proc

import (
	"context"
	"errors"
	"fmt"
	"io"

	"weir/internal/base/pipereader"
)

// errTrialEnded is the reason to kill the process of TryStart.
var errTrialEnded = errors.New("the process was only a trial")

// trialInput is the text for AwaitFirstRead, which sends at most its first byte.
var trialInput = []byte(" \n")

// TryStart starts a long-running program, and ends it as soon as it waits for input. The process gets no line, and no end
// of its input. TryStart fails if the process exits before that, or has not read within its deadline.
func (p *Program) TryStart(ctx context.Context) error {
	loadCtx, cancel := context.WithTimeout(ctx, p.Deadline)
	defer cancel()
	c := p.NewConn(ctx, 0)
	err := c.Run(loadCtx, Handlers{
		Write: func() {
			if _, isReady := c.AwaitFirstRead(loadCtx, trialInput); isReady || loadCtx.Err() != nil {
				c.Kill(errTrialEnded)
			}
			<-c.readerDone // at the latest a grace period after the exit
		},
		Read: func(stdout *pipereader.Reader) {
			if c.SkipGreeting(stdout) {
				_, _ = io.Copy(io.Discard, stdout) // The result is known already.
			}
		},
		OnEnd: func() { c.ExpectExit(p.GracePeriod) },
	})
	switch {
	case err != nil || c.LoadTime() > 0:
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case c.KillReason() == errTrialEnded:
		return fmt.Errorf("%s did not read its input within %v: raise deadline", p.Name, p.Deadline)
	case c.KillReason() != nil:
		return c.KillReason()
	}
	return fmt.Errorf("it has exited before reading any input: %w", c.Failure())
}
