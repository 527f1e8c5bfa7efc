package cli

import (
	"encoding/hex"
	"fmt"

	"github.com/spf13/cobra"

	"weir/node/api"
)

// newClusterCommand returns "weir cluster", the parent of the subcommands that administer the cluster itself rather than
// its pipelines.
func newClusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "cluster",
		Short:   "Create, back up or recover a cluster, change its secret, or evict a dead node",
		Example: "  weir cluster secret",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error { return cmd.Help() })
	cmd.AddCommand(newClusterSecretCommand(), newClusterRotateCommand(), newClusterInitCommand(), newClusterRecoverCommand(), newClusterEvictCommand(),
		newClusterBackupCommand(), newClusterRestoreCommand())
	return cmd
}

// newClusterSecretCommand returns "weir cluster secret", which prints a new random secret. It needs no running node.
func newClusterSecretCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "secret",
		Short: "Print a new secret for a cluster",
		Long: `secret prints a new secret of 64 hex digits. Nodes that share it form a cluster. Pass it to each node in
WEIR_SECRET, or in a file with --secret-file.`,
		Example: "  (umask 077; weir cluster secret > weir.secret)",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		return printf(cmd, "%s\n", hex.EncodeToString(newSecret()))
	})
	return cmd
}

// newClusterInitCommand returns "weir cluster init", which has one node bootstrap a cluster for the others to join.
func newClusterInitCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster from nodes that were all started with --join",
		Long: `If all nodes were started with --join and without --expect, they wait for each other. Run init once, on any of them, to
create the cluster. init is rejected on a node that already belongs to a cluster, as one started without --join does.`,
		Example: "  weir cluster init",
		Args:    cobra.NoArgs,
	}
	// newNodeClient adds the flags --addr and --json to cmd. Its second argument is the help text of --json.
	client := newNodeClient(cmd, "print the cluster as JSON")
	cmd.Flag("addr").Usage = "connect to the node at `ADDR`: unix:PATH (default your only node)"
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		// Without --addr, use the only node that the user runs on this machine. api.Sockets lists the Unix sockets of such nodes.
		if client.addr == "" {
			var err error
			if client.addr, err = soleNodeAddr(api.Sockets()); err != nil {
				return err
			}
		}
		var created api.Cluster
		if err := client.call("POST /v1/cluster", nil, &created); err != nil {
			return err
		}
		// created.Log is the random ID of the new cluster's Raft log.
		return client.printResponse(created, fmt.Sprintf("node %s created cluster %s, log %s: the waiting nodes will now join\n",
			created.Node, created.Cluster, created.Log))
	})
	return cmd
}
