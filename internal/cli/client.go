package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// addAddrFlag adds --addr to a subcommand that sends requests to a node.
func addAddrFlag(flags *pflag.FlagSet, addr *string) {
	flags.StringVar(addr, "addr", "", "connect to the node at `ADDR`: unix:PATH, or [https://]HOST:PORT with the token in WEIR_TOKEN "+
		"(default: any of your local nodes, if all are in one cluster)")
}

// resolveNodeAddr returns the address of the node that should receive a request. That is addr if it is set. Otherwise
// it is any of the nodes that the current Unix user runs on this machine, provided that they all belong to one cluster.
func resolveNodeAddr(ctx context.Context, addr string) (string, error) {
	addr, _, err := resolveLocalCluster(ctx, addr)
	return addr, err
}

// resolveLocalCluster is like resolveNodeAddr. If the local nodes share a secret but have different Raft logs, it also
// returns a line for the user that says so.
func resolveLocalCluster(ctx context.Context, addr string) (_, warning string, _ error) {
	if addr != "" {
		return addr, "", nil
	}
	paths, err := api.Sockets() // the Unix sockets of the user's running nodes
	if len(paths) < 2 || err != nil {
		addr, err = soleNodeAddr(paths, err)
		return addr, "", err
	}
	var chosen api.Status
	for _, path := range paths {
		st, err := api.Get(ctx, "unix:"+path)
		switch {
		case err != nil: // The node is starting or stopping, so skip it.
		case chosen.Cluster == "":
			addr, chosen = "unix:"+path, st
		case st.Cluster != chosen.Cluster:
			addr, err = soleNodeAddr(paths, nil)
			return addr, "", err
		case st.LogID != chosen.LogID && st.LogID != "" && chosen.LogID != "":
			warning = "warning: your nodes on this machine are in two clusters with one secret; --addr unix:" + path + " shows the other. " +
				"To unite them, restart the nodes of one with --join, and without their data directories\n"
		}
	}
	return cmp.Or(addr, "unix:"+paths[0]), warning, nil
}

// soleNodeAddr returns the address of the user's only node on this machine. socketPaths lists the Unix sockets of the
// user's nodes, and listErr is the error from listing them. If there is no node, soleNodeAddr falls back to the one that
// systemd runs as a service. If there are several, the error lists them.
func soleNodeAddr(socketPaths []string, listErr error) (addr string, _ error) {
	switch {
	case listErr != nil:
		return "", listErr
	case len(socketPaths) == 0:
		return serviceNodeAddr()
	case len(socketPaths) > 1:
		return "", exitcode.Errorf(exitcode.Usage, "several of your nodes are running on this machine; choose one:\n  --addr unix:%s",
			strings.Join(socketPaths, "\n  --addr unix:"))
	}
	return "unix:" + filepath.Clean(socketPaths[0]), nil
}

// writeJSON writes v as JSON, on one line unless indent is set. HTML escaping is off, so that "->" stays readable.
func writeJSON(w io.Writer, v any, indent bool) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	if indent {
		enc.SetIndent("", "  ")
	}
	return enc.Encode(v)
}

// callNode sends one request to the node that resolveNodeAddr chooses for addr, and decodes the response into out.
// route has the form "METHOD /path"; see api.Do.
func callNode(ctx context.Context, addr, route string, body, out any) error {
	addr, err := resolveNodeAddr(ctx, addr)
	if err != nil {
		return err
	}
	return api.Do(ctx, addr, route, body, out)
}

// streamFromNode is like callNode, but for long-running requests whose response is a stream of JSON values (see
// api.Stream). It calls handle with each value.
func streamFromNode[T any](ctx context.Context, addr, route string, body io.Reader, handle func(T) error) error {
	addr, err := resolveNodeAddr(ctx, addr)
	if err != nil {
		return err
	}
	return api.Stream(ctx, addr, route, body, func(b json.RawMessage) error {
		var v T
		if err := json.Unmarshal(b, &v); err != nil {
			return fmt.Errorf("the node runs a different version of weir: %w", err)
		}
		return handle(v)
	})
}

