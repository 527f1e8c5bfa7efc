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
	"weir/internal/exitcode"
	"weir/node/api"
)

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
moment, are lost. A pipeline fails if a node that returns shows that a role's state is outdated.`,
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
		printWarnings(cmd, left.Notes...)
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
				return exitcode.Errorf(exitcode.Usage, "no id was typed: nothing is changed; in scripts say --yes ID (%w)", cmp.Or(err, io.EOF))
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
		t.AddRow(n.ID, vote, answers, age)
	}
	t.Render(b, "")
}
