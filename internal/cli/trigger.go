package cli

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/node/api"
)

func newTrigger() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "trigger PIPELINE",
		Short: "Start a run of a scheduled pipeline now",
		Long: `trigger starts an extra run; the due times stay as they are. It exits 75 while a run has not ended, or the pipeline
is paused.`,
		Example:           "  weir trigger stock --wait",
		Args:              takes(1, 1, "a pipeline with a schedule, not %d arguments"),
		ValidArgsFunction: completeNames(scheduledNames),
	}
	client := newClient(cmd, "print the run as JSON")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the run has ended, and exit with its code")
	cmd.RunE = verb(func(_ *cobra.Command, args []string) error { return trigger(client, args[0], wait) })
	return cmd
}

func trigger(c *client, pipeline string, wait bool) error {
	ctx, node := c.cmd.Context(), &jobNode{addr: c.addr}
	var run api.Run
	if err := node.call(ctx, api.Path("POST /v1/pipelines/%s/runs", pipeline), nil, &run); err != nil {
		return explainOlder(err, "schedules")
	}
	route := api.Path("GET /v1/pipelines/%s/runs/%s?wait=%s", pipeline, strconv.FormatUint(run.Number, 10), jobPoll.String())
	for wait && !run.Ended() {
		if err := node.persist(ctx, route, nil, &run); err != nil {
			return err
		}
	}
	name := fmt.Sprintf("run %d of %s", run.Number, pipeline)
	if run.State != api.RunFailed {
		return c.print(run, fmt.Sprintf("%s is %s\n", name, run.State))
	}
	if err := c.print(run, ""); err != nil {
		return err
	}
	return exitcode.Errorf(run.ExitCode, "%s has failed: %s", name, run.Reason)
}

func scheduledNames(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		if p.Schedule != nil {
			names = append(names, p.Name)
		}
	}
	return names
}
