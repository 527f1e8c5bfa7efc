// Package cli implements the weir command. The same binary runs every node of a pipeline, and provides the subcommands
// that try out, start, monitor and test pipelines. cmd/weir and cmd/node only call Main.
//
//	weir pipe 'CMD' 'CMD' ...  pipe stdin through programs to stdout, in one process
//	weir run FILE              run an entire pipeline in one process
//	weir up FILE               run an entire pipeline on this machine, one process per node
//	weir start                 run one node of a multi-machine cluster
//	weir status                show the state of a running cluster
//	weir why, weir top         show what limits the throughput of its pipelines
//	weir apply FILE            create or update a pipeline; see also plan, graph, pause and drain
//	weir put, weir dead        send lines to a pipeline; manage those that could not be processed
//	weir test [FILE...]        run the test cases of pipeline files
//	weir sim                   inject faults into a simulated cluster and check the guarantees
//	weir bench                 measure throughput, compared with raw QUIC and TLS
//
// Most files are named after the subcommand that they implement. Pipelines are run by internal/run and its subpackages,
// simulations by sim/simcmd, and the processes of "weir bench" by internal/cli/benchmark. internal/base/terminal
// renders tables and progress lines, and internal/failure/exitcode defines the exit codes.
package cli

import (
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/gctune"
	"weir/internal/base/platform"
	"weir/internal/base/terminal"
	"weir/internal/connector/drivers"
	"weir/internal/failure/exitcode"
	"weir/node"
)

// Main runs the command line of this process and exits. It must be called from the main goroutine.
func Main() { MainWith(nil) }

// MainWith is like Main, for a program that implements roles as Go functions. The subcommands run, up, start, test and
// sim look those roles up in funcs.
func MainWith(funcs node.Funcs) {
	// Child processes ask Linux for a signal when their parent dies (PR_SET_PDEATHSIG in prctl(2)). Linux sends it when the
	// thread that started them exits, even if the process lives on. The main goroutine starts all children, so it is pinned
	// to the main thread, which lives as long as the process.
	runtime.LockOSThread()
	gctune.DelayFirstCycle() // Postpone the first garbage collection, which speeds up short runs.
	if limit, isLimited := platform.MemoryLimit(); isLimited {
		gctune.StayBelow(limit)
	}
	// Remove the cluster's secret from the environment, where child programs could read it.
	if err := reexecWithoutSecret(); err != nil {
		fmt.Fprintf(os.Stderr, "weir: %v\n", err)
		os.Exit(exitcode.Failed)
	}
	// As process 1 of a container, act as its init process, and run weir as a child.
	if os.Getpid() == 1 {
		os.Exit(runAsPID1(os.Stderr))
	}
	// With a handler for SIGPIPE, a write to a closed pipe returns an error. Without one, the runtime would kill the
	// process (see os/signal).
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	code := execute(funcs, os.Args[1:], os.Stdout, os.Stderr)
	platform.KillAllTrees() // Kill the process trees of any programs that are still running.
	os.Exit(code)
}

// execute runs the command line args, prints any error to stderr, and returns the exit code. Unlike Main, it takes its
// arguments and streams as parameters, so that tests can call it.
func execute(funcs node.Funcs, args []string, stdout, stderr io.Writer) int {
	return executeCommand(NewRootCommand(funcs), args, stdout, stderr)
}

// executeCommand is execute for the given root command.
func executeCommand(root *cobra.Command, args []string, stdout, stderr io.Writer) (code int) {
	// Wrap the streams, so that control characters do not reach a terminal. Depending on the command line, wrapStderr also
	// converts each line to JSON, or passes it through stderrQueue, a buffer that keeps a slow reader of stderr from
	// blocking the process.
	stdout, stderr = terminal.WrapIfTerminal(stdout), wrapStderr(root, args, terminal.WrapIfTerminal(stderr))
	// Libraries write to the standard logger, so it must go through the same JSON writer or queue.
	if logsJSON(stderr) || terminal.Unwrap(stderr) == stderrQueue {
		defer log.SetOutput(log.Writer())
		log.SetOutput(stderr)
	}
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	cmd, err := root.ExecuteC()
	defer func() { flushStderr(cmd, code) }()
	var failure *exitcode.Error
	switch {
	case err == nil:
		return exitcode.OK
	case !errors.As(err, &failure): // Cobra has rejected the command line, so nothing has run.
		printFailure(stderr, exitcode.Usage, fmt.Sprintf("%v%s\nSee %q.", err, usageHint(cmd, err), cmd.CommandPath()+" --help"))
		return exitcode.Usage
	case failure.Err != nil:
		for _, err := range splitJoinedError(failure.Err) {
			printFailure(stderr, failure.Code, terminal.Sanitize(err.Error()))
		}
	// A failure without an Err means that the subcommand has already printed the reason. If stderr is a JSON log, its reader
	// still needs an entry with the exit code. A child process of "weir up" leaves that entry to its parent.
	default:
		if j, ok := stderr.(*jsonLogWriter); ok && !j.startedByUp {
			printFailure(j, failure.Code, cmd.CommandPath()+" has failed")
		}
	}
	return failure.Code
}

