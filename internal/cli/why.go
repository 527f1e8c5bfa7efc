package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// newWhyCommand returns "weir why", which explains what limits the throughput of each pipeline. The command only sends an
// HTTP request to one node and prints the response. That node samples the cluster and does the analysis.
func newWhyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "why [PIPELINE]",
		Short: "Find the bottleneck of a pipeline, and suggest a remedy",
		Long: `why samples all nodes for half a second. For each pipeline it names the role or edge that limits throughput, the
cause, and a remedy, or reports that the pipeline keeps up with its input. weir top shows the underlying measurements.`,
		Example:           "  weir why enrich\n  weir why --json | jq -r '.limits[].cause'",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: newNameCompleter(pipelineNames),
	}
	client := newNodeClient(cmd, "print JSON, with the measurements of all roles, edges and nodes")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		report, err := fetchBottlenecks(cmd.Context(), client.addr, args)
		if err != nil {
			return err
		}
		return client.printResponse(report, formatBottlenecks(report))
	})
	return cmd
}

// fetchBottlenecks requests the report for the pipeline in args, or for all pipelines if args is empty.
func fetchBottlenecks(ctx context.Context, addr string, args []string) (report api.Why, err error) {
	err = callNode(ctx, addr, api.Path("GET /v1/why?pipeline=%s", strings.Join(args, "")), nil, &report)
	return report, err
}

// formatBottlenecks returns a line with the bottleneck and the remedy for each pipeline, followed by warnings about nodes.
func formatBottlenecks(report api.Why) string {
	b := new(strings.Builder)
	// report.Limits has the bottleneck of each pipeline.
	if len(report.Limits) == 0 {
		b.WriteString("no pipeline yet\n")
	}
	for _, bottleneck := range report.Limits {
		fmt.Fprintf(b, "%s: %s\n", bottleneck.Pipeline, terminal.Sanitize(strings.TrimSpace(bottleneck.Text+" "+bottleneck.Advice)))
		writeUnhealthyNodes(b, bottleneck.Pipeline, report.Unhealthy[bottleneck.Pipeline])    // the pipeline's unhealthy nodes
		writeUnreplicatedWarnings(b, bottleneck.Pipeline, report.NoCopy[bottleneck.Pipeline]) // roles whose state has no backup replica
	}
	writeUnhealthyDisks(b, report.SickDisks)
	if len(report.Silent) > 0 { // nodes that did not respond
		fmt.Fprintf(b, "not counted, because they did not respond in time: %s\n", strings.Join(report.Silent, ", "))
	}
	if len(report.Dead) > 0 {
		fmt.Fprintf(b, "dead nodes, which do no work: %s\n", strings.Join(report.Dead, ", "))
	}
	return b.String()
}
