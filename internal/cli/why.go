package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/node/api"
)

func newWhy() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "why [PIPELINE]",
		Short: "Find the bottleneck of a pipeline, and suggest a remedy",
		Long: `why samples all nodes for half a second. For each pipeline it names the role or edge that limits throughput, the
cause, and a remedy, or says that the pipeline keeps up with its input. weir top shows the underlying figures.`,
		Example:           "  weir why enrich\n  weir why --json | jq -r '.limits[].cause'",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeNames(pipelineNames),
	}
	client := newClient(cmd, "print JSON, with the figures of all roles, edges and nodes")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		why, err := askWhy(cmd.Context(), client.addr, args)
		if err != nil {
			return err
		}
		return client.print(why, limitsText(why))
	})
	return cmd
}

// askWhy asks about the pipeline that args name, or about all.
func askWhy(ctx context.Context, addr string, args []string) (why api.Why, err error) {
	err = call(ctx, addr, api.Path("GET /v1/why?pipeline=%s", strings.Join(args, "")), nil, &why)
	return why, err
}

// limitsText has a line for each pipeline.
func limitsText(why api.Why) string {
	b := new(strings.Builder)
	if len(why.Limits) == 0 {
		b.WriteString("no pipeline yet\n")
	}
	for _, l := range why.Limits {
		fmt.Fprintf(b, "%s: %s\n", l.Pipeline, terminal.Sanitize(strings.TrimSpace(l.Text+" "+l.Advice)))
		writeSick(b, l.Pipeline, why.Sick[l.Pipeline])
		writeNoCopy(b, l.Pipeline, why.NoCopy[l.Pipeline])
	}
	writeSickDisks(b, why.SickDisks)
	if len(why.Silent) > 0 {
		fmt.Fprintf(b, "not counted, since no answer came in time: %s\n", strings.Join(why.Silent, ", "))
	}
	if len(why.Dead) > 0 {
		fmt.Fprintf(b, "dead nodes, which do no work: %s\n", strings.Join(why.Dead, ", "))
	}
	return b.String()
}
