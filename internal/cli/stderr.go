package cli

import (
	"context"
	"math"
	"os"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/run/supervisor"
)

const (
	// stderrStallTimeout applies to a process that was told to stop. If one write to stderr blocks for that long, the
	// process exits without writing the rest.
	stderrStallTimeout = 5 * time.Second
	// finalFlushTimeout is how long a process that must exit immediately waits for its log to be written.
	finalFlushTimeout = time.Second
)

// stderrQueue is the stderr of a process that runs nodes. It queues the output, so that a slow reader does not block
// the nodes. The process must flush it before exiting.
var stderrQueue = &terminal.LogQueue{Out: os.Stderr}

// flushStderr waits until stderrQueue has been written, before cmd exits with code. Normally there is no time limit,
// since a run's summary is part of its result and the reader may be a pager. But a service must be able to stop even
// if nobody reads its stderr. For "weir start", and after an interrupt or timeout, flushStderr therefore gives up on a
// write that blocks.
func flushStderr(cmd *cobra.Command, code int) {
	stallTimeout := time.Duration(math.MaxInt64)
	if cmd.Name() == "start" || code == exitcode.Interrupted || code == exitcode.TimedOut {
		stallTimeout = stderrStallTimeout
	}
	stderrQueue.Flush(context.Background(), stallTimeout)
}

// exitImmediately terminates this process and its descendants, after a brief attempt to flush stderr.
func exitImmediately(code int) {
	ctx, cancel := context.WithTimeout(context.Background(), finalFlushTimeout)
	defer cancel()
	stderrQueue.Flush(ctx, finalFlushTimeout)
	supervisor.KillDescendantsAndExit(code)
}
