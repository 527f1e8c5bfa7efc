package cli

import (
	"bytes"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/node/api"
)

func newPeek() *cobra.Command {
	var limit int
	cmd := &cobra.Command{
		Use:   "peek FROM TO",
		Short: "Sample the records on an edge",
		Long: `peek prints the records that flow from role FROM to role TO, until Ctrl-C or --limit. It never holds up a record:
each node samples at most 1,280 records a second, and 4 KiB of each. At the end peek reports how many it skipped. A
redelivered record is shown only once.`,
		Example:           "  weir peek parser facebook\n  weir peek enrich/parser facebook --limit 10 --json\n  weir peek classify.big gpu",
		Args:              takes(2, 2, "the two roles of an edge, as peek parser facebook, not %d arguments"),
		ValidArgsFunction: completeEdge,
	}
	client := newClient(cmd, "print a JSON object for each record, a line each, with the body as base64")
	cmd.Flags().IntVar(&limit, "limit", 0, "stop after `NUMBER` lines (default: at Ctrl-C)")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		if limit < 0 {
			return exitcode.Errorf(exitcode.Usage, "--limit %d: choose 1 or more", limit)
		}
		pipeline, from := splitName(args[0])
		_, to := splitName(args[1])
		var shown, missed, cut uint64
		lines := 0
		out := cmd.OutOrStdout()
		err := look(cmd.Context(), client.addr, "GET /v1/peek"+query(map[string]string{"pipeline": pipeline, "from": from, "to": to}), func(r api.Peeked) error {
			missed += r.Missed
			if r.ID == "" {
				return nil
			}
			if shown++; r.Bytes > len(r.Body) {
				cut++
			}
			n, err := printPeeked(out, r, client.json, limit-lines)
			if lines += n; err == nil && lines == limit {
				return errEnough
			}
			return err
		})
		if missed+cut > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "weir: %s shown, %s of them cut; %s more went by unseen\n", plural(shown, "record"),
				count(cut), count(missed))
		}
		return err
	})
	return cmd
}

// printPeeked prints a record and returns how many lines it was: most of them, or all where most is not above 0.
func printPeeked(w io.Writer, r api.Peeked, asJSON bool, most int) (lines int, err error) {
	if asJSON {
		return 1, writeJSON(w, r, false)
	}
	body, end := append(bytes.TrimSuffix(r.Body, []byte{'\n'}), '\n'), 0
	for line := range bytes.Lines(body) {
		end += len(line)
		if lines++; lines == most {
			break
		}
	}
	_, err = w.Write(body[:end])
	return lines, err
}

// completeEdge completes the two roles of an edge.
func completeEdge(cmd *cobra.Command, args []string, text string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 1 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return completeNames(func(st api.Status) (names []string) {
		for _, p := range st.Pipelines {
			names = append(names, p.Roles...)
		}
		return names
	})(cmd, nil, text)
}
