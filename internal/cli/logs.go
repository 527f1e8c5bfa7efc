package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/exitcode"
	"weir/node/api"
)

// Verbs that look: peek, logs and events. Each prints what a flow tells, value by value.

func newLogs() *cobra.Command {
	var on bool
	last := 100
	cmd := &cobra.Command{
		Use:   "logs [PIPELINE/]ROLE",
		Short: "Show the log of a role, including the stderr of its programs",
		Long: `logs prints the most recent log lines of a role from all its nodes, in time order, including what the role's
programs wrote to stderr. Each node keeps its last 2,048 lines in memory, for all roles together and regardless of
--log-level.`,
		Example:           "  weir logs facebook\n  weir logs enrich/facebook --follow",
		Args:              takes(1, 1, "a role, alone or as PIPELINE/ROLE, not %d arguments"),
		ValidArgsFunction: completeNames(pausable),
	}
	client := newClient(cmd, "print a JSON object for each line")
	cmd.Flags().IntVarP(&last, "last", "n", last, "show the last `NUMBER` lines of each node")
	cmd.Flags().BoolVarP(&on, "follow", "f", false, "keep printing new ones until Ctrl-C")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		route := api.Path("GET /v1/logs?role=%s&last=%s&follow=%s", args[0], strconv.Itoa(last), strconv.FormatBool(on))
		if last < 0 {
			return exitcode.Errorf(exitcode.Usage, "--last %d: choose 0 or more", last)
		}
		show := func(l api.LogLine) error { return writeLogLine(cmd.OutOrStdout(), l, client.json) }
		if on {
			return look(cmd.Context(), client.addr, route, show)
		}
		var lines []api.LogLine // of several nodes, so not in order
		err := look(cmd.Context(), client.addr, route, func(l api.LogLine) error {
			lines = append(lines, l)
			return nil
		})
		slices.SortStableFunc(lines, func(a, b api.LogLine) int { return a.Time.Compare(b.Time) })
		for _, l := range lines {
			if failed := show(l); failed != nil {
				return errors.Join(err, failed)
			}
		}
		return err
	})
	return cmd
}

// errEnough ends a look that has shown what was asked for.
var errEnough = errors.New("enough")

// splitName splits [PIPELINE/]NAME, which names a role or a job.
func splitName(name string) (pipeline, role string) {
	if pipeline, role, named := strings.Cut(name, "/"); named {
		return pipeline, role
	}
	return "", name
}

// look asks for a flow and hands on each value that comes, until the flow ends, Ctrl-C, or enough was shown. None of these is an
// error.
func look[T any](ctx context.Context, addr, route string, each func(T) error) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	defer context.AfterFunc(ctx, stop)() // where the reader of stdout has stopped, the second ends us
	err := flow(ctx, addr, route, nil, each)
	if errors.Is(err, errEnough) || ctx.Err() != nil {
		return nil
	}
	return err
}

// writeLogLine prints a line of a log.
func writeLogLine(w io.Writer, l api.LogLine, asJSON bool) error {
	if asJSON {
		return writeJSON(w, l, false)
	}
	if l.Missed > 0 {
		_, err := fmt.Fprintf(w, "%s of %s are missing here\n", plural(uint64(l.Missed), "line"), l.Node)
		return err
	}
	_, err := fmt.Fprintf(w, "%s %s %-4s %s\n", clock(l.Time), l.Node, l.Level, terminal.Sanitize(strings.ReplaceAll(l.Text, "\n", " ")))
	return err
}

// clock is a time of day, as logs of people have it.
func clock(t time.Time) string { return t.Local().Format("15:04:05.000") }
