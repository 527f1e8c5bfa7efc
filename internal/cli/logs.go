package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// newLogsCommand returns "weir logs", which prints the recent log lines of a role from all nodes that serve it.
func newLogsCommand() *cobra.Command {
	var follow bool
	maxLines := 100
	cmd := &cobra.Command{
		Use:   "logs [PIPELINE/]ROLE",
		Short: "Show the log of a role, including the stderr of its programs",
		Long: `logs prints the most recent log lines of a role from all its nodes, in time order, including what the role's
programs wrote to stderr. Each node keeps its last 2,048 lines in memory, for all roles together and regardless of
--log-level.`,
		Example:           "  weir logs facebook\n  weir logs enrich/facebook --follow",
		Args:              argsBetween(1, 1, "a role, alone or as PIPELINE/ROLE, not %d arguments"),
		ValidArgsFunction: newNameCompleter(pipelineAndRoleNames),
	}
	client := newNodeClient(cmd, "print a JSON object for each line")
	cmd.Flags().IntVarP(&maxLines, "last", "n", maxLines, "show the last `NUMBER` lines of each node")
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing new ones until Ctrl-C")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		route := api.Path("GET /v1/logs?role=%s&last=%s&follow=%s", args[0], strconv.Itoa(maxLines), strconv.FormatBool(follow))
		if maxLines < 0 {
			return exitcode.Errorf(exitcode.Usage, "--last %d: choose 0 or more", maxLines)
		}
		printLine := func(l api.LogLine) error { return writeLogLine(cmd.OutOrStdout(), l, client.asJSON) }
		if follow {
			return followStream(cmd.Context(), client.addr, route, printLine)
		}
		// Without --follow, the node ends the response stream after the recent lines, and followStream returns. Collect and
		// sort the lines before printing them, because those of several nodes arrive out of order.
		var lines []api.LogLine
		err := followStream(cmd.Context(), client.addr, route, func(l api.LogLine) error {
			lines = append(lines, l)
			return nil
		})
		slices.SortStableFunc(lines, func(a, b api.LogLine) int { return a.Time.Compare(b.Time) })
		for _, l := range lines {
			if writeErr := printLine(l); writeErr != nil {
				return errors.Join(err, writeErr)
			}
		}
		return err
	})
	return cmd
}

// writeLogLine prints a log line. If l.Missed is set, l instead stands for that many lines that were dropped at this
// point, and writeLogLine prints a notice about them.
func writeLogLine(w io.Writer, l api.LogLine, asJSON bool) error {
	if asJSON {
		return writeJSON(w, l, false)
	}
	if l.Missed > 0 {
		_, err := fmt.Fprintf(w, "%s of %s are missing here\n", formatPlural(uint64(l.Missed), "line"), l.Node)
		return err
	}
	_, err := fmt.Fprintf(w, "%s %s %-4s %s\n", formatTimeOfDay(l.Time), l.Node, l.Level, terminal.Sanitize(strings.ReplaceAll(l.Text, "\n", " ")))
	return err
}