// lastStreamedValue is like streamFromNode, but returns only the last value of the stream.
func lastStreamedValue[T any](ctx context.Context, addr, route string, body io.Reader) (last T, err error) {
	err = streamFromNode(ctx, addr, route, body, func(v T) error {
		last = v
		return nil
	})
	return last, err
}

// uploadToNode sends a request whose body is what write writes. The node streams its responses to the upload, and the
// last one is the result. write has returned when uploadToNode does.
func uploadToNode[T any](ctx context.Context, addr, route string, write func(io.Writer) error) (T, error) {
	body, w := io.Pipe()
	var writer sync.WaitGroup
	defer writer.Wait()
	defer body.Close()
	writer.Go(func() { w.CloseWithError(write(w)) }) // exits when body is closed
	return lastStreamedValue[T](ctx, addr, route, body)
}

// fetchStatus returns the cluster's status from the node that resolveNodeAddr chooses for addr.
func fetchStatus(ctx context.Context, addr string) (api.Status, error) {
	addr, err := resolveNodeAddr(ctx, addr)
	if err != nil {
		return api.Status{}, err
	}
	return api.Get(ctx, addr)
}

// encodeQuery returns params as a URL query with a leading "?". Empty values are omitted.
func encodeQuery(params map[string]string) string {
	q := make(url.Values)
	for name, value := range params {
		if value != "" {
			q.Set(name, value)
		}
	}
	return "?" + q.Encode()
}

// A nodeClient connects a subcommand to the HTTP API of a running node. Most subcommands are thin clients of that API:
// they send a request to a node and print the response as text or JSON. nodeClient holds the two flags that they share.
type nodeClient struct {
	cmd    *cobra.Command
	addr   string // --addr; empty means a node on this machine
	asJSON bool   // --json
}

// newNodeClient returns a client for cmd. It adds the flag --addr, and also --json unless jsonHelp is empty.
func newNodeClient(cmd *cobra.Command, jsonHelp string) *nodeClient {
	c := &nodeClient{cmd: cmd}
	addAddrFlag(cmd.Flags(), &c.addr)
	if jsonHelp != "" {
		cmd.Flags().BoolVar(&c.asJSON, "json", false, jsonHelp)
	}
	return c
}

func (c *nodeClient) call(route string, body, out any) error {
	return callNode(c.cmd.Context(), c.addr, route, body, out)
}

// printResponse prints resp as JSON if --json is set, and text otherwise.
func (c *nodeClient) printResponse(resp any, text string) error {
	if c.asJSON {
		return writeJSON(c.cmd.OutOrStdout(), resp, true)
	}
	return printf(c.cmd, "%s", text)
}

// printWarnings prints each warning on a line of cmd's stderr.
func printWarnings(cmd *cobra.Command, warnings ...string) {
	for _, warning := range warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "weir: warning: "+warning)
	}
}

// printf prints to cmd's stdout.
func printf(cmd *cobra.Command, format string, args ...any) error {
	_, err := fmt.Fprintf(cmd.OutOrStdout(), format, args...)
	return err
}

// httpStatusOf returns the HTTP status with which a node has rejected a request, or 0 if err is not such a rejection.
func httpStatusOf(err error) int {
	if apiErr, ok := errors.AsType[*api.Error](err); ok {
		return apiErr.Status
	}
	return 0
}

// errLimitReached is returned by the handler of followStream when it has printed as much as the user requested.
var errLimitReached = errors.New("enough")

// splitQualifiedName splits [PIPELINE/]NAME, which identifies a role or a job. pipeline is "" if there is no slash.
func splitQualifiedName(name string) (pipeline, localName string) {
	if pipeline, localName, qualified := strings.Cut(name, "/"); qualified {
		return pipeline, localName
	}
	return "", name
}

// followStream implements the subcommands that tail a stream from a node: peek, logs and events. It calls handle with
// each value until the stream ends, the user presses Ctrl-C, or handle returns errLimitReached. None of these is an
// error.
func followStream[T any](ctx context.Context, addr, route string, handle func(T) error) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	// After the first signal, stop catching signals. A second one then kills the process, even if it is blocked in a write
	// to stdout.
	defer context.AfterFunc(ctx, stop)()
	err := streamFromNode(ctx, addr, route, nil, handle)
	if errors.Is(err, errLimitReached) || ctx.Err() != nil {
		return nil
	}
	return err
}
