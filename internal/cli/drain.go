package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/platform"
	"weir/internal/base/terminal"
	"weir/internal/base/wait"
	"weir/node/api"
)

// drainPollInterval is how often the status is polled while a node drains or a pipeline is being removed.
const drainPollInterval = 300 * time.Millisecond

// newDrainCommand returns "weir drain", which shuts a node down gracefully: the node finishes its records in flight,
// leaves the cluster and exits. The command returns only once the node's process has exited, so that a script can
// immediately start another node in the same data directory.
func newDrainCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "drain [NODE]",
		Short: "Shut a node down gracefully",
		Long: `drain has the same effect as SIGTERM: the node stops its taps, finishes the records in flight, hands its dead
letters to another node, leaves the cluster and exits. Without NODE it drains the node that it connects to. Ctrl-C stops the
waiting, not the drain. Once drain has returned, another node may start with the same --data-dir.

The node abandons a role that has finished no record for 30 s, or for the longest deadline in its file. If a
downstream role has no node, it waits 8 s. Abandoned records are redelivered or read again. Records from stdin, http
or a program cannot be read again: they are abandoned after 10 minutes, and are lost.

Without a quorum, drain rejects a voter and the last node of a role, unless you give --force.`,
		Example:           "  weir drain facebook-2",
		ValidArgsFunction: newNameCompleter(nodeNamesInState("alive")),
		Args:              argsBetween(0, 1, "one node, not %d"),
	}
	client := newNodeClient(cmd, "") // adds the flag --addr; the empty help text means that there is no --json
	cmd.Flags().BoolVar(&force, "force", false, "drain without a quorum, even if data stops flowing or a voter is lost")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		node := "" // empty means the node that receives the request
		addr, err := client.addr, error(nil)
		// If the user gives neither a name nor an address, do not drain an arbitrary node: exactly one must run on this machine.
		if len(args) > 0 {
			node = args[0]
			addr, err = resolveNodeAddr(cmd.Context(), client.addr)
		} else if client.addr == "" {
			addr, err = soleNodeAddr(api.Sockets()) // api.Sockets lists the Unix sockets of the user's local nodes.
		}
		if err != nil {
			return err
		}
		if paths, err := api.Sockets(); err == nil && client.addr == "" && slices.Contains(paths, api.SocketOf(node)) {
			addr = "unix:" + api.SocketOf(node) // The node is local. Its own socket reveals its process ID, so its exit can be watched.
		}
		var exited func() bool
		if pid, err := api.PID(addr); err == nil {
			if hasExited, unwatch, err := platform.WatchProcess(pid); err == nil {
				defer unwatch()
				exited = hasExited
			}
		}
		// In a URL path of the API, the name "-" stands for the node that receives the request.
		watchCtx, stop := watchNodeExit(cmd.Context(), addr, cmp.Or(node, "-"))
		defer stop()
		var drainResp api.Drained
		if err := callNode(cmd.Context(), addr, api.Path("POST /v1/nodes/%s/drain?force=%s", cmp.Or(node, "-"),
			strconv.FormatBool(force)), nil, &drainResp); err != nil {
			return err
		}
		printWarnings(cmd, drainResp.Notes...) // Notes are the node's warnings about this drain.
		if err := waitForDrain(cmd.Context(), watchCtx, terminal.NewConsole(cmd.ErrOrStderr()), addr, drainResp, exited); err != nil {
			return err
		}
		return stop()
	})
	return cmd
}

// watchNodeExit has the node at addr watch for the exit of the named node, until stop is called. It returns once the
// watch is established or has failed. watchCtx is canceled when the watch ends, normally because the node has exited.
// stop returns the failure, if any, that the node has reported about its drain.
func watchNodeExit(ctx context.Context, addr, name string) (watchCtx context.Context, stop func() error) {
	var failure error
	watchCtx, cancel := context.WithCancel(ctx)
	started := make(chan struct{}, 1) // signaled by each update, and when the watch ends
	var group sync.WaitGroup
	group.Go(func() { // exits when stop is called
		defer wait.Notify(started)
		defer cancel()
		// The response is a stream of updates, of type api.Ending, that lasts as long as the node runs. An error is ignored,
		// because the drain request that follows reports it too.
		_ = streamFromNode(watchCtx, addr, api.Path("GET /v1/nodes/%s/end", name), nil, func(update api.Ending) error {
			if update.Failure != "" {
				failure = errors.New(update.Failure)
			}
			wait.Notify(started)
			return nil
		})
	})
	<-started
	return watchCtx, func() error {
		cancel()
		group.Wait()
		return failure
	}
}

// waitForDrain polls the node at addr until the draining node has left the cluster and its process has exited. watchCtx
// comes from watchNodeExit. exited reports whether the process of the node at addr has exited. It is nil if that
// process cannot be watched, as in another container; the node then counts as exited once it is unreachable.
func waitForDrain(ctx, watchCtx context.Context, console *terminal.Console, addr string, drainResp api.Drained, exited func() bool) error {
	start := time.Now()
	for {
		status, err := api.Get(ctx, addr) // the status of the whole cluster
		_, processExited := errors.AsType[*api.UnreachableError](err)
		if exited != nil {
			processExited = exited()
		}
		i := slices.IndexFunc(status.Nodes, func(n api.Node) bool { return n.ID == drainResp.Node })
		hasLeft := err == nil && (i < 0 || status.Nodes[i].State == "left")
		// Self means that the draining node is the one at addr, whose process is watched directly. For any other node, the
		// end of watchCtx signals the exit.
		switch {
		case drainResp.Self && processExited, hasLeft && !drainResp.Self && watchCtx.Err() != nil:
			console.SetProgress("")
			console.PrintLine(drainResp.Node + " has left")
			return nil
		case err != nil && !drainResp.Self:
			return fmt.Errorf("%w; %s was asked to drain, and may have left by now", err, drainResp.Node)
		case err != nil, hasLeft:
			console.SetProgress(drainResp.Node + " has left, and its process is about to exit")
		case status.Nodes[i].State == "dead":
			console.SetProgress("")
			return fmt.Errorf("node %s died while draining: its records in flight will be redelivered", drainResp.Node)
		default:
			// HeldBytes is the memory of the records that the node has sent and that are not yet acked.
			console.SetProgress(fmt.Sprintf("%s is draining, %s buffered, %.0fs", drainResp.Node, api.Size(status.Nodes[i].HeldBytes), time.Since(start).Seconds()))
		}
		if wait.Sleep(ctx, drainPollInterval) != nil {
			return context.Cause(ctx)
		}
	}
}
