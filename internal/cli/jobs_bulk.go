package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// A bulkJobAction extends a subcommand of "weir jobs" so that it can act on all of a pipeline's jobs that have a given
// state, as in "weir jobs retry pages --state failed". The command sends a single request to a node, which iterates
// over the jobs and streams its progress back.
type bulkJobAction struct {
	pastTense string   // the verb for messages, such as "retried"
	states    []string // the values that --state accepts
}

// bulkJobActions is keyed by the name of the subcommand.
var bulkJobActions = map[string]bulkJobAction{
	"retry":  {"retried", []string{"failed", "timed out", "cancelled", "done", "scheduled"}},
	"cancel": {"cancelled", []string{"scheduled", "accepted", api.JobRunning}},
}

// addStateFlag adds --state to cmd. With that flag, cmd takes a pipeline instead of job IDs.
func (a bulkJobAction) addStateFlag(cmd *cobra.Command, client *nodeClient) {
	name, choices := cmd.Name(), strings.Join(a.states, ", ")
	state := cmd.Flags().String("state", "", name+" all jobs of a pipeline that are in this `STATE` now: "+choices)
	setFlagCompletions(cmd, "state", a.states...)
	cmd.Use += " | " + name + " PIPELINE --state STATE"
	cmd.Example += fmt.Sprintf("\n  weir jobs %s pages --state %s", name, a.states[0])
	validateIDArgs, runForIDs := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case !cmd.Flags().Changed("state"):
			return validateIDArgs(cmd, args)
		case !slices.Contains(a.states, *state):
			return fmt.Errorf("--state %s: choose %s", *state, choices)
		}
		return argsBetween(1, 1, "one pipeline with --state, not %d")(cmd, args)
	}
	runForState := wrapRunE(func(cmd *cobra.Command, args []string) error { return a.run(cmd, client, args[0], *state) })
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *state == "" {
			return runForIDs(cmd, args)
		}
		return runForState(cmd, args)
	}
}

// run applies the action to the pipeline's jobs in state. It prints how many jobs were changed, even if an error stops
// it partway.
func (a bulkJobAction) run(cmd *cobra.Command, client *nodeClient, pipeline, state string) error {
	addr, err := resolveNodeAddr(cmd.Context(), client.addr)
	if err != nil {
		return err
	}
	// progress is the node's latest update. Its field Changed counts the jobs that were changed so far, and Of is the total.
	var progress api.JobsChanged
	summary := func() string {
		return fmt.Sprintf("%s %s of %s", a.pastTense, formatCount(uint64(progress.Changed)), formatPlural(uint64(progress.Of), state+" job"))
	}
	console := terminal.NewConsole(cmd.ErrOrStderr())
	route := api.Path("POST /v1/pipelines/%s/jobs/%s?state=%s", pipeline, cmd.Name(), state)
	err = api.Stream(cmd.Context(), addr, route, nil, func(line json.RawMessage) error {
		err := json.Unmarshal(line, &progress)
		console.SetProgress(summary())
		return err
	})
	console.SetProgress("")
	if err == nil && !progress.Done {
		err = exitcode.Errorf(exitcode.Unreachable, "the node left before the operation finished: run the command again")
	}
	if err != nil && progress.Changed == 0 {
		return err
	}
	printErr := client.printResponse(progress, summary()+"\n")
	return cmp.Or(err, printErr)
}
