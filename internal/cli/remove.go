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

// newRemoveCommand returns "weir remove", which drains a pipeline and deletes it from the cluster.
func newRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove PIPELINE",
		Short: "Drain a pipeline and remove it from the cluster",
		Long: `remove stops the taps of a pipeline, waits for the records in flight, and deletes the pipeline from the cluster.
Ctrl-C stops the waiting, not the removal. Output and dead letters are kept. A role with mode: whole whose input has
not ended loses the lines that its program has not yet processed. Jobs that are scheduled or wait for a worker are dropped.

The read positions of the taps are deleted too, so the pipeline starts from the beginning if you apply it again.
Starting a node with the pipeline's file creates the pipeline again. To replace its files too, use weir apply --from-start.`,
		Example:           "  weir remove enrich",
		Args:              argsBetween(1, 1, "a pipeline, not %d arguments"),
		ValidArgsFunction: newNameCompleter(pipelineNames),
	}
	// newNodeClient adds the flag --addr to cmd. Its second argument is the help for --json, and "" omits that flag.
	client := newNodeClient(cmd, "")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		addr, err := resolveNodeAddr(cmd.Context(), client.addr)
		if err != nil {
			return err
		}
		removed, err := removePipeline(cmd, addr, api.Remove{Name: args[0]})
		if err != nil {
			return err
		}
		text := removed.Name + " is removed"
		if removed.Letters > 0 { // the number of dead letters, which are kept
			text += fmt.Sprintf("; %s kept: weir dead list %s", formatPlural(uint64(removed.Letters), "dead letter"), removed.Name)
		}
		return printf(cmd, "%s\n", text)
	})
	return cmd
}

// removePipeline starts the removal of a pipeline, prints what will be lost with it, and waits until the cluster has
// deleted it.
func removePipeline(cmd *cobra.Command, addr string, req api.Remove) (api.Removed, error) {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	getStatus := newStatusFetcher(ctx, addr)
	var removed api.Removed
	route := api.Path("DELETE /v1/pipelines/%s", req.Name)
	if req.Abandon { // Discard the records in flight instead of waiting for them.
		route += "?abandon=true"
	}
	if err := callNode(cmd.Context(), addr, route, nil, &removed); err != nil {
		return removed, err
	}
	console := terminal.NewConsole(cmd.ErrOrStderr())
	if removed.Partitions > 0 { // the number of tap partitions whose checkpoints are deleted
		console.PrintLine(fmt.Sprintf("weir: the read position of %s will be deleted", formatPlural(uint64(removed.Partitions), "input")))
	}
	if removed.Jobs > 0 {
		console.PrintLine(fmt.Sprintf("weir: %s will be dropped", formatPlural(uint64(removed.Jobs), "waiting job")))
	}
	for _, role := range removed.Lose { // Lose lists the whole-input roles that will lose input that they have not processed
		console.PrintLine(fmt.Sprintf("weir: role %s loses the lines and state that it has stored", role))
	}
	return removed, waitForRemoval(cmd.Context(), console, getStatus, removed.Name)
}

// newStatusFetcher returns a function that fetches the status from the node at addr. The nodes of "weir run" and
// "weir up" exit together with their pipeline, so the node may be gone before it has reported the removal.
// newStatusFetcher therefore subscribes in advance to the final status, which a node sends just before it exits. The
// first fetch that fails returns that status instead. The caller must cancel ctx.
func newStatusFetcher(ctx context.Context, addr string) func() (api.Status, error) {
	finalCtx, cancel := context.WithCancel(ctx)
	subscribeTimer := time.AfterFunc(finalStatusTimeout, cancel)
	// api.AtEnd subscribes to the final status, and returns a function that waits for it. If that fails, awaitFinal is nil,
	// and the node's exit is reported as an error.
	awaitFinal, _ := api.AtEnd(finalCtx, addr)
	subscribeTimer.Stop()
	return func() (api.Status, error) {
		st, err := api.Get(ctx, addr)
		if err == nil || awaitFinal == nil {
			return st, err
		}
		defer time.AfterFunc(finalStatusTimeout, cancel).Stop()
		final, finalErr := awaitFinal()
		awaitFinal = nil
		if finalErr != nil || final.Cluster == "" { // An empty cluster name means that no status was sent.
			return st, err
		}
		return final, nil
	}
}

// finalStatusTimeout bounds the time that a node takes to accept the subscription to its final status, and later to
// deliver that status.
const finalStatusTimeout = 5 * time.Second

// waitForRemoval polls the status, and shows the progress, until the named pipeline no longer exists.
func waitForRemoval(ctx context.Context, console *terminal.Console, getStatus func() (api.Status, error), name string) error {
	defer console.SetProgress("")
	for start := time.Now(); ; {
		st, err := getStatus()
		if err != nil {
			return fmt.Errorf("%w; %s is still being removed", err, name)
		}
		p := findPipeline(st, name)
		if p.State == "" { // The pipeline no longer exists.
			return nil
		}
		console.SetProgress(fmt.Sprintf("%s is draining, %.0fs: %s", name, time.Since(start).Seconds(), p.Reason))
		if wait.Sleep(ctx, drainPollInterval) != nil {
			return context.Cause(ctx)
		}
	}
}
