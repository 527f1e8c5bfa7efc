package cli

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/node/api"
)

func newStatusLeader() *cobra.Command {
	var addr string
	var pid bool
	cmd := &cobra.Command{
		Use:     "leader",
		Short:   "Print the ID of the node that leads",
		Long:    `leader prints the leader's node ID and nothing else, for scripts. While no node leads, it exits with 75.`,
		Example: "  weir status leader\n  weir status leader --pid",
		Args:    cobra.NoArgs,
	}
	addAddr(cmd.Flags(), &addr)
	cmd.Flags().BoolVar(&pid, "pid", false, "print its process ID instead, which is valid only on the leader's machine")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		st, err := askStatus(cmd.Context(), addr)
		if err != nil {
			return err
		}
		return writeLeader(cmd.OutOrStdout(), st, pid)
	})
	return cmd
}

// writeLeader prints the leader's node ID or process ID. A status names a dead leader until the next one is elected, so only a
// leader that has answered counts. Otherwise a script could signal a stale process ID, or 0, which is its own process group.
func writeLeader(w io.Writer, st api.Status, pid bool) error {
	i := slices.IndexFunc(st.Nodes, func(n api.Node) bool { return n.ID == st.Leader })
	if i < 0 || !st.Quorum || !slices.Contains(st.VotersThere, st.Leader) {
		return exitcode.Errorf(exitcode.Busy, "no node leads at the moment: try again, or see weir status")
	}
	if pid {
		_, err := fmt.Fprintln(w, st.Nodes[i].PID)
		return err
	}
	_, err := fmt.Fprintln(w, st.Leader)
	return err
}
