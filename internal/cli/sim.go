package cli

import (
	"github.com/spf13/cobra"

	"weir/internal/cli/simcmd"
	"weir/node"
)

// newSimCommand returns "weir sim", with the flags and conventions that it shares with other subcommands.
func newSimCommand(funcs node.Funcs) *cobra.Command {
	shared := &simcmd.Shared{Funcs: funcs, NewLogHandler: newLogHandler, ReportProblems: reportProblems}
	cmd := simcmd.New(shared)
	shared.Set = addSetFlag(cmd.Flags())
	addLogFlags(cmd, &shared.LogLevel)
	for flag, words := range simcmd.FlagCompletions() {
		setFlagCompletions(cmd, flag, words...)
	}
	cmd.ValidArgsFunction = completeFile
	cmd.RunE = wrapRunE(cmd.RunE)
	return cmd
}
