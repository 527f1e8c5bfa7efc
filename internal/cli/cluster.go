package cli

import (
	"encoding/hex"
	"fmt"

	"github.com/spf13/cobra"

	"weir/node/api"
)

func newCluster() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "cluster",
		Short:   "Create, back up or recover a cluster, change its secret, or evict a dead node",
		Example: "  weir cluster secret",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error { return cmd.Help() })
	cmd.AddCommand(newClusterSecret(), newClusterRotate(), newClusterInit(), newClusterRecover(), newClusterEvict(),
		newClusterBackup(), newClusterRestore())
	return cmd
}

func newClusterSecret() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "secret",
		Short: "Print a new secret for a cluster",
		Long: `secret prints a new secret of 64 hex digits. Nodes that share it form a cluster. Pass it to each node in
WEIR_SECRET, or in a file with --secret-file.`,
		Example: "  (umask 077; weir cluster secret > weir.secret)",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		return printf(cmd, "%s\n", hex.EncodeToString(newSecret()))
	})
	return cmd
}

func newClusterInit() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster from nodes that were all started with --join",
		Long: `If all nodes were started with --join and without --expect, they wait for each other. Run init once, on any of them, to
create the cluster. init is refused on a node that already belongs to a cluster, as one started without --join does.`,
		Example: "  weir cluster init",
		Args:    cobra.NoArgs,
	}
	client := newClient(cmd, "print the cluster as JSON")
	cmd.Flag("addr").Usage = "ask the node at `ADDR`: unix:PATH (default your only node)"
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		if client.addr == "" {
			var err error
			if client.addr, err = onlySocket(api.Sockets()); err != nil {
				return err
			}
		}
		var made api.Cluster
		if err := client.call("POST /v1/cluster", nil, &made); err != nil {
			return err
		}
		return client.print(made, fmt.Sprintf("node %s made cluster %s, log %s: the nodes that wait for it join now\n",
			made.Node, made.Cluster, made.Log))
	})
	return cmd
}
