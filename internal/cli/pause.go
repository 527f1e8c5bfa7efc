package cli

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// idlePollTimeout is how long each long poll of "weir pause --wait" blocks. Between polls, the command prints what it
// is still waiting for.
const idlePollTimeout = 5 * time.Second

// newPauseCommand returns "weir pause", which stops a pipeline's taps, or a single role, until "weir resume".
func newPauseCommand() *cobra.Command {
	var waitFlags idleWaitFlags
	cmd := setUpPauseOrResume(&cobra.Command{
		Use:   "pause PIPELINE[/ROLE]",
		Short: "Pause a pipeline, or one of its roles",
		Long: `pause PIPELINE stops the taps; records that were already read still flow to the sinks. pause PIPELINE/ROLE stops one
role: it finishes its current records and takes no more, and backpressure then stops the upstream roles and the tap.
The pause lasts until weir resume, even if nodes restart.`,
		Example:           "  weir pause enrich\n  weir pause enrich/database",
		ValidArgsFunction: newNameCompleter(pipelineAndRoleNames),
	}, "paused", &waitFlags)
	cmd.Flags().BoolVar(&waitFlags.enabled, "wait", false, "return when nothing is in flight")
	cmd.Flags().DurationVar(&waitFlags.timeout, "timeout", 0, "with --wait, exit 124 after this `TIME`; the pause remains in effect")
	return cmd
}

func newResumeCommand() *cobra.Command {
	return setUpPauseOrResume(&cobra.Command{
		Use:               "resume PIPELINE[/ROLE]",
		Short:             "Resume a pipeline, or one of its roles",
		Long:              `resume PIPELINE resumes its taps and all its roles. resume PIPELINE/ROLE resumes one role.`,
		Example:           "  weir resume enrich",
		ValidArgsFunction: newNameCompleter(pausedNames),
	}, "is resumed", new(idleWaitFlags))
}

// setUpPauseOrResume adds the argument check and the RunE that "weir pause" and "weir resume" share. RunE posts to the
// API route that has the subcommand's name, and waits as waitFlags specifies. It then prints its argument, PIPELINE or
// PIPELINE/ROLE, followed by doneText.
func setUpPauseOrResume(cmd *cobra.Command, doneText string, waitFlags *idleWaitFlags) *cobra.Command {
	cmd.Args = argsBetween(1, 1, "a pipeline, or a role of one as PIPELINE/ROLE, not %d arguments")
	client := newNodeClient(cmd, "")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if err := waitFlags.validate(); err != nil {
			return err
		}
		pipeline, role, _ := strings.Cut(args[0], "/")
		if err := client.call(api.Path("POST /v1/pipelines/%s/%s?role=%s", pipeline, cmd.Name(), role), nil, nil); err != nil {
			return err
		}
		if err := waitFlags.waitUntilIdle(client, args[0]); err != nil {
			return err
		}
		if cmd.Name() == "pause" && !waitFlags.enabled {
			printFinishingRecords(client, pipeline)
		}
		return printf(cmd, "%s %s\n", args[0], doneText)
	})
	return cmd
}

// printFinishingRecords prints a notice if a pause of the pipeline has records to finish. The pause is in effect, so a failure to
// fetch the status is no error.
func printFinishingRecords(c *nodeClient, pipeline string) {
	var st api.Status
	_ = c.call("GET /v1/status", nil, &st)
	if n := runmonitor.PipelineOf(st, pipeline).FinishingRecords; n > 0 {
		fmt.Fprintf(c.cmd.ErrOrStderr(), "weir: still finishing %s: add --wait to wait for that\n", api.Plural(n, "record"))
	}
}

// idleWaitFlags holds the flags with which "weir pause" waits until no records are in flight.
type idleWaitFlags struct {
	enabled bool          // --wait
	timeout time.Duration // --timeout; 0 means no limit
}

func (w idleWaitFlags) validate() error {
	// --timeout without --wait is an error, unless the environment variable WEIR_TIMEOUT may have set the flag. The user may
	// have meant that variable for other subcommands.
	if !w.enabled && w.timeout != 0 && os.Getenv("WEIR_TIMEOUT") == "" {
		return exitcode.Errorf(exitcode.Usage, "--timeout requires --wait")
	}
	return checkTimeout(w.timeout)
}

// waitUntilIdle blocks until the paused target, PIPELINE or PIPELINE/ROLE, has no records in flight. Without --wait it
// returns immediately.
func (w idleWaitFlags) waitUntilIdle(c *nodeClient, target string) error {
	if !w.enabled {
		return nil
	}
	pipeline, role, _ := strings.Cut(target, "/")
	deadline := time.Now().Add(w.timeout)
	for lastReason := ""; ; {
		wait := idlePollTimeout
		if w.timeout > 0 {
			wait = min(wait, time.Until(deadline))
		}
		var resp api.Quiescence // says whether the target is idle, and if not, why
		err := c.call(api.Path("POST /v1/pipelines/%s/quiesce?role=%s&wait=%s", pipeline, role, wait.String()), nil, &resp)
		switch {
		case err != nil || resp.Idle:
			return err
		case w.timeout > 0 && time.Now().After(deadline):
			return exitcode.Errorf(exitcode.TimedOut, "%s is paused, but not idle after %s: %s", target, w.timeout, resp.Reason)
		case resp.Reason != lastReason:
			lastReason = resp.Reason
			fmt.Fprintln(c.cmd.ErrOrStderr(), "weir: waiting: "+terminal.Sanitize(lastReason))
		}
	}
}