// NewRootCommand returns the weir command with all its subcommands.
func NewRootCommand(funcs node.Funcs) *cobra.Command {
	drivers.Register()
	var showVersion bool
	root := &cobra.Command{
		Use:   "weir",
		Short: "Move records through a graph of programs, on this machine or many",
		Long: `weir moves records through a graph of roles that run in one process, or on many machines. It needs no broker, and
the nodes elect their own leader. Any Unix filter can be a role.

Every flag can also be set in the environment: --log-level is WEIR_LOG_LEVEL. An empty flag, argument or variable is
an error.

Exit codes: 0 done, 1 failed, 2 usage, 3 plan found changes, 65 bad data, 69 unreachable, 74 disk error, 75 busy
(retry later), 77 not allowed by the token, 78 bad pipeline file or setting, 124 a run or pause timed out,
130 interrupted, 141 stdout closed.`,
		SilenceErrors:      true,
		SilenceUsage:       true,
		DisableSuggestions: true,                                             // usageHint provides the suggestions
		CompletionOptions:  cobra.CompletionOptions{DisableDefaultCmd: true}, // newCompletionCommand replaces it
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); dash >= 0 { // The arguments after -- belong to another program, and may be empty.
				args = args[:dash]
			} else if cmd.Name() == cobra.ShellCompRequestCmd { // The word that the shell is completing may be empty too.
				args = nil
			}
			return errors.Join(setFlagsFromEnv(cmd.Flags(), os.LookupEnv), rejectEmptyValues(cmd.Flags(), args))
		},
	}
	root.Flags().BoolVar(&showVersion, "version", false, "print the version of this program")
	root.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) error {
		if showVersion {
			return writeVersion(cmd.OutOrStdout(), false)
		}
		return cmd.Help()
	})
	// The format shows how the message quotes the flag's name and its invalid value.
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return explainFlagError("--%s %s", err) })
	defaultHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		shortenBoolUsage(cmd.Flags())
		if cmd.HasParent() {
			defaultHelp(cmd, args)
			return
		}
		// A newcomer looks for the commands, so they come before the description, which ends with the exit codes.
		fmt.Fprintf(cmd.OutOrStdout(), "%s\n\n%s\n%s\n", cmd.Short, cmd.UsageString(), cmd.Long)
	})
	cobra.EnableCommandSorting = false // The help lists subcommands in the order in which users need them.
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"First steps:", []*cobra.Command{newRunCommand(funcs), newUpCommand(funcs), newPipeCommand(), newMapReduceCommand(),
			newStartCommand(funcs), newStatusCommand(), newApplyCommand(), newSimCommand(funcs)}},
		{"Pipelines:", []*cobra.Command{
			newLintCommand(), newTestCommand(funcs), newSchemaCommand(), newPlanCommand(), newGraphCommand(),
			newPauseCommand(), newResumeCommand(), newTriggerCommand(), newRemoveCommand(),
			newPutCommand(), newSubmitCommand(), newJobsCommand(), newDeadCommand(),
		}},
		{"Monitoring:", []*cobra.Command{newWhyCommand(), newTopCommand(), newPeekCommand(), newLogsCommand(), newEventsCommand()}},
		{"Nodes:", []*cobra.Command{newClusterCommand(), newDrainCommand(), newTokenCommand()}},
		{"Other:", []*cobra.Command{newBenchCommand(), newBenchNodeCommand(), newSSHNodeCommand(),
			newCompletionCommand(), newManualCommand(), newVersionCommand()}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, sub := range group.commands {
			sub.GroupID = group.title
			root.AddCommand(sub)
		}
	}
	root.SetHelpCommandGroupID("Other:")
	return root
}
