package cli

import (
	"bytes"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// newPeekCommand returns "weir peek", which prints a live sample of the records on an edge. To avoid slowing the
// pipeline down, nodes skip and truncate records; the command counts those and reports them at the end.
func newPeekCommand() *cobra.Command {
	var limit int
	cmd := &cobra.Command{
		Use:   "peek FROM TO",
		Short: "Sample the records on an edge",
		Long: `peek prints the records that flow from role FROM to role TO, until Ctrl-C or --limit. It never delays a record:
each node samples at most 1,280 records a second, and 4 KiB of each. At the end peek reports how many it skipped. A
redelivered record is shown only once.`,
		Example:           "  weir peek parser facebook\n  weir peek enrich/parser facebook --limit 10 --json\n  weir peek classify.big gpu",
		Args:              argsBetween(2, 2, "the two roles of an edge, as in peek parser facebook, not %d arguments"),
		ValidArgsFunction: completeEdge,
	}
	// newNodeClient adds the flags --addr and --json to cmd. Its second argument is the help for --json.
	client := newNodeClient(cmd, "print each record as a line of JSON, with the body as base64")
	cmd.Flags().IntVar(&limit, "limit", 0, "stop after `NUMBER` lines (default: at Ctrl-C)")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if limit < 0 {
			return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 or more", limit)
		}
		pipeline, from := splitQualifiedName(args[0]) // FROM is ROLE or PIPELINE/ROLE
		_, to := splitQualifiedName(args[1])
		var shown, skipped, truncated uint64
		lines := 0
		out := cmd.OutOrStdout()
		err := followStream(cmd.Context(), client.addr, "GET /v1/peek"+encodeQuery(map[string]string{"pipeline": pipeline, "from": from, "to": to}),
			func(r api.Peeked) error {
				// Each api.Peeked is one sampled record. Missed is the number of further records that a node has skipped.
				skipped += r.Missed
				if r.ID == "" { // This message has no record, only the count of skipped ones.
					return nil
				}
				if shown++; r.Bytes > len(r.Body) { // Bytes is the size before truncation.
					truncated++
				}
				n, err := printSampledRecord(out, r, client.asJSON, limit-lines)
				if lines += n; err == nil && lines == limit {
					return errLimitReached // This ends followStream, which then returns nil.
				}
				return err
			})
		if skipped+truncated > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "weir: %s shown, %s of them truncated; %s more were not sampled\n", formatPlural(shown, "record"),
				formatCount(truncated), formatCount(skipped))
		}
		return err
	})
	return cmd
}

// printSampledRecord prints the lines of r and returns how many it printed. A record may be a block of many lines, of
// which at most maxLines are printed if maxLines is positive. As JSON, a record counts as one line.
func printSampledRecord(w io.Writer, r api.Peeked, asJSON bool, maxLines int) (lines int, err error) {
	if asJSON {
		return 1, writeJSON(w, r, false) // false selects one line without indentation
	}
	body, end := append(bytes.TrimSuffix(r.Body, []byte{'\n'}), '\n'), 0
	for line := range bytes.Lines(body) {
		end += len(line)
		if lines++; lines == maxLines {
			break
		}
	}
	_, err = w.Write(body[:end])
	return lines, err
}

// completeEdge completes each of the two role names that identify an edge.
func completeEdge(cmd *cobra.Command, args []string, toComplete string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 1 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return newNameCompleter(func(st api.Status) (names []string) {
		for _, p := range st.Pipelines {
			names = append(names, p.Roles...)
		}
		return names
	})(cmd, nil, toComplete)
}
