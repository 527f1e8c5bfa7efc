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

// drainLook is how often drain looks how far a node is.
const drainLook = 300 * time.Millisecond

func newDrain() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "drain [NODE]",
		Short: "Shut a node down gracefully",
		Long: `drain has the same effect as SIGTERM: the node stops its taps, finishes the records in flight, hands its dead
letters to another node, leaves the cluster and exits. Without NODE it drains the node that it asks. Ctrl-C stops the
waiting, not the drain. Once drain has returned, another node may start with the same --data-dir.

The node abandons a role that has finished no record for 30 s, or for the longest deadline in its file. If a
downstream role has no node, it waits 8 s. Abandoned records are redelivered or read again. Records from stdin, http
or a program cannot be read again: they are abandoned after 10 minutes, and are lost.

Without a quorum, drain refuses a voter and the last node of a role, unless you give --force.`,
		Example:           "  weir drain facebook-2",
		ValidArgsFunction: completeNames(nodesIn("alive")),
		Args:              takes(0, 1, "one node, not %d"),
	}
	client := newClient(cmd, "")
	cmd.Flags().BoolVar(&force, "force", false, "drain without a quorum, even if data stops flowing or a voter is lost")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		node := "" // the one that is asked
		at, err := client.addr, error(nil)
		if len(args) > 0 {
			node = args[0]
			at, err = nodeAt(cmd.Context(), client.addr)
		} else if client.addr == "" { // not any: the one there is
			at, err = onlySocket(api.Sockets())
		}
		if err != nil {
			return err
		}
		if paths, err := api.Sockets(); err == nil && client.addr == "" && slices.Contains(paths, api.SocketOf(node)) {
			at = "unix:" + api.SocketOf(node) // the end of its process can be seen
		}
		var exited func() bool
		if pid, err := api.PID(at); err == nil {
			if ended, unwatch, err := platform.WatchProcess(pid); err == nil {
				defer unwatch()
				exited = ended
			}
		}
		watching, stop := watchEnd(cmd.Context(), at, cmp.Or(node, "-"))
		defer stop()
		var d api.Drained
		if err := call(cmd.Context(), at, api.Path("POST /v1/nodes/%s/drain?force=%s", cmp.Or(node, "-"), strconv.FormatBool(force)), nil, &d); err != nil {
			return err
		}
		printWarnings(cmd, d.Notes...)
		if err := awaitLeft(cmd.Context(), watching, terminal.NewConsole(cmd.ErrOrStderr()), at, d, exited); err != nil {
			return err
		}
		return stop()
	})
	return cmd
}

// watchEnd has the node at addr watch the node of that name, until stop is called. It returns when that has begun, or cannot. The
// context ends when the node is no longer seen. stop returns what has gone wrong in the node's drain.
func watchEnd(ctx context.Context, addr, name string) (watching context.Context, stop func() error) {
	var failure error
	watching, cancel := context.WithCancel(ctx)
	seen := make(chan struct{}, 1) // a flag
	var group sync.WaitGroup
	group.Go(func() { // ended by stop
		defer wait.Notify(seen)
		defer cancel()
		// The call that drains the node reports any error.
		_ = flow(watching, addr, api.Path("GET /v1/nodes/%s/end", name), nil, func(news api.Ending) error {
			if news.Failure != "" {
				failure = errors.New(news.Failure)
			}
			wait.Notify(seen)
			return nil
		})
	})
	<-seen
	return watching, func() error {
		cancel()
		group.Wait()
		return failure
	}
}

// awaitLeft watches a node drain until it has left and its process has ended: another may start in its data dir then.
// exited is about the process of the node at addr. It is nil for one in another container, which has ended when it does not answer.
func awaitLeft(ctx, watching context.Context, con *terminal.Console, addr string, d api.Drained, exited func() bool) error {
	start := time.Now()
	for {
		st, err := api.Get(ctx, addr)
		_, gone := errors.AsType[*api.UnreachableError](err)
		if exited != nil {
			gone = exited()
		}
		i := slices.IndexFunc(st.Nodes, func(n api.Node) bool { return n.ID == d.Node })
		left := err == nil && (i < 0 || st.Nodes[i].State == "left")
		switch {
		case d.Self && gone, left && !d.Self && watching.Err() != nil:
			con.SetProgress("")
			con.PrintLine(d.Node + " has left")
			return nil
		case err != nil && !d.Self:
			return fmt.Errorf("%w; %s was told to drain, and may have left by now", err, d.Node)
		case err != nil, left:
			con.SetProgress(d.Node + " has left, and its process is about to end")
		case st.Nodes[i].State == "dead":
			con.SetProgress("")
			return fmt.Errorf("node %s died while it drained: what it had in flight is sent again", d.Node)
		default:
			con.SetProgress(fmt.Sprintf("%s drains, %s held, %.0fs", d.Node, api.Size(st.Nodes[i].HeldBytes), time.Since(start).Seconds()))
		}
		if wait.Sleep(ctx, drainLook) != nil {
			return context.Cause(ctx)
		}
	}
}
