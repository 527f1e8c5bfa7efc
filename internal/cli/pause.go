package cli

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/node/api"
)

// idleAskWait is how long one request of pause --wait waits. After each, the user learns what is left.
const idleAskWait = 5 * time.Second

func newPause() *cobra.Command {
	var idle idleWait
	cmd := pausing(&cobra.Command{
		Use:   "pause PIPELINE[/ROLE]",
		Short: "Pause a pipeline, or one of its roles",
		Long: `pause PIPELINE stops the taps; records that were already read still flow to the sinks. pause PIPELINE/ROLE stops one
role: it finishes its current records and takes no more, and backpressure then stops the upstream roles and the tap.
The pause lasts until weir resume, even if nodes restart.`,
		Example:           "  weir pause enrich\n  weir pause enrich/database",
		ValidArgsFunction: completeNames(pausable),
	}, "paused", &idle)
	cmd.Flags().BoolVar(&idle.on, "wait", false, "return when nothing is in flight")
	cmd.Flags().DurationVar(&idle.timeout, "timeout", 0, "with --wait, exit 124 after this `TIME`; the pause stays")
	return cmd
}

func newResume() *cobra.Command {
	return pausing(&cobra.Command{
		Use:               "resume PIPELINE[/ROLE]",
		Short:             "Resume a pipeline, or one of its roles",
		Long:              `resume PIPELINE ends the pause of its taps and of all its roles. resume PIPELINE/ROLE ends that of one role.`,
		Example:           "  weir resume enrich",
		ValidArgsFunction: completeNames(resumable),
	}, "goes on", new(idleWait))
}

// pausing completes pause and resume: both make the call of their name, and print done at the end.
func pausing(cmd *cobra.Command, done string, idle *idleWait) *cobra.Command {
	cmd.Args = takes(1, 1, "a pipeline, or a role of one as PIPELINE/ROLE, not %d arguments")
	client := newClient(cmd, "")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if err := idle.check(); err != nil {
			return err
		}
		pipeline, role, _ := strings.Cut(args[0], "/")
		if err := client.call(api.Path("POST /v1/pipelines/%s/%s?role=%s", pipeline, cmd.Name(), role), nil, nil); err != nil {
			return err
		}
		if err := idle.await(client, args[0]); err != nil {
			return err
		}
		return printf(cmd, "%s %s\n", args[0], done)
	})
	return cmd
}

// idleWait holds the flags of pause.
type idleWait struct {
	on      bool
	timeout time.Duration // 0: none
}

func (w idleWait) check() error {
	if !w.on && w.timeout != 0 && os.Getenv("WEIR_TIMEOUT") == "" { // The variable may be meant for other verbs.
		return exitcode.Errorf(exitcode.Usage, "--timeout limits a wait: add --wait")
	}
	return checkTimeout(w.timeout)
}

// await returns when a paused pipeline or role has nothing in flight.
func (w idleWait) await(c *client, target string) error {
	if !w.on {
		return nil
	}
	pipeline, role, _ := strings.Cut(target, "/")
	end := time.Now().Add(w.timeout)
	for said := ""; ; {
		wait := idleAskWait
		if w.timeout > 0 {
			wait = min(wait, time.Until(end))
		}
		var got api.Quiescence
		err := c.call(api.Path("POST /v1/pipelines/%s/quiesce?role=%s&wait=%s", pipeline, role, wait.String()), nil, &got)
		switch {
		case err != nil || got.Idle:
			return err
		case w.timeout > 0 && time.Now().After(end):
			return exitcode.Errorf(exitcode.TimedOut, "%s is paused, but not idle after %s: %s", target, w.timeout, got.Reason)
		case got.Reason != said:
			said = got.Reason
			fmt.Fprintln(c.cmd.ErrOrStderr(), "weir: waiting: "+terminal.Sanitize(said))
		}
	}
}
