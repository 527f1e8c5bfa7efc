package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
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
		ValidArgsFunction: newNameCompleter(scheduledPipelineNames),
	}
	// newNodeClient adds the flags --addr and --json to cmd. The string is the help text of --json.
	client := newNodeClient(cmd, "print the run as JSON")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the run has ended, and exit with its code")
	cmd.RunE = wrapRunE(func(_ *cobra.Command, args []string) error { return triggerRun(client, args[0], wait) })
	return cmd
}

// triggerRun starts a run and prints its state. If wait is set, it first waits for the run to end. A failed run yields
// an error with the run's exit code.
func triggerRun(c *nodeClient, pipeline string, wait bool) error {
	// c cannot retry a request, so the requests go through a jobClient. Despite its name, that can call any route of the API.
	ctx, apiClient := c.cmd.Context(), &jobClient{addr: c.addr}
	var run api.Run
	if err := apiClient.call(ctx, api.Path("POST /v1/pipelines/%s/runs", pipeline), nil, &run); err != nil {
		return err
	}
	// This route is a long poll: the node responds when the run ends, or after jobPollTimeout.
	route := api.Path("GET /v1/pipelines/%s/runs/%s?wait=%s", pipeline, strconv.FormatUint(run.Number, 10), jobPollTimeout.String())
	for wait && !run.Ended() {
		if err := apiClient.callWithRetry(ctx, route, nil, &run); err != nil {
			return err
		}
	}
	name := fmt.Sprintf("run %d of %s", run.Number, pipeline)
	if run.State != api.RunFailed {
		return c.printResponse(run, fmt.Sprintf("%s is %s\n", name, run.State))
	}
	// With --json, print the failed run too. Without it, this prints nothing, and the error below reports the failure.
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
