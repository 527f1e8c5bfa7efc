package cli

import (
	"github.com/spf13/cobra"

	"weir/node/api"
)

func newClusterEvict() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "evict NODE",
		Short: "Remove a dead node from the cluster",
		Long: `evict declares that a dead node will not return. The cluster replaces it as a voter at once, reassigns its shared
partitions, and removes it from weir status. A live node is refused: use weir drain. A node that was only
unreachable exits when it reconnects, and can then be started again like a new node.

If the node holds lines of a role with mode: whole, they are lost, and the pipeline fails with that reason.`,
		Example:           "  weir cluster evict facebook-2",
		Args:              takes(1, 1, "a node, not %d arguments"),
		ValidArgsFunction: completeNames(nodesIn("dead", "suspect")),
	}
	client := newClient(cmd, "")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		var e api.Evicted
		if err := client.call(api.Path("DELETE /v1/nodes/%s", args[0]), nil, &e); err != nil {
			return err
		}
		printWarnings(cmd, e.Notes...)
		return printf(cmd, "%s is evicted\n", e.Node)
	})
	return cmd
}
