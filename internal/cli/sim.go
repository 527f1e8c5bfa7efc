package cli

import (
	"errors"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"weir/node"
	"weir/sim/simcmd"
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

// exactSimName is the program whose only command is "weir sim".
const exactSimName = "weir-sim"

func isSimCommand(cmd *cobra.Command) bool { return cmd.Name() == "sim" || cmd.Name() == exactSimName }

// SimMain runs the command line of weir-sim, and exits.
func SimMain() {
	cmd := newSimCommand(nil)
	cmd.Use, cmd.Example = exactSimName+" [FILE]", strings.ReplaceAll(cmd.Example, "weir sim", exactSimName)
	cmd.SilenceErrors, cmd.SilenceUsage, cmd.CompletionOptions.DisableDefaultCmd = true, true, true
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		return errors.Join(setFlagsFromEnv(cmd.Flags(), os.LookupEnv), rejectEmptyValues(cmd.Flags(), args))
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return explainFlagError("--%s %s", err) })
	os.Exit(executeCommand(cmd, os.Args[1:], os.Stdout, os.Stderr))
}
