package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/exitcode"
	"weir/node/api"
)

// addAddr adds --addr to the flags of a verb that asks a node.
func addAddr(flags *pflag.FlagSet, addr *string) {
	flags.StringVar(addr, "addr", "", "ask the node at `ADDR`: unix:PATH, or [https://]HOST:PORT with the token of WEIR_TOKEN "+
		"(default any node of yours, if all are of one cluster)")
}

// nodeAt returns the address of the node to ask: addr, or else one that runs here.
func nodeAt(ctx context.Context, addr string) (string, error) {
	if addr != "" {
		return addr, nil
	}
	paths, err := api.Sockets()
	if len(paths) < 2 || err != nil {
		return onlySocket(paths, err)
	}
	cluster := ""
	for _, path := range paths {
		st, err := api.Get(ctx, "unix:"+path)
		switch {
		case err != nil: // it comes or goes
		case cluster == "":
			addr, cluster = "unix:"+path, st.Cluster
		case st.Cluster != cluster:
			return onlySocket(paths, nil)
		}
	}
	return cmp.Or(addr, "unix:"+paths[0]), nil
}

// onlySocket picks the node to ask among the sockets of this user. Without any, it picks the node of the service.
func onlySocket(paths []string, err error) (addr string, _ error) {
	switch {
	case err != nil:
		return "", err
	case len(paths) == 0:
		return serviceNode()
	case len(paths) > 1:
		return "", exitcode.Errorf(exitcode.Usage, "several nodes of yours run here; choose one:\n  --addr unix:%s",
			strings.Join(paths, "\n  --addr unix:"))
	}
	return "unix:" + filepath.Clean(paths[0]), nil
}

// writeJSON prints v for programs, and for people if indented; "->" stays as it is.
func writeJSON(w io.Writer, v any, indented bool) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	if indented {
		enc.SetIndent("", "  ")
	}
	return enc.Encode(v)
}

// call asks the node at addr, as nodeAt takes it, for "METHOD /path" (api.Do).
func call(ctx context.Context, addr, route string, body, out any) error {
	addr, err := nodeAt(ctx, addr)
	if err != nil {
		return err
	}
	return api.Do(ctx, addr, route, body, out)
}

// flow is call for what takes long (api.Stream). It hands on each value of the answer.
func flow[T any](ctx context.Context, addr, route string, body io.Reader, each func(T) error) error {
	addr, err := nodeAt(ctx, addr)
	if err != nil {
		return err
	}
	return api.Stream(ctx, addr, route, body, func(b json.RawMessage) error {
		var v T
		if err := json.Unmarshal(b, &v); err != nil {
			return fmt.Errorf("the node runs another version of weir: %w", err)
		}
		return each(v)
	})
}

// lastOf is flow for a caller that needs only the last value.
func lastOf[T any](ctx context.Context, addr, route string, body io.Reader) (last T, err error) {
	err = flow(ctx, addr, route, body, func(v T) error {
		last = v
		return nil
	})
	return last, err
}

// askStatus returns the status from the node that nodeAt finds for addr.
func askStatus(ctx context.Context, addr string) (api.Status, error) {
	addr, err := nodeAt(ctx, addr)
	if err != nil {
		return api.Status{}, err
	}
	return api.Get(ctx, addr)
}

// query writes the parameters of a route, without those that are "".
func query(params map[string]string) string {
	q := make(url.Values)
	for name, value := range params {
		if value != "" {
			q.Set(name, value)
		}
	}
	return "?" + q.Encode()
}

// client is the flags of a verb that asks a node.
type client struct {
	cmd  *cobra.Command
	addr string
	json bool
}

// newClient adds --addr to a verb, and --json if that has a help text.
func newClient(cmd *cobra.Command, jsonHelp string) *client {
	c := &client{cmd: cmd}
	addAddr(cmd.Flags(), &c.addr)
	if jsonHelp != "" {
		cmd.Flags().BoolVar(&c.json, "json", false, jsonHelp)
	}
	return c
}

func (c *client) call(route string, body, out any) error {
	return call(c.cmd.Context(), c.addr, route, body, out)
}

// print prints an answer as JSON if --json says so, and otherwise its text.
func (c *client) print(answer any, text string) error {
	if c.json {
		return writeJSON(c.cmd.OutOrStdout(), answer, true)
	}
	return printf(c.cmd, "%s", text)
}

// printWarnings prints each note as a warning.
func printWarnings(cmd *cobra.Command, notes ...string) {
	for _, note := range notes {
		fmt.Fprintln(cmd.ErrOrStderr(), "weir: warning: "+note)
	}
}

// printf prints to the stdout of a verb.
func printf(cmd *cobra.Command, format string, args ...any) error {
	_, err := fmt.Fprintf(cmd.OutOrStdout(), format, args...)
	return err
}
