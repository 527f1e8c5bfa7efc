package cli

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// newStatusLeaderCommand returns "weir status leader", which prints only the Raft leader's ID, for use in scripts.
func newStatusLeaderCommand() *cobra.Command {
	var addr string
	var printPID bool
	cmd := &cobra.Command{
		Use:     "leader",
		Short:   "Print the ID of the leader",
		Long:    `leader prints the leader's node ID and nothing else, for scripts. While no node leads, it exits with 75.`,
		Example: "  weir status leader\n  weir status leader --pid",
		Args:    cobra.NoArgs,
	}
	addAddrFlag(cmd.Flags(), &addr)
	cmd.Flags().BoolVar(&printPID, "pid", false, "print its process ID instead, which is valid only on the leader's machine")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		st, err := fetchStatus(cmd.Context(), addr)
		if err != nil {
			return err
		}
		return writeLeader(cmd.OutOrStdout(), st, printPID)
	})
	return cmd
}

// writeLeader prints the leader's node ID or process ID. The cluster's status may name a dead leader for a
// moment, so writeLeader fails unless the leader has responded. A script may pass the process ID to kill. A dead leader's
// would be stale or 0, and kill 0 signals the script's own process group.
func writeLeader(w io.Writer, st api.Status, printPID bool) error {
	i := slices.IndexFunc(st.Nodes, func(n api.Node) bool { return n.ID == st.Leader })
	if i < 0 || !st.Quorum || !slices.Contains(st.VotersThere, st.Leader) { // VotersThere lists the voters that responded.
		return exitcode.Errorf(exitcode.Busy, "there is no leader at the moment: try again, or see weir status") // Busy is exit code 75.
	}
	if printPID {
		_, err := fmt.Fprintln(w, st.Nodes[i].PID)
		return err
	}
	_, err := fmt.Fprintln(w, st.Leader)
	return err
}
