package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/node/api"
)

// newTriggerCommand returns "weir trigger", which starts an extra run of a pipeline that has a cron schedule.
func newTriggerCommand() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "trigger PIPELINE",
		Short: "Start a run of a scheduled pipeline now",
		Long: `trigger starts an extra run; the due times stay as they are. It exits 75 while a run has not ended, or the pipeline
is paused.`,
		Example:           "  weir trigger stock --wait",
		Args:              argsBetween(1, 1, "a pipeline with a schedule, not %d arguments"),
		ValidArgsFunction: completeNames(scheduledPipelineNames),
	}
	client := newNodeClient(cmd, "print the run as JSON")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the run has ended, and exit with its code")
	cmd.RunE = wrapRunE(func(_ *cobra.Command, args []string) error { return triggerRun(client, args[0], wait) })
	return cmd
}

// triggerRun starts a run and prints its state. If wait is set, it first waits for the run to end. A failed run yields
// an error with the run's exit code.
func triggerRun(c *nodeClient, pipeline string, wait bool) error {
	// jobClient is an HTTP client for the node's API. It is used here because it can retry.
	ctx, client := c.cmd.Context(), &jobClient{addr: c.addr}
	var run api.Run
	if err := client.call(ctx, api.Path("POST /v1/pipelines/%s/runs", pipeline), nil, &run); err != nil {
		return explainOlderRelease(err, "schedules") // If the node is too old for schedules, advise an upgrade.
	}
	route := api.Path("GET /v1/pipelines/%s/runs/%s?wait=%s", pipeline, strconv.FormatUint(run.Number, 10), jobPollTimeout.String())
	for wait && !run.Ended() {
		if err := client.callWithRetry(ctx, route, nil, &run); err != nil {
			return err
		}
	}
	name := fmt.Sprintf("run %d of %s", run.Number, pipeline)
	if run.State != api.RunFailed {
		return c.printResponse(run, fmt.Sprintf("%s is %s\n", name, run.State))
	}
	if err := c.printResponse(run, ""); err != nil {
		return err
	}
	return exitcode.Errorf(run.ExitCode, "%s has failed: %s", name, run.Reason)
}

func scheduledPipelineNames(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		if p.Schedule != nil {
			names = append(names, p.Name)
		}
	}
	return names
}
