package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/base/wait"
	"weir/node/api"
)

func newRemove() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove PIPELINE",
		Short: "Drain a pipeline and remove it from the cluster",
		Long: `remove stops the taps of a pipeline, waits for the records in flight, and deletes the pipeline from the cluster.
Ctrl-C stops the waiting, not the removal. Output and dead letters are kept. A role with mode: whole whose input has
not ended loses the lines that its program has not yet processed. Jobs that are scheduled or wait for a worker are dropped.

The read positions of the taps are deleted too, so the pipeline starts from the beginning if you apply it again.
Starting a node with the pipeline's file creates the pipeline again. To replace its files too, use weir apply --from-start.`,
		Example:           "  weir remove enrich",
		Args:              takes(1, 1, "a pipeline, not %d arguments"),
		ValidArgsFunction: completeNames(pipelineNames),
	}
	client := newClient(cmd, "")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		at, err := nodeAt(cmd.Context(), client.addr)
		if err != nil {
			return err
		}
		r, err := remove(cmd, at, api.Remove{Name: args[0]})
		if err != nil {
			return err
		}
		text := r.Name + " is removed"
		if r.Letters > 0 {
			text += fmt.Sprintf("; %s stay: weir dead list %s", plural(uint64(r.Letters), "dead letter"), r.Name)
		}
		return printf(cmd, "%s\n", text)
	})
	return cmd
}

// remove removes a pipeline, says what is lost with it, and waits for its end.
func remove(cmd *cobra.Command, at string, what api.Remove) (api.Removed, error) {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	status := statusToTheEnd(ctx, at)
	var r api.Removed
	route := api.Path("DELETE /v1/pipelines/%s", what.Name)
	if what.Abandon {
		route += "?abandon=true"
	}
	if err := call(cmd.Context(), at, route, nil, &r); err != nil {
		return r, err
	}
	con := terminal.NewConsole(cmd.ErrOrStderr())
	if r.Partitions > 0 {
		con.PrintLine(fmt.Sprintf("weir: how far %s is read will be forgotten", plural(uint64(r.Partitions), "input")))
	}
	if r.Jobs > 0 {
		con.PrintLine(fmt.Sprintf("weir: %s will be dropped", plural(uint64(r.Jobs), "waiting job")))
	}
	for _, role := range r.Lose {
		con.PrintLine(fmt.Sprintf("weir: role %s loses the lines and state that it has stored", role))
	}
	return r, awaitRemoved(cmd.Context(), con, status, r.Name)
}

// statusToTheEnd returns a function that gets a node's status. After the node's end it gives the last one, once. The nodes of weir run
// and weir up end with their pipeline. The caller must end ctx.
func statusToTheEnd(ctx context.Context, addr string) func() (api.Status, error) {
	asked, cancel := context.WithCancel(ctx)
	late := time.AfterFunc(lastStatusWait, cancel)
	atEnd, _ := api.AtEnd(asked, addr) // Without it, the end of the node is an error.
	late.Stop()
	return func() (api.Status, error) {
		st, err := api.Get(ctx, addr)
		if err == nil || atEnd == nil {
			return st, err
		}
		defer time.AfterFunc(lastStatusWait, cancel).Stop()
		last, lastErr := atEnd()
		atEnd = nil
		if lastErr != nil || last.Cluster == "" {
			return st, err
		}
		return last, nil
	}
}

// lastStatusWait is how long a node may need to take the question for its last status, and to answer it.
const lastStatusWait = 5 * time.Second

// awaitRemoved watches a pipeline end until the cluster has forgotten it.
func awaitRemoved(ctx context.Context, con *terminal.Console, status func() (api.Status, error), name string) error {
	defer con.SetProgress("")
	for start := time.Now(); ; {
		st, err := status()
		if err != nil {
			return fmt.Errorf("%w; %s ends all the same", err, name)
		}
		p := pipelineOf(st, name)
		if p.State == "" {
			return nil
		}
		con.SetProgress(fmt.Sprintf("%s ends, %.0fs: %s", name, time.Since(start).Seconds(), p.Reason))
		if wait.Sleep(ctx, drainLook) != nil {
			return context.Cause(ctx)
		}
	}
}

// pipelineNames are the pipelines.
func pipelineNames(st api.Status) (names []string) {
	for _, p := range st.Pipelines {
		names = append(names, p.Name)
	}
	return names
}
