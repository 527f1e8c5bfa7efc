package cli

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// newClusterRecoverCommand returns "weir cluster recover", which forces a new Raft log on a cluster that has
// permanently lost its quorum. Log entries that no surviving node has received are lost. The command therefore first
// shows the surviving nodes, and has the user confirm by typing the cluster's ID.
func newClusterRecoverCommand() *cobra.Command {
	var confirmedID string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Restore a cluster that has permanently lost most of its voters",
		Long: `Use recover when the cluster shows NO QUORUM and the lost voters will not return. Without a quorum records still
flow, but nothing can be changed and no tap can start. Restart the lost nodes if you can: with a majority of voters
the cluster continues by itself, and recover is rejected.

Run it on a surviving voter, preferably one with a data directory, or on any node if no voter is left. It shows
which nodes respond and how old their state is, and asks you to confirm with the cluster's id. The node then starts a
new log from the newest state, which keeps pipelines, read positions and dead letters. All other nodes follow,
including those that return later. Changes that only the lost nodes knew, such as a pipeline applied at the last
moment, are lost. A pipeline fails if a node that returns shows that a role's state is outdated.`,
		Example: "  weir cluster recover\n  weir cluster recover --yes 8248fd41c0a80001",
		Args:    cobra.NoArgs,
	}
	client := newNodeClient(cmd, "") // adds the flag --addr; the empty help text means that there is no --json
	cmd.Flags().StringVar(&confirmedID, "yes", "", "skip the confirmation: `ID` is the cluster's id")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		addr, err := resolveNodeAddr(cmd.Context(), client.addr)
		if err != nil {
			return err
		}
		var recovery api.Recovery
		if err := callNode(cmd.Context(), addr, "GET /v1/cluster/recovery", nil, &recovery); err != nil {
			return err
		}
		printWarnings(cmd, recovery.Notes...) // Notes holds the node's warnings about the recovery.
		b := new(strings.Builder)
		writeRecoveryTable(b, recovery)
		if confirmedID == "" {
			fmt.Fprintf(b, "\nCluster %s will start a new log on node %s. Nodes that do not respond must be permanently gone.\nType the "+
				"cluster's id to continue: ",
				recovery.Cluster, recovery.Node)
		}
		if _, err := io.WriteString(cmd.ErrOrStderr(), b.String()); err != nil {
			return err
		}
		if confirmedID == "" {
			line, err := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
			if confirmedID = strings.TrimSpace(line); confirmedID == "" {
				return exitcode.Errorf(exitcode.Usage, "no id was entered, so nothing was changed; in scripts, use --yes ID (%w)", cmp.Or(err, io.EOF))
			}
		}
		if err := callNode(cmd.Context(), addr, api.Path("POST /v1/cluster/recovery?cluster=%s", confirmedID), nil, &recovery); err != nil {
			return err
		}
		return printf(cmd, "cluster %s has a leader again, node %s: the others follow within seconds\n", recovery.Cluster, recovery.Node)
	})
	return cmd
}

// writeRecoveryTable lists the cluster's nodes, whether each one responds, and how old its copy of the state is.
func writeRecoveryTable(b *strings.Builder, r api.Recovery) {
	t := terminal.NewTable("NODE", "VOTE", "ANSWERS", ">STATE") // ">" right-aligns a column.
	for _, n := range r.Nodes {
		vote, reachable, age := "-", "no", "-"
		switch {
		case n.VoteLost: // The node has restarted without its Raft state.
			vote = "lost"
		case n.Voter:
			vote = "votes"
		}
		// AgeMS is the age of the node's copy of the state, measured from its last contact with a leader. It is negative if
		// the node has had no such contact since it started.
		switch {
		case n.Responded && n.AgeMS < 0:
			reachable, age = "yes", "from before its start"
		case n.Responded:
			reachable, age = "yes", (time.Duration(n.AgeMS)*time.Millisecond).Round(time.Second).String()+" old"
		}
		t.AddRow(n.ID, vote, reachable, age)
	}
	t.Render(b, "")
}
