package cli

import (
	"context"
	"math"
	"os"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/internal/run/supervisor"
)

const (
	// readerPatience is how long the reader of stderr may take nothing before a process that is told to stop exits without it.
	readerPatience = 5 * time.Second
	// lastWordsWait is how long a process that must end at once waits for its log.
	lastWordsWait = time.Second
)

// stderrQueue is the stderr of this process while it runs nodes.
var stderrQueue = &terminal.LogQueue{Out: os.Stderr}

// flushStderr waits for the reader of stderr before a verb exits with code. The summary of a run is a part of its result, so it waits
// as long as a pager does. A service must be able to stop while its log is stuck.
func flushStderr(cmd *cobra.Command, code int) {
	patience := time.Duration(math.MaxInt64)
	if cmd.Name() == "start" || code == exitcode.Interrupted || code == exitcode.TimedOut {
		patience = readerPatience
	}
	stderrQueue.Flush(context.Background(), patience)
}

// exitAtOnce ends this process and its descendants, after a short wait for its last messages.
func exitAtOnce(code int) {
	ctx, cancel := context.WithTimeout(context.Background(), lastWordsWait)
	defer cancel()
	stderrQueue.Flush(ctx, lastWordsWait)
	supervisor.KillDescendantsAndExit(code)
}
