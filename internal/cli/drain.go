package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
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
		Long: `drain has the same effect as SIGTERM: the node stops its taps, finishes the records in flight, leaves the cluster
and exits. Without NODE it drains the node that it asks. Ctrl-C stops the waiting, not the drain. Once drain has
returned, another node may start with the same --data-dir.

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
		end := watchEnd(cmd.Context(), at, node)
		defer end.close()
		var d api.Drained
		if err := call(cmd.Context(), at, api.Path("POST /v1/nodes/%s/drain?force=%s", cmp.Or(node, "-"), strconv.FormatBool(force)), nil, &d); err != nil {
			return err
		}
		con := terminal.NewConsole(cmd.ErrOrStderr())
		for _, note := range d.Notes {
			con.Line("weir: warning: " + note)
		}
		return awaitLeft(cmd.Context(), con, at, d, end)
	})
	return cmd
}

// ending tells whether a node has ended.
type ending struct {
	ended   func() bool // of the process of the node that is asked; nil where it is not ours to see
	unwatch func()
	over    chan struct{} // closed when the node that is asked no longer sees the one that is named
	cancel  context.CancelFunc
}

// watchEnd begins to watch a node, or where name is "" the one at addr. It returns when it sees it, or cannot.
func watchEnd(ctx context.Context, addr, name string) *ending {
	ctx, cancel := context.WithCancel(ctx)
	e := &ending{over: make(chan struct{}), cancel: cancel}
	if pid, err := api.PID(addr); err == nil {
		e.ended, e.unwatch, _ = platform.Watch(pid) // else they are nil
	}
	seen := make(chan struct{}, 1) // a flag
	go func() {                    // ended by close
		defer close(e.over)
		if name == "" {
			return
		}
		// Its error is nothing to tell: what ails the node the call says.
		_ = flow(ctx, addr, api.Path("GET /v1/nodes/%s/end", name), nil, func(json.RawMessage) error {
			wait.Raise(seen)
			return nil
		})
	}()
	select {
	case <-seen:
	case <-e.over:
	}
	return e
}

func (e *ending) close() {
	e.cancel()
	<-e.over
	if e.unwatch != nil {
		e.unwatch()
	}
}

// here reports whether the process of the asked node has ended. gone says that the node does not answer: of a process in another
// container nothing else can be known.
func (e *ending) here(gone bool) bool {
	if e.ended == nil {
		return gone
	}
	return e.ended()
}

// there reports whether the node that is named has ended.
func (e *ending) there() bool {
	select {
	case <-e.over:
		return true
	default:
		return false
	}
}

// awaitLeft watches a node drain until it has left and its process has ended: another may start in its data dir then.
func awaitLeft(ctx context.Context, con *terminal.Console, addr string, d api.Drained, end *ending) error {
	start := time.Now()
	for {
		st, err := api.Get(ctx, addr)
		_, gone := errors.AsType[*api.UnreachableError](err)
		i := slices.IndexFunc(st.Nodes, func(n api.Node) bool { return n.ID == d.Node })
		left := err == nil && (i < 0 || st.Nodes[i].State == "left")
		switch {
		case d.Self && end.here(gone), left && !d.Self && end.there():
			con.Show("")
			con.Line(d.Node + " has left")
			return nil
		case err != nil && !d.Self:
			return fmt.Errorf("%w; %s was told to drain, and may have left by now", err, d.Node)
		case err != nil, left:
			con.Show(d.Node + " has left, and its process is about to end")
		case st.Nodes[i].State == "dead":
			con.Show("")
			return fmt.Errorf("node %s died while it drained: what it had in flight is sent again", d.Node)
		default:
			con.Show(fmt.Sprintf("%s drains, %s held, %.0fs", d.Node, api.Size(st.Nodes[i].HeldBytes), time.Since(start).Seconds()))
		}
		if wait.Sleep(ctx, drainLook) != nil {
			return context.Cause(ctx)
		}
	}
}
