package cli

import (
	"bufio"
	"cmp"
	"encoding/hex"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/exit"
	"weir/internal/terminal"
	"weir/node/api"
)

func newCluster() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "cluster",
		Short:   "Create a cluster, evict a dead node, or recover from a lost quorum",
		Example: "  weir cluster secret",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error { return cmd.Help() })
	cmd.AddCommand(newClusterSecret(), newClusterInit(), newClusterRecover(), newClusterEvict())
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
	var addr string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster from nodes that were all started with --join",
		Long: `If all nodes were started with --join, they wait for each other. Run init once, on any of them, to create the
cluster. init is refused on a node that already belongs to a cluster, as one started without --join does.`,
		Example: "  weir cluster init",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&addr, "addr", "", "ask the node at `ADDR`: unix:PATH (default your only node)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the cluster as JSON")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		if addr == "" {
			var err error
			if addr, err = onlySocket(api.Sockets()); err != nil {
				return err
			}
		}
		var made api.Cluster
		if err := call(cmd.Context(), addr, "POST /v1/cluster", nil, &made); err != nil {
			return err
		}
		if asJSON {
			return writeJSON(cmd.OutOrStdout(), made, true)
		}
		return printf(cmd, "node %s made cluster %s, log %s: the nodes that wait for it join now\n",
			made.Node, made.Cluster, made.Log)
	})
	return cmd
}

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
		ValidArgsFunction: completeNames(deadNames),
	}
	client := newClient(cmd, "")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		var e api.Evicted
		if err := client.call(api.Path("DELETE /v1/nodes/%s", args[0]), nil, &e); err != nil {
			return err
		}
		con := terminal.NewConsole(cmd.ErrOrStderr())
		for _, note := range e.Notes {
			con.Line("weir: warning: " + note)
		}
		return printf(cmd, "%s is evicted\n", e.Node)
	})
	return cmd
}

// deadNames are the nodes that may be evicted.
func deadNames(st api.Status) (names []string) {
	for _, n := range st.Nodes {
		if n.State == "dead" || n.State == "suspect" {
			names = append(names, n.ID)
		}
	}
	return names
}

func newClusterRecover() *cobra.Command {
	var id string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Restore a cluster that has lost most of its voters for good",
		Long: `Use recover when the cluster shows NO QUORUM and the lost voters will not return. Without a quorum records still
flow, but nothing can be changed and no tap can start. Restart the lost nodes if you can: with a majority of voters
the cluster continues by itself, and recover is refused.

Run it on a surviving voter, preferably one with a data directory, or on any node if no voter is left. It shows
which nodes answer and how old their state is, and asks you to confirm with the cluster's id. The node then starts a
new log from the newest state, which keeps pipelines, read positions and dead letters. All other nodes follow,
including those that return later. Changes that only the lost nodes knew, such as a pipeline applied at the last
moment, are lost.`,
		Example: "  weir cluster recover\n  weir cluster recover --yes 8248fd41c0a80001",
		Args:    cobra.NoArgs,
	}
	client := newClient(cmd, "")
	cmd.Flags().StringVar(&id, "yes", "", "do not ask: `ID` is the cluster's id")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		at, err := nodeAt(cmd.Context(), client.addr)
		if err != nil {
			return err
		}
		var left api.Recovery
		if err := call(cmd.Context(), at, "GET /v1/cluster/recovery", nil, &left); err != nil {
			return err
		}
		b := new(strings.Builder)
		writeLeft(b, left)
		if id == "" {
			fmt.Fprintf(b, "\nThe log of cluster %s begins anew at node %s. Nodes that do not answer must be gone for good.\nType the "+
				"cluster's id to go on: ",
				left.Cluster, left.Node)
		}
		if _, err := io.WriteString(cmd.ErrOrStderr(), b.String()); err != nil {
			return err
		}
		if id == "" {
			line, err := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
			if id = strings.TrimSpace(line); id == "" {
				return exit.Errorf(exit.Usage, "no id was typed: nothing is changed; in scripts say --yes ID (%w)", cmp.Or(err, io.EOF))
			}
		}
		if err := call(cmd.Context(), at, api.Path("POST /v1/cluster/recovery?cluster=%s", id), nil, &left); err != nil {
			return err
		}
		return printf(cmd, "cluster %s has a leader again, node %s: the others follow within seconds\n", left.Cluster, left.Node)
	})
	return cmd
}

// writeLeft lists what is left of a cluster.
func writeLeft(b *strings.Builder, r api.Recovery) {
	t := terminal.NewTable("NODE", "VOTE", "ANSWERS", ">STATE")
	for _, n := range r.Nodes {
		vote, answers, age := "-", "no", "-"
		switch {
		case n.VoteLost:
			vote = "lost"
		case n.Voter:
			vote = "votes"
		}
		switch {
		case n.Answers && n.AgeMS < 0:
			answers, age = "yes", "from before its start"
		case n.Answers:
			answers, age = "yes", (time.Duration(n.AgeMS)*time.Millisecond).Round(time.Second).String()+" old"
		}
		t.Add(n.ID, vote, answers, age)
	}
	t.Render(b, "")
}
