package cli

import (
	"github.com/spf13/cobra"

	"weir/node/api"
)

// newClusterEvictCommand returns "weir cluster evict", which permanently removes a dead node from the cluster.
func newClusterEvictCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "evict NODE",
		Short: "Remove a dead node from the cluster",
		Long: `evict declares that a dead node will not return. The cluster replaces it as a voter immediately, reassigns its shared
partitions, and removes it from weir status. A live node is rejected: use weir drain. A node that was only
unreachable exits when it reconnects, and can then be started again like a new node.

If the node holds lines of a role with mode: whole, they are lost, and the pipeline fails with that reason.`,
		Example:           "  weir cluster evict facebook-2",
		Args:              argsBetween(1, 1, "a node, not %d arguments"),
		ValidArgsFunction: newNameCompleter(nodeNamesInState("dead", "suspect")),
	}
	client := newNodeClient(cmd, "") // The empty help text means that the command has no --json flag.
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		var evicted api.Evicted
		if err := client.call(api.Path("DELETE /v1/nodes/%s", args[0]), nil, &evicted); err != nil {
			return err
		}
		printWarnings(cmd, evicted.Notes...)
		return printf(cmd, "%s is evicted\n", evicted.Node)
	})
	return cmd
}
