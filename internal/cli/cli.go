// Package cli is the command weir: the one program that every node of a pipeline runs, and the
// command line to try, start, watch and check them. cmd/weir and cmd/node only call Main.
//
//	weir pipe 'CMD' 'CMD' ...   stdin through programs to stdout, one process
//	weir run FILE               a whole pipeline, one process
//	weir up FILE                a whole pipeline on this machine, a process per node
//	weir start                  one node of a cluster of machines
//	weir status                 what a running cluster does
//	weir why, weir top          what limits its pipelines
//	weir apply FILE             make its pipeline what a file says; plan, graph, pause, drain, ...
//	weir put, weir dead         bring lines in; look after those that could not be handled
//	weir test [FILE...]         run the cases of pipeline files
//	weir sim                    break a simulated cluster, and check its promises
//	weir bench                  how fast records go, beside raw QUIC and TLS
//
// A file is named for its verb. internal/run and its packages run pipelines, and internal/cli/benchmark has the processes of `bench`.
// internal/base/terminal draws tables and progress, and internal/exitcode has the exit codes.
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
	"weir/internal/exitcode"
	"weir/node"
)

// Main runs the command line of this process and exits. Call it from the main goroutine.
func Main() { MainWith(nil) }

// MainWith is Main for a program that has Go code for roles. The verbs run, up, start and test use it.
func MainWith(funcs node.Funcs) {
	// A child gets its Pdeathsig when the thread ends that started it, not the process (prctl(2)). The main goroutine starts all
	// children. Locked here, it stays on the main thread, which lives as long as the process.
	runtime.LockOSThread()
	gctune.DelayFirstCycle()
	if err := hideSecret(); err != nil {
		fmt.Fprintf(os.Stderr, "weir: %v\n", err)
		os.Exit(exitcode.Failed)
	}
	if os.Getpid() == 1 {
		os.Exit(runAsFirst(os.Stderr))
	}
	// With a handler for SIGPIPE, a write to a closed pipe returns an error. Without one the runtime would end the process
	// (os/signal).
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	code := execute(funcs, os.Args[1:], os.Stdout, os.Stderr)
	platform.KillAllTrees()
	os.Exit(code)
}

// execute is Main with its surroundings as arguments; it returns the exit code.
func execute(funcs node.Funcs, args []string, stdout, stderr io.Writer) (code int) {
	root := newWeir(funcs)
	stdout, stderr = terminal.WrapIfTerminal(stdout), stderrFor(root, args, terminal.WrapIfTerminal(stderr))
	if logsJSON(stderr) || terminal.Unwrap(stderr) == stderrQueue { // libraries write to the standard logger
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
	case !errors.As(err, &failure): // cobra's own: nothing has run
		sayFailure(stderr, exitcode.Usage, fmt.Sprintf("%v%s\nSee %q.", err, usageHint(cmd, err), cmd.CommandPath()+" --help"))
		return exitcode.Usage
	case failure.Err != nil:
		for _, err := range parts(failure.Err) {
			sayFailure(stderr, failure.Code, terminal.Sanitize(err.Error()))
		}
	default: // the verb has said why, but a collector still needs an error with the code
		if j, ok := stderr.(*jsonLog); ok && !j.ofUp {
			sayFailure(j, failure.Code, cmd.CommandPath()+" has failed")
		}
	}
	return failure.Code
}

// newWeir returns the command with all its verbs.
func newWeir(funcs node.Funcs) *cobra.Command {
	var showVersion bool
	root := &cobra.Command{
		Use:   "weir",
		Short: "Move records through a graph of programs, on this machine or many",
		Long: `weir moves records through a graph of roles that run in one process, or on many machines. It needs no broker, and
the nodes elect their own orchestrator. Any Unix filter can be a role.

Every flag can also be set in the environment: --log-level is WEIR_LOG_LEVEL. An empty flag, argument or variable is
an error.

Exit codes: 0 done, 1 failed, 2 usage, 3 plan found changes, 65 bad data, 69 unreachable, 74 disk error, 75 busy
(retry later), 77 not allowed by the token, 78 bad pipeline file or setting, 124 a run or pause timed out,
130 interrupted, 141 stdout closed.`,
		SilenceErrors:      true,
		SilenceUsage:       true,
		DisableSuggestions: true,                                             // usageHint makes them.
		CompletionOptions:  cobra.CompletionOptions{DisableDefaultCmd: true}, // ours is in the groups
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); dash >= 0 { // a program's own may be empty
				args = args[:dash]
			} else if cmd.Name() == cobra.ShellCompRequestCmd { // what is typed so far may be as well
				args = nil
			}
			return errors.Join(setFromEnv(cmd.Flags(), os.LookupEnv), refuseEmpty(cmd.Flags(), args))
		},
	}
	root.Flags().BoolVar(&showVersion, "version", false, "print the version of this program")
	root.RunE = verb(func(cmd *cobra.Command, _ []string) error {
		if showVersion {
			return writeVersion(cmd.OutOrStdout(), false)
		}
		return cmd.Help()
	})
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return flagError("--%s %s", err) })
	defaultHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd.HasParent() {
			defaultHelp(cmd, args)
			return
		}
		// A newcomer looks for the commands, so they come before the description, which ends with the exit codes.
		fmt.Fprintf(cmd.OutOrStdout(), "%s\n\n%s\n%s\n", cmd.Short, cmd.UsageString(), cmd.Long)
	})
	cobra.EnableCommandSorting = false // verbs stand in the order of their use
	for _, g := range []struct {
		title string
		verbs []*cobra.Command
	}{
		{"First steps:", []*cobra.Command{newRun(funcs), newUp(funcs), newPipe(), newMapReduce(), newStart(funcs), newStatus(), newApply(), newSim(funcs)}},
		{"Pipelines:", []*cobra.Command{
			newLint(), newTest(funcs), newSchema(), newPlan(), newGraph(), newPause(), newResume(), newTrigger(), newRemove(),
			newPut(), newSubmit(), newJobs(), newDead(),
		}},
		{"Monitoring:", []*cobra.Command{newWhy(), newTop(), newPeek(), newLogs(), newEvents()}},
		{"Nodes:", []*cobra.Command{newCluster(), newDrain(), newToken()}},
		{"Other:", []*cobra.Command{newBench(), newBenchNode(), newOnNode(), newCompletion(), newManual(), newVersion()}},
	} {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title})
		for _, v := range g.verbs {
			v.GroupID = g.title
			root.AddCommand(v)
		}
	}
	root.SetHelpCommandGroupID("Other:")
	return root
}
